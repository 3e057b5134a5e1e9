"""A Chromium of its own for the test, and what it is asked to do: go somewhere, press keys, take pictures, and say what
its own console complained about.

What does not belong here: what a page of the console must show.
"""

import base64
import contextlib
import json
import tempfile
from collections.abc import Iterator

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from waiting import WITHIN_S, awaited

FLAGS = (
    "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--disable-dev-shm-usage", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-default-apps",
    "--hide-scrollbars", "--lang=en-GB",
)  # fmt: skip
# Height of a picture's window; the whole page is in it however long it is.
HEIGHT = 860
PICTURE_HEIGHT_MAX = 3000


class Browser:
    def __init__(self, pictures):
        self.pictures = pictures
        self._profile = tempfile.TemporaryDirectory(prefix="console-profile-", ignore_cleanup_errors=True)
        options = webdriver.ChromeOptions()
        options.binary_location = "/usr/bin/chromium"
        for flag in (*FLAGS, f"--user-data-dir={self._profile.name}"):
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(options, webdriver.ChromeService("/usr/bin/chromedriver"))
        self.driver.set_script_timeout(60)
        self.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "deny"})
        self._width = 1280

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.quit()
        self._profile.cleanup()

    def open(self, url):
        self.driver.get(url)

    def width(self, width):
        self._width = width
        self._window(HEIGHT)

    def _window(self, height):
        metrics = {"width": self._width, "height": height, "deviceScaleFactor": 1, "mobile": self._width < 720}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def colours(self, scheme, still=True):
        """What the system is said to prefer: light or dark, and no motion."""
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        features += [{"name": "prefers-reduced-motion", "value": "reduce" if still else "no-preference"}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def picture(self, name):
        """The whole page, as PNG."""
        self._window(min(PICTURE_HEIGHT_MAX, self.run("return document.documentElement.scrollHeight")))
        # Charts redraw in the frame after a resize.
        self.driver.execute_async_script("requestAnimationFrame(() => requestAnimationFrame(arguments[0]))")
        shot = self.driver.execute_cdp_cmd("Page.captureScreenshot", {"format": "png"})
        (self.pictures / f"{name}.png").write_bytes(base64.b64decode(shot["data"]))
        self._window(HEIGHT)

    @contextlib.contextmanager
    def failing(self, url_pattern: str) -> Iterator[None]:
        """Makes the matching requests fail, as on a broken network."""
        self.driver.execute_cdp_cmd("Network.enable", {})
        self.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": [url_pattern]})
        try:
            yield
        finally:
            self.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})

    def run(self, script, *arguments):
        return self.driver.execute_script(script, *arguments)

    def all(self, selector):
        return self.driver.find_elements(By.CSS_SELECTOR, selector)

    def one(self, selector):
        """The element that is there, or comes."""
        return awaited(f"{selector} is on the page", lambda: self.all(selector))[0]

    def text(self, selector):
        """Its text as it stands, or nothing; read in one step, since the page changes it at any time."""
        return self.run("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def shows(self, selector, words, within=WITHIN_S):
        """Waits until the element says this, whatever the case."""
        said = lambda: words.lower() in self.text(selector).lower()  # noqa: E731
        try:
            awaited(f"{selector} says {words!r}", said, within)
        except AssertionError as late:
            raise AssertionError(f"{late}; it says {self.text(selector)!r}") from None

    def go(self, route):
        """Opens a view and waits until it has loaded."""
        self.driver.execute_async_script(
            """const [hash, done] = arguments;
            if (location.hash === hash) return done();
            addEventListener('hashchange', () => setTimeout(done), { once: true });
            location.hash = hash""",
            f"#/{route}",
        )
        awaited(f"{route} has loaded", lambda: self.all("h1") and not self.all(".loading"))

    def links(self, inside: str) -> list[str]:
        """Returns the routes to which an element links."""
        script = "return [...document.querySelectorAll(arguments[0])].map((link) => link.hash.slice(2))"
        return self.run(script, f"{inside} a")

    def tour(self) -> Iterator[str]:
        """Opens each tab of each menu entry, and yields its route."""
        for entry in self.links(".sections"):
            self.go(entry)
            for route in self.links(".tabs") or [entry]:
                self.go(route)
                yield route

    def find_button(self, label, inside):
        return self.run(
            """return [...document.querySelectorAll(`${arguments[1]} :is(button, a, summary)`)]
              .find((one) => (one.getAttribute('aria-label') ?? one.textContent) === arguments[0])""",
            label,
            inside,
        )

    def click(self, label, inside="main"):
        """Clicks the button or link with this accessible name, once it is enabled."""

        def clicked():
            try:
                button = self.find_button(label, inside)
                if not (button and button.is_enabled()):
                    return False
                self.run("arguments[0].scrollIntoView({ block: 'center' })", button)
                button.click()
            except StaleElementReferenceException:
                return False
            return True

        awaited(f"{label!r} in {inside} can be clicked", clicked)

    def fill(self, inside, **values):
        """Types into fields and selects options. A list ticks the checkboxes with those values, and True ticks one."""
        for name, value in values.items():
            selector = f"{inside} [name='{name}']"
            field = self.one(selector)
            if value is True:
                field.click()
            elif isinstance(value, list):
                for option in value:
                    self.one(f"{selector}[value='{option}']").click()
            elif field.tag_name == "select":
                self.option(selector, value).click()
            else:
                field.send_keys(Keys.CONTROL, "a", Keys.NULL, value)

    def option(self, selector, value):
        """Waits for an option of a select. Preact omits the `value` attribute if it equals the text."""

        def matching():
            return [option for option in self.all(f"{selector} option") if option.get_property("value") == str(value)]

        return awaited(f"{selector} has the option {value!r}", matching)[0]

    def submit(self, label, **values):
        """Fills in the open dialog, submits it and waits until it closes."""
        self.fill("dialog", **values)
        self.click(label, "dialog")
        try:
            awaited("the dialog closes", lambda: not self.all("dialog"))
        except AssertionError as late:
            raise AssertionError(f"{late}; it says {self.text('dialog')!r}") from None

    def sign_out(self) -> None:
        if not self.all("#account:popover-open"):
            self.one(".account").click()
        self.click("Sign out", "header")
        self.one(".sign-in")

    def keys(self, *keys):
        """Presses keys wherever the focus is."""
        for key in keys:
            self.driver.switch_to.active_element.send_keys(key)

    def tab(self):
        """Moves the focus on, and says where it is: tag, accessible name, and whether it can be seen there."""
        webdriver.ActionChains(self.driver).send_keys(Keys.TAB).perform()
        return self.run(
            """const at = document.activeElement; const style = getComputedStyle(at);
            const name = at.getAttribute('aria-label') || at.labels?.[0]?.innerText || at.innerText || at.title || '';
            return [at.tagName, name.trim(), style.outlineStyle !== 'none' && parseFloat(style.outlineWidth) >= 2]"""
        )

    def errors(self):
        """What the browser's own console says since the last call."""
        # Chromium's start page also logs, on a busy machine.
        entries = [entry for entry in self.driver.get_log("browser") if not entry["message"].startswith("chrome://")]
        return [f"{entry['level']}: {entry['message']}" for entry in entries]

    def accessibility(self, axe):
        """What axe finds wrong with the page as it stands: rule, how bad, and where."""
        if not self.run("return Boolean(window.axe)"):
            self.run(axe)
        found = self.driver.execute_async_script(
            """const done = arguments[0];
            axe.run(document, { resultTypes: ['violations'] }).then(({ violations }) => done(JSON.stringify(
              violations.map(({ id, impact, nodes }) => [id, impact,
                nodes.slice(0, 4).map((n) => n.target.join(' ') + ': ' + n.failureSummary)]))),
              (error) => done(JSON.stringify([[String(error)]])))"""
        )
        return json.loads(found)

    def sideways(self):
        """By how many pixels the page is wider than its window, or a table wider than its card."""
        boxes = "[...document.querySelectorAll('html, .table')]"
        return self.run(f"return Math.max(...{boxes}.map((box) => box.scrollWidth - box.clientWidth))")
