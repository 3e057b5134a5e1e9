"""Scenarios for searches and filters: what they must find, and what they say if nothing matches."""

from typing import TYPE_CHECKING

from selenium.webdriver.common.keys import Keys

from administration import column
from devices import Device
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context

NEW_DEVICE = "Boiler-4711"
IDENTITY = {"keyless": True, "properties": [{"name": "site", "value": "bergen"}]}
# The route of each mistyped search, and the value that it must suggest.
MISTYPED = {
    "clients/boiler-4711": NEW_DEVICE,
    "clients?text=Bioler-4711": NEW_DEVICE,
    "identities?prefix=boiler": NEW_DEVICE,
    "users?search=opertor": "operator",
    "audit?by=admni": "admin",
    "settings?search=cluster.replcas": "cluster.replicas",
    "fleets/boilres": "boilers",
    "alerts?fleet=boilres": "boilers",
    "fleets/boilers?by=stie": "site",
    "fleets/boilers/roll-call?label=stie&value=bergen": "site",
    "fleets/boilers/roll-call?label=site&value=bregen": "bergen",
}


def search(t: Context, text: str) -> None:
    t.browser.one("#find-client").send_keys(Keys.CONTROL, "a", Keys.NULL, text)


def finds_a_device_that_never_connected(t: Context) -> None:
    browser = t.browser
    t.call("PUT", f"device-identities/{NEW_DEVICE}", IDENTITY)
    search(t, "er-47")
    browser.shows("#suggestions", f"{NEW_DEVICE}\nNever connected")
    browser.keys(Keys.ESCAPE)

    browser.go("clients?text=4711")
    browser.shows("#never-connected", NEW_DEVICE)
    t.checks.view("clients-never-connected")
    browser.click(NEW_DEVICE, "#never-connected")
    browser.shows("#summary", "Never connected")
    t.call("DELETE", f"device-identities/{NEW_DEVICE}")


def finds_an_id_that_is_pasted_with_spaces(t: Context) -> None:
    browser = t.browser
    Device("pasted-1", t.nodes[0]).disconnect()
    search(t, " pasted-1 " + Keys.ENTER)
    browser.shows("#status", "Offline")

    browser.go("clients")
    browser.fill("main", text=" pasted-1 ")
    awaited("only this client is listed", lambda: column(t, "Client id") == ["pasted-1"])


def searches_the_audit_log_by_what_it_shows(t: Context) -> None:
    browser = t.browser
    token = t.call("POST", "tokens", {"role": "viewer", "remark": "Night shift"})["id"]
    t.call("DELETE", f"tokens/{token}")

    browser.go("audit")
    browser.shows("tbody", "Night shift")
    browser.fill(".filters", text="night shift" + Keys.ENTER)
    awaited("the token is found by its remark", lambda: column(t, "Action") == ["Add token"])


def suggests_the_nearest_value(t: Context) -> None:
    browser = t.browser
    t.call("PUT", f"device-identities/{NEW_DEVICE}", IDENTITY)
    t.call("PUT", "fleets/boilers", {"client_ids": ["Boiler-*"]})
    awaited("the fleet is counted", lambda: t.call("GET", "fleets/boilers/counts")["devices"] == 1)

    for route, value in MISTYPED.items():
        browser.go(route)
        browser.shows("main", f"Did you mean {value}?")
    browser.one(".suggestion").click()
    browser.shows("#missing", NEW_DEVICE)

    search(t, "Bioler-4711")
    browser.shows("#suggestions", f"No match was found.\n\n{NEW_DEVICE}\nSimilar id")
    t.checks.view("search-no-match")
    search(t, "zzzzzz")
    awaited("nothing is similar", lambda: browser.text("#suggestions") == "No match was found.")
    search(t, Keys.BACKSPACE)

    for path in "fleets/boilers", f"device-identities/{NEW_DEVICE}":
        t.call("DELETE", path)


ALL = (
    finds_a_device_that_never_connected,
    finds_an_id_that_is_pasted_with_spaces,
    searches_the_audit_log_by_what_it_shows,
    suggests_the_nearest_value,
)
