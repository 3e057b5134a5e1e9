"""Checks that apply to every view: layout, accessibility, keyboard access and the browser's own error log."""

# Each view is checked at both widths and in both schemes, though not in all four combinations.
APPEARANCES = ((390, "dark"), (1280, "light"))
TAB_STOPS_MAX = 150


class Checks:
    def __init__(self, browser, axe):
        self.browser, self.axe = browser, axe

    def view(self, name):
        """Takes screenshots of the current view, and checks its width and axe's rules."""
        for width, scheme in APPEARANCES:
            self.browser.width(width)
            self.browser.colours(scheme)
            self.browser.picture(f"{name}-{width}-{scheme}")
            over = self.browser.sideways()
            assert over <= 0, f"{name} is {over} pixels wider than a window of {width}"
            violations = self.browser.accessibility(self.axe)
            assert not violations, f"{name} at {width}, {scheme}: {violations}"

    def keyboard(self):
        """Tabs through the page. Every stop must have a name and a visible focus."""
        self.browser.run("document.querySelector('.skip').focus()")
        stops = ["Skip to content"]
        for _ in range(TAB_STOPS_MAX):
            tag, name, outlined = self.browser.tab()
            if tag == "BODY" or name == stops[0]:
                return stops
            assert name, f"a {tag} after {stops} has no name"
            assert outlined, f"{name!r} does not show the focus"
            stops.append(name)
        raise AssertionError(f"the Tab key does not reach the end of the page: {stops}")

    def no_errors(self):
        """Fails on script errors and CSP violations. Error responses are the console's to handle."""
        ignored = ("DEBUG:", "Failed to load resource")
        errors = [line for line in self.browser.errors() if not any(text in line for text in ignored)]
        assert not errors, errors
