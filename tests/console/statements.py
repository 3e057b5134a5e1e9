"""Scenarios in which a page could state something that is not true, or is no longer true."""

import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from selenium.webdriver.common.keys import Keys

from administration import column
from devices import Device
from nodes import PASSWORD
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context

# The smallest integer that a double cannot hold.
LARGE = 2**53 + 1
CONNECTIONS = 23
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
CA_CONFIG = "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha256\ndefault_crl_days = 1\n"


def openssl(folder: Path, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=folder, capture_output=True, check=True)


def never_shows_a_rejected_certificate_as_active(t: Context) -> None:
    browser, folder = t.browser, t.folder / "revocation"
    folder.mkdir()
    (folder / "index").touch()
    (folder / "ca.conf").write_text(CA_CONFIG)
    openssl(folder, f"req -x509 {NEW_KEY} -keyout ca.key -out ca.pem -subj /CN=Lock-CA")
    openssl(folder, f"req -new {NEW_KEY} -keyout lock.key -out lock.csr -subj /CN=lock-1")
    openssl(folder, "x509 -req -in lock.csr -CA ca.pem -CAkey ca.key -out lock.pem")
    openssl(folder, "ca -config ca.conf -cert ca.pem -keyfile ca.key -revoke lock.pem")
    openssl(folder, "ca -config ca.conf -cert ca.pem -keyfile ca.key -gencrl -out list.pem")

    authority = t.call("POST", "certificate-authorities", {"certificate": (folder / "ca.pem").read_text()})["id"]
    certificate = t.call("POST", "certificates", {"certificate": (folder / "lock.pem").read_text()})["id"]
    browser.go("certificates")
    state = "[aria-label='Device certificates'] [data-label=State]"
    browser.shows(state, "Active")

    browser.click("Import list")
    browser.one("dialog [name=list]").send_keys(str(folder / "list.pem"))
    browser.click("Review", "dialog")
    browser.submit("Import")
    browser.shows(state, "Revoked by a list")
    browser.picture("certificate-listed")

    (stored,) = t.call("GET", "revocation-lists")["revocation_lists"]
    t.call("DELETE", f"revocation-lists/{stored['id']}")
    browser.click("Edit CA Lock-CA")
    browser.submit("Save", state="INACTIVE")
    browser.shows(state, "CA inactive")

    t.call("DELETE", f"certificates/{certificate}")
    t.call("DELETE", f"certificate-authorities/{authority}")


def updates_the_count_of_a_site_with_an_alert(t: Context) -> None:
    browser, doors = t.browser, ("door-1", "door-2", "door-3")
    for door in doors:
        t.call("PUT", f"device-identities/{door}", {"keyless": True, "properties": [{"name": "site", "value": "oslo"}]})
    t.call("PUT", "fleets/doors", {"client_ids": ["door-*"]})
    rule = {"fleet": "doors", "kind": "offline", "for_s": 1, "group_by": "site", "include_never_connected": True}
    t.call("PUT", "alert-rules/doors-down", rule)
    summaries = lambda: [alert["summary"] for alert in t.call("GET", "alerts?fleet=doors")["alerts"]]  # noqa: E731
    awaited("the site has an alert", lambda: any(text.startswith("3 of 3") for text in summaries()))

    door = Device("door-1", t.nodes[1])
    browser.go("alerts?fleet=doors")
    browser.shows("#alerts", "Now: 2 of 3 not online")
    browser.shows("#alerts", "When raised: 3 of 3")
    browser.picture("site-alert-count")

    door.disconnect()
    for path in "alert-rules/doors-down", "fleets/doors", *(f"device-identities/{door}" for door in doors):
        t.call("DELETE", f"{path}?confirm=records_discarded")


def updates_an_explained_decision(t: Context) -> None:
    browser = t.browser
    t.call("PUT", "policies/no-vault", {"effect": "deny", "actions": ["pub"], "resources": ["vault"]})
    browser.go("policies")
    browser.fill("#explain", username="client", client_id="teller", topic="vault" + Keys.ENTER)
    browser.shows("#explain [role=status]", "Denied")

    browser.click("Delete policy no-vault")
    browser.submit("Delete")
    browser.shows("#explain [role=status]", "Allowed")


