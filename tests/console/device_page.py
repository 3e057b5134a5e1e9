"""The page of one device, from before its first connection to its decommissioning."""

from typing import TYPE_CHECKING

from devices import Device
from nodes import PASSWORD
from waiting import WITHIN_S

if TYPE_CHECKING:
    from console_test import Context

LABEL = "<img src=x> Oslo"


def shows_and_decommissions_a_device(t: Context) -> None:
    browser = t.browser
    identity = {"keyless": True, "username": "kiosk", "properties": [{"name": "site", "value": LABEL}]}
    t.call("PUT", "users/kiosk", {"password": PASSWORD})
    t.call("PUT", "device-identities/kiosk-1", identity)

    browser.go("clients/kiosk-1")
    browser.shows("#summary", "Never connected")
    browser.shows("#device", LABEL)
    assert len(browser.all("main .card")) == 1 and not browser.all("main img")
    t.checks.view("device-never-connected")

    device = Device("kiosk-1", t.nodes[1], username="kiosk", persistent=True)
    browser.shows("#summary", "Online since")
    t.checks.view("device-online")

    browser.click("Decommission…")
    browser.shows("dialog", 'Its user "kiosk" is removed')
    t.checks.view("device-decommission")
    browser.submit("Decommission")
    assert device.gone.wait(WITHIN_S)
    browser.shows("#summary", "There is no record")
