"""A fleet in the console, from its creation to its deletion."""

from typing import TYPE_CHECKING

import webhook
from devices import Device
from waiting import WITHIN_S, awaited

if TYPE_CHECKING:
    from console_test import Context

ODD_ID = "pump-<img src=x>/%2F #?é"


def creates_a_fleet(t):
    browser = t.browser
    t.pumps = [Device(f"pump-{n}", t.nodes[n]) for n in range(3)]
    Device(ODD_ID, t.nodes[0]).disconnect()
    browser.go("fleets")
    browser.click("Create fleet")
    browser.fill("dialog", name="pumps", client_ids="pump-*\npmup-*")
    browser.click("Save", "dialog")
    browser.shows("dialog", "with warnings")
    browser.click("Close", "dialog")
    browser.shows("tbody", "75%")
    browser.click("pumps")
    browser.shows("main", 'no device of this fleet matches "pmup-*"')
    browser.click("Edit fleet")
    browser.submit("Save", client_ids="pump-*")
    browser.shows(".figures", "Online\n3\nOffline\n1\n")


def takes_a_roll_call(t: Context) -> None:
    browser = t.browser
    for client_id, site in ("pump-0", "oslo"), ("pump-new", "<b>bergen</b>"):
        labels = [{"name": "site", "value": site}]
        t.call("PUT", f"device-identities/{client_id}", {"keyless": True, "properties": labels})

    browser.go("fleets/pumps?by=site")
    browser.shows("#by-label", "No label")
    browser.shows(".figures", "75% of those that have connected")
    browser.shows(".figures", "No rule")
    t.checks.view("fleet-by-label")

    browser.click("<b>bergen</b>", "#by-label")
    browser.shows("#summary", "0 of 1 online; 1 never connected")
    browser.click("Show all")
    browser.shows("#summary", "3 of 5 online; 1 offline; 1 never connected")
    browser.shows("#missing", ODD_ID)
    t.checks.view("roll-call")

    sheet = t.folder / "pumps.csv"
    sheet.write_text("Client ID;Remarks\npump-1;a\npump-9;b\n")
    browser.run("document.getElementById('sheet').hidden = false")
    browser.one("#sheet").send_keys(str(sheet))
    browser.shows("#summary", "1 of 2 online; 1 never connected")

    for client_id in "pump-0", "pump-new":
        t.call("DELETE", f"device-identities/{client_id}")

    # Deleting an identity disconnects its device.
    assert t.pumps[0].gone.wait(WITHIN_S)
    t.pumps[0] = Device("pump-0", t.nodes[0])
    browser.go("fleets/pumps")


def mutes_an_alert(t):
    browser = t.browser
    browser.click("Create alert rule")
    browser.submit("Save", name="pump-down", period="1s")
    browser.shows("#alerts", ODD_ID)
    browser.click(f"Mute pump-down for {ODD_ID}")
    browser.submit("Mute", name="repair")
    browser.shows("#alert-rules", "1 muted")
    assert t.call("GET", "alert-mutes/repair")["client_id"] == ODD_ID
    assert not browser.all("main img")
    t.checks.view("fleet")
    browser.click(ODD_ID, "#alerts")
    browser.shows("#summary", "1 open alert")
    browser.shows("#alerts", "Offline, muted")
    assert "No problems" not in browser.text("#summary")
    browser.go("alerts")
    browser.click("Unmute repair")
    browser.submit("Unmute")
    awaited("the alert is not muted", lambda: browser.text("#alerts .badge") == "Offline")


def retires_a_device(t):
    browser = t.browser
    Device(ODD_ID, t.nodes[1]).disconnect()
    awaited("the disconnect is counted", lambda: t.call("GET", "fleets/pumps/flapping")["devices"])
    browser.go("fleets/pumps?show=flapping")
    browser.shows("#devices", ODD_ID)
    browser.click("Retire offline devices")
    browser.fill("dialog", period="0s")
    browser.click("Review", "dialog")
    browser.shows("dialog", "selects 1 device.")
    browser.submit("Retire")
    browser.shows(".figures", "100%")
    browser.shows("#alerts", "No open alerts")
    for what in "alert rule pump-down", "fleet":
        browser.click(f"Delete {what}")
        browser.submit("Delete")
    browser.shows("main", "No fleets yet")
    for pump in t.pumps:
        pump.disconnect()


def sends_alerts_to_a_webhook(t: Context) -> None:
    browser = t.browser
    browser.go("alerts")
    browser.click("Create alert rule")
    with webhook.serve() as url:
        browser.fill("dialog", name="valve-down", fleet="", new_fleet="valves", client_ids="valve-*")
        browser.fill("dialog", url=url, headers="Bearer secret")
        browser.click("Save", "dialog")
        browser.shows("dialog", "Write each header as")
        browser.submit("Save", headers="Authorization: Bearer secret")
        browser.shows("body", "Its webhook accepted a test notification")
        assert t.call("GET", "alert-webhooks")["webhooks"] == [{"rule": "valve-down", "url": url, "format": "json"}]
        browser.go("rules")
        browser.shows("tbody", "Sends the alerts of valve-down to 127.0.0.1")
        (row,) = (row.text for row in browser.all("tbody tr") if "valve-down" in row.text)
        assert "SELECT" not in row
        browser.go("fleets/valves")
        browser.click("Test the webhook of valve-down")
        browser.shows("body", "The webhook accepted a test notification")
        t.checks.view("fleet-webhook")
        for what in "alert rule valve-down", "fleet":
            browser.click(f"Delete {what}")
            browser.submit("Delete")
    assert all(sink["name"] != "valve-down" for sink in t.call("GET", "sinks")["items"])


def alerts_by_site_and_keeps_past_alerts(t: Context) -> None:
    browser = t.browser
    site = "<img src=x> & Sons"
    t.call("PUT", "device-identities/gate-1", {"keyless": True, "properties": [{"name": "site", "value": site}]})
    history = t.call("GET", "history")["items"]
    browser.go("alerts")
    browser.click("Record alerts")
    browser.shows("#past-alerts", "No alert was raised")

    browser.click("Create alert rule")
    browser.fill("dialog", name="site-down", fleet="", new_fleet="gates", client_ids="gate-*", period="1s")
    browser.fill("dialog", grouping="label", group_by="site", include_never_connected=True)
    browser.submit("Save")
    browser.shows("#alerts", f"1 of 1 device at site={site}, offline since")
    awaited("the alert is recorded", lambda: t.call("GET", "messages?topic=$rollcall-alerts/raised")["messages"])

    browser.go("alerts?rule=site-down")
    browser.shows("#past-alerts", f"site={site}")
    assert not browser.all("main img")
    t.checks.view("site-alerts")

    for path in "alert-rules/site-down", "fleets/gates", "device-identities/gate-1":
        t.call("DELETE", f"{path}?confirm=records_discarded")
    if not history:
        t.call("DELETE", "history/default")


ALL = (
    creates_a_fleet,
    takes_a_roll_call,
    mutes_an_alert,
    retires_a_device,
    sends_alerts_to_a_webhook,
    alerts_by_site_and_keeps_past_alerts,
)
