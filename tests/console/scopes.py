"""What the console offers a token with scopes or fleets: no page, button or call that the node would deny."""

from typing import TYPE_CHECKING

from selenium.webdriver.common.keys import Keys

from devices import Device

if TYPE_CHECKING:
    from console_test import Context

RESOURCES = {
    "fleets/scales": {"client_ids": ["scale-*"]},
    "sinks/weights": {"type": "republish", "topic": "weights/${topic}"},
    "rules/weights": {"sql": 'SELECT * FROM "scales"', "sinks": ["weights"]},
}
STATUS_DETAILS = ("fleets/scales", "clients/scale-1")
# These only read, or change what the page shows.
HARMLESS = {"Search", "Explain", "Choose a sheet", "Export missing devices", "Export counts", "Show all"}
BUTTONS = """return [...document.querySelectorAll('main button:not(:is(.segmented, .pager, th) *)')]
  .map((button) => button.textContent.trim())"""


def offered(t: Context, limits: dict, details: tuple[str, ...]) -> tuple[list[str], set[str]]:
    """Signs in with such a token, and returns the routes in its menu and the actions on all its pages."""
    browser = t.browser
    token = t.call("POST", "tokens", {"role": "admin", **limits})
    browser.sign_out()
    browser.click("API token")
    browser.fill("main", token=token["token"] + Keys.ENTER)
    browser.one("nav")
    t.checks.no_errors()

    routes, buttons = [], set()
    for route in browser.tour():
        routes.append(route)
        buttons.update(browser.run(BUTTONS))
    for route in details:
        browser.go(route)
        assert browser.all(".figures, #summary, #rule"), f"{route} shows nothing"
        buttons.update(browser.run(BUTTONS))

    denied = [line for line in browser.errors() if "status of 403" in line]
    assert not denied, denied
    return routes, buttons - HARMLESS


def offers_a_token_only_what_its_scopes_allow(t: Context) -> None:
    browser = t.browser
    scale = Device("scale-1", t.nodes[0], persistent=True)
    for path, body in RESOURCES.items():
        t.call("PUT", path, body)

    routes, actions = offered(t, {"scopes": ["read"]}, (*STATUS_DETAILS, "sinks/weights", "rules/weights"))
    assert not actions, actions
    assert "audit" in routes and "retained" not in routes
    browser.go("retained")
    browser.shows("main", "requires the role viewer or above and a credential without scopes")

    routes, actions = offered(t, {"scopes": ["status", "publish"]}, STATUS_DETAILS)
    assert (routes, actions) == (["fleets", "roll-call", "alerts", "test-client"], {"Publish"})

    routes, actions = offered(t, {"scopes": ["status", "call"], "fleets": ["scales"]}, STATUS_DETAILS)
    assert (routes, actions) == (["fleets", "roll-call", "alerts"], {"Call…"})
    browser.picture("scoped-token")

    browser.sign_out()
    t.sign_in("admin")
    scale.disconnect()
    for path in reversed(RESOURCES):
        t.call("DELETE", f"{path}?confirm=records_discarded")
