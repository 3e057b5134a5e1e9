"""Runs the scenarios in Chromium against three real nodes. Start it with `tests/console/run PROGRAM`."""

import sys
import tempfile
import time
from pathlib import Path

from selenium.webdriver.common.keys import Keys

import large_fleet
import outages
import scenarios
from browser import Browser
from checks import Checks
from nodes import PASSWORD, Nodes

SCREENSHOTS = Path("target/console-screenshots")


class Context:
    """What the scenarios share."""

    def __init__(self, nodes, browser, axe):
        self.nodes, self.folder, self.browser = nodes.all, nodes.folder, browser
        self.checks = Checks(browser, axe)
        self.call = self.nodes[0].call

    def sign_in(self, username):
        self.browser.fill("main", username=username, password=PASSWORD + Keys.ENTER)
        self.browser.one("nav")


def run(context, scenario):
    started = time.monotonic()
    try:
        scenario(context)
        context.checks.no_errors()
    except BaseException:
        context.browser.picture("failed")
        print(f"--- the browser's log: {context.browser.errors()}")
        raise
    print(f"console: {time.monotonic() - started:5.1f} s  {scenario.__name__.replace('_', ' ')}", flush=True)


def chosen_scenarios():
    if sys.argv[3:] == ["outages"]:
        return [outages.marks_every_page]

    return [*(() if large_fleet.IS_SIZED else scenarios.ALL), large_fleet.shows_a_large_fleet]


def main():
    program, axe = str(Path(sys.argv[1]).resolve()), Path(sys.argv[2]).read_text()
    SCREENSHOTS.mkdir(parents=True, exist_ok=True)
    for old in SCREENSHOTS.glob("*.png"):
        old.unlink()
    with (
        tempfile.TemporaryDirectory(prefix="console-nodes-") as folder,
        Nodes(program, Path(folder)) as nodes,
        Browser(SCREENSHOTS) as browser,
    ):
        context = Context(nodes, browser, axe)
        for scenario in chosen_scenarios():
            run(context, scenario)
    print(f"console: passed; the screenshots are in {SCREENSHOTS}")


if __name__ == "__main__":
    main()
