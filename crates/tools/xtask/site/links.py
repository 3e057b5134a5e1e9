"""An mdBook preprocessor that rewrites the links which work in the repository but not on the site."""

import json
import posixpath
import re
import sys
import tomllib
from pathlib import Path
from typing import Any


def rewrite(text: str, page: str, repository: str) -> str:
    """Points links to folders and outside files at the repository, and links to a README at its index page.

    >>> rewrite("[a](../../README.md#x) [b](../README.md#y) [c](c.md)", "concepts/a.md", "https://host")
    '[a](https://host/blob/main/README.md#x) [b](../index.md#y) [c](c.md)'
    """

    def replace(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), link[0]))
        if link[0].endswith("/") or not path.startswith("docs/"):
            return f"{repository}/blob/main/{path}"
        if path == "docs/SUMMARY.md":
            return link[0].replace("SUMMARY.md", "toc.html")
        return re.sub(r"README\.md$", "index.md", link[0])

    return re.sub(r"(?<=\]\()[\w./-]+(?=[#)])", replace, text)


def rewrite_chapters(items: list[Any], repository: str) -> None:
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = rewrite(chapter["content"], chapter["path"], repository)
        rewrite_chapters(chapter["sub_items"], repository)


# mdBook first runs `links.py supports RENDERER`, which only has to succeed.
if __name__ == "__main__" and len(sys.argv) == 1:
    context, book = json.load(sys.stdin.buffer)
    manifest = tomllib.loads(Path(context["root"], "Cargo.toml").read_text(encoding="utf-8"))
    rewrite_chapters(book["items"], manifest["workspace"]["package"]["repository"])
    json.dump(book, sys.stdout)
