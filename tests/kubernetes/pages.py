"""The commands that the documents name, so that the drill types those and no copies of them."""

import re
from pathlib import Path


def commands(text: str) -> list[str]:
    """The lines that begin with `helm` or `kubectl`, continued ones joined, without comments."""
    lines = re.findall(r"^ *((?:helm|kubectl) .*)$", text.replace("\\\n", ""), re.M)
    return [" ".join(line.split(" # ")[0].split()) for line in lines]


class Pages:
    def __init__(self) -> None:
        paths = [Path("README.md"), Path("helm/rollcall/README.md"), *Path("docs").rglob("*.md")]
        self.commands = {str(path): commands(path.read_text()) for path in paths}
        self.typed: set[str] = set()

    def command(self, page: str, words: str, blank: str = "") -> str:
        """The first command with these words, with `blank` where the page leaves `…` to the reader."""
        lines = self.commands.get(page) or self.commands[f"docs/operating/{page}.md"]
        line = next((line for line in lines if words in line), None)
        assert line, f"{page} names no command with {words!r}"
        self.typed.add(line)
        return line.replace("…", blank)

    def untyped(self) -> list[str]:
        return [f"{page}: {line}" for page, lines in self.commands.items() for line in lines if line not in self.typed]
