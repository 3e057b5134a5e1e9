"""Scenarios for the overview and for the frame around every page: menu, search and the sign-in of several tabs."""

from typing import TYPE_CHECKING

from selenium.webdriver.common.keys import Keys

from devices import Device
from nodes import PASSWORD
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context

MARKUP = "<img src=x>"
SITES = {"lamp-1": "oslo", "lamp-2": "oslo", "lamp-3": MARKUP, "lamp-4": MARKUP}
# `lamp-2` and `lamp-3` are in both fleets.
RESOURCES = {
    "fleets/lamps": {"client_ids": ["lamp-*"]},
    "fleets/pilot": {"client_ids": ["lamp-2", "lamp-3"]},
    "alert-rules/lamp-down": {"fleet": "lamps", "kind": "offline", "for_s": 1},
}


def starts_with_the_import_without_fleets(t: Context) -> None:
    t.browser.go("overview")
    t.browser.shows("#idle", "status queries")
    assert "Status queries per second" not in t.browser.text("main")
    t.browser.click("Import devices", "#start")
    t.browser.shows("h1", "Import")


def leads_with_the_devices(t: Context) -> None:
    browser = t.browser
    for client_id, site in SITES.items():
        body = {"keyless": True, "properties": [{"name": "site", "value": site}]}
        t.call("PUT", f"device-identities/{client_id}", body)
    t.lamps = [Device(f"lamp-{number}", t.nodes[number]) for number in (1, 2)]
    Device("lamp-3", t.nodes[0]).disconnect()
    for path, body in RESOURCES.items():
        t.call("PUT", path, body)

    browser.go("overview")
    for text in "Online\n2\n50% of 4 devices", "Offline\n1\n", "Never connected\n1\n", "Open alerts\n1\n", "2 fleets":
        browser.shows("#totals", text)
    browser.shows("#fleets tbody tr:last-child", "No rule")
    browser.shows("#sites tbody tr", MARKUP)
    browser.shows("#sites tbody tr", "0 of 2")
    browser.shows(".side [href='#/alerts'] .count", "1")
    assert not browser.all("main img")
    t.checks.view("overview-devices")


def suggests_devices_fleets_and_pages(t: Context) -> None:
    browser = t.browser
    browser.keys("/", "lamp")
    for text in "lamp-1\nOnline", "lamp-3\nOffline", "lamp-4\nNever connected", "lamps\nFleet":
        browser.shows("#suggestions", text)
    t.checks.view("search")
    browser.keys(Keys.DOWN, Keys.DOWN, Keys.ENTER)
    browser.shows("h1", "lamp-2")

    browser.keys("/", "audit l")
    browser.shows("#suggestions", "Audit log")
    browser.one("#suggestions li").click()
    browser.shows("h1", "Audit log")

    for path in (*reversed(RESOURCES), *(f"device-identities/{client_id}" for client_id in SITES)):
        t.call("DELETE", path)
    for lamp in t.lamps:
        lamp.disconnect()


def sets_up_single_sign_on(t: Context) -> None:
    browser = t.browser
    browser.go("single-sign-on")
    browser.click("Create identity provider")
    assert browser.one("dialog input").get_attribute("name") == "issuer"
    # The node itself stands in for a provider that has no discovery document.
    issuer = f"{t.nodes[0].url}realm"
    rules = '[{"claims": {"groups": "ops"}, "role": "viewer"}]'
    browser.submit("Save", issuer=issuer, name="staff", client_id="rollcall", rules=rules)
    browser.shows("#sso-providers", "groups=ops: viewer")
    browser.click("Test identity provider staff")
    browser.shows("dialog", "Failed")
    browser.click("Close", "dialog")
    browser.click("Delete identity provider staff")
    browser.submit("Delete")


def shares_the_sign_in_with_a_new_tab(t: Context) -> None:
    browser, driver = t.browser, t.browser.driver
    first = driver.current_window_handle
    t.call("PUT", "users/tabs", {"password": PASSWORD, "role": "viewer"})
    browser.sign_out()
    t.sign_in("tabs")
    browser.one(".account").click()
    browser.click("Dark", "header")
    assert browser.run("return document.documentElement.dataset.theme") == "dark"
    browser.click("System", "header")
    t.checks.view("account")

    driver.switch_to.new_window("tab")
    browser.open(f"{t.nodes[0].url}#/users")
    browser.shows("h1", "Users")
    local, cookie = browser.run("return [{...localStorage}, document.cookie]")
    assert local.pop(browser.run("return `rollcall.sign-out:${location.pathname}`")).isdigit()
    assert (list(local), cookie) == (["rollcall.theme"], "")

    browser.one(".account").click()
    browser.click("Change password", "header")
    browser.submit("Save", password=PASSWORD[::-1], repeated=PASSWORD[::-1])
    stored = "return sessionStorage.getItem('rollcall.credential')"
    changed, second = browser.run(stored), driver.current_window_handle
    driver.switch_to.window(first)
    awaited("the first tab has the new password", lambda: browser.run(stored) == changed)

    # Like a discarded tab, this one keeps its session storage but receives no messages.
    driver.switch_to.new_window("tab")
    browser.open(f"{t.nodes[0].url}#/users")
    browser.shows("h1", "Users")
    browser.open(f"{t.nodes[0].url}healthz")
    discarded = driver.current_window_handle

    driver.switch_to.window(first)
    browser.sign_out()
    driver.switch_to.window(discarded)
    browser.open(t.nodes[0].url)
    browser.one(".sign-in")
    assert browser.run(stored) is None
    driver.close()

    driver.switch_to.window(second)
    browser.shows("[role=alert]", "signed out in another tab")
    assert browser.run(stored) is None
    driver.close()
    driver.switch_to.window(first)
    t.sign_in("admin")
    t.call("DELETE", "users/tabs")


ALL = (
    starts_with_the_import_without_fleets,
    leads_with_the_devices,
    suggests_devices_fleets_and_pages,
    sets_up_single_sign_on,
    shares_the_sign_in_with_a_new_tab,
)