def lists_every_connection_in_the_timeline(t: Context) -> None:
    (setting,) = t.call("GET", "history")["items"]
    assert setting["connections"]
    for _ in range(CONNECTIONS):
        Device("commuter", t.nodes[0]).disconnect()

    recorded = lambda: t.call("GET", "clients/commuter/connections")["events"]  # noqa: E731
    awaited("the history has every event", lambda: len(recorded()) == 2 * CONNECTIONS)
    t.browser.go("clients/commuter")
    awaited("every connection has a row", lambda: len(t.browser.all("#timeline tbody tr")) == CONNECTIONS)


def finds_retained_topics_that_start_with_a_dollar(t: Context) -> None:
    browser = t.browser
    t.call("POST", "messages", {"topic": "$aws/things/lock", "payload": "1", "qos": 1, "retain": True})
    browser.go("retained")
    browser.shows("#retained", "Show 1 more topic under $")

    browser.one("#retained p a").click()
    awaited("the topic is listed", lambda: column(t, "Topic") == ["$aws/things/lock"])
    browser.click("Clear all")
    browser.submit("Clear all")
    assert t.call("GET", "retained?filter=$aws/%23")["retained"] == []


def does_not_call_a_dead_letter_dropped(t: Context) -> None:
    source = {"type": "mqtt", "url": f"mqtt://127.0.0.1:{t.nodes[0].mqtt}", "username": "client", "password": PASSWORD}
    t.call("PUT", "sources/relay", source | {"filters": ["relay/in"], "topic": "relay/p2p/absent"})
    awaited("the source has subscribed", lambda: t.call("GET", "topics?prefix=relay/in")["topics"])

    # A point-to-point message fails if its client has no session.
    t.call("POST", "messages", {"topic": "relay/in", "payload": "1", "qos": 1})
    t.browser.go("sources/relay")
    t.browser.shows(".figures", "Dead letters\n1\n")
    assert "Dropped" not in t.browser.text("main")
    t.browser.shows(".figures", "Failed\n1\n")
    t.browser.picture("source")

    t.browser.click("Delete source relay")
    t.browser.shows("dialog", "discard")
    t.browser.submit("Delete")
    t.browser.shows("h1", "Sources")


def has_no_page_for_a_deleted_sink(t: Context) -> None:
    browser = t.browser
    for name in "archive", "archive-2":
        t.call("PUT", f"sinks/{name}", {"type": "republish", "topic": "archive/${topic}"})
    browser.go("sinks/archive-2")
    browser.shows(".figures", "Delivered")

    t.call("DELETE", "sinks/archive-2")
    awaited("the counters and actions are gone", lambda: not browser.all(".figures, main button"))
    browser.shows("main", "does not exist. It may have been deleted. Did you mean archive?")
    browser.picture("no-such-sink")
    t.call("DELETE", "sinks/archive")


def keeps_large_integers_exact(t: Context) -> None:
    browser = t.browser
    browser.go("rules?new=1")
    browser.fill("#rule", sql='SELECT payload.id AS id FROM "ids"')
    browser.fill("#test", topic="ids", payload=f'{{"id": {LARGE}}}')
    browser.click("Run test")
    browser.shows("#test pre", f'"id": {LARGE}')

    # A form must return the integers that the user did not touch.
    t.call("PUT", "limits/default", {"inbox_bytes": LARGE})
    browser.go("quota")
    browser.shows("[aria-label=Overrides]", f"{LARGE:,}")
    browser.click("Change limits")
    browser.submit("Save", connections="999")
    assert t.call("GET", "limits/default")["inbox_bytes"] == LARGE
    t.call("DELETE", "limits/default")


ALL = (
    never_shows_a_rejected_certificate_as_active,
    updates_the_count_of_a_site_with_an_alert,
    updates_an_explained_decision,
    lists_every_connection_in_the_timeline,
    finds_retained_topics_that_start_with_a_dollar,
    does_not_call_a_dead_letter_dropped,
    has_no_page_for_a_deleted_sink,
    keeps_large_integers_exact,
)
