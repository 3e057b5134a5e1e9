"""Scenarios for users, rules, retained messages, topic metrics and the diagnosis. Each removes what it creates."""

import socket
import struct

from selenium.webdriver.common.keys import Keys

from devices import Device
from nodes import PASSWORD
from waiting import WITHIN_S, awaited

MARKUP = "<img src=x>"
# More than one page.
RETAINED = 60
FLAPS = 5
CONNECT, SUBSCRIBE = 0x10, 0x82


def column(t, label: str) -> list[str]:
    script = "return [...document.querySelectorAll(`td[data-label='${arguments[0]}']`)].map((cell) => cell.innerText)"
    return t.browser.run(script, label)


def mqtt_string(text: str) -> bytes:
    return struct.pack(">H", len(text)) + text.encode()


def exchange(connection: socket.socket, kind: int, body: bytes, reply_bytes: int) -> int:
    """Sends a short packet, and returns the code at the end of the reply."""
    connection.sendall(bytes([kind, len(body)]) + body)
    with connection.makefile("rb") as stream:
        return stream.read(reply_bytes)[-1]


def bare_client(client_id: str, node) -> socket.socket:
    """An MQTT 3.1.1 client that never acknowledges, and closes without DISCONNECT."""
    body = mqtt_string("MQTT") + b"\x04\xc2\0\0" + b"".join(map(mqtt_string, (client_id, "client", PASSWORD)))

    def connect() -> socket.socket | None:
        connection = socket.create_connection(("127.0.0.1", node.mqtt), WITHIN_S)
        return connection if exchange(connection, CONNECT, body, 4) == 0 else connection.close()

    return awaited(f"{client_id} is accepted", connect)


def connects_a_device_that_acknowledges_nothing(t) -> None:
    """The following scenarios fill the time until this becomes a finding."""
    t.stuck = bare_client("stuck", t.nodes[1])
    assert exchange(t.stuck, SUBSCRIBE, b"\0\1" + mqtt_string("stuck") + b"\1", 5) == 1
    t.fleet[0].publish("stuck", "reboot")


def searches_users_and_rejects_a_weak_password(t) -> None:
    browser = t.browser
    browser.go("users")
    browser.click("Create user")
    browser.fill("dialog", username="Old-Operator-Panel", password="1" + Keys.ENTER)
    browser.shows("dialog [role=alert]", "fewer than 8 characters")
    browser.picture("weak-password")
    browser.submit("Save", allow_weak=True)
    browser.fill("#users", search="operator")
    browser.shows("#users h2", "2 users")
    browser.fill("#users", role="operator")
    awaited("one user is left", lambda: column(t, "User") == ["operator"])
    browser.shows("#users h2", "1 user")
    browser.go("users")
    browser.click("Edit user Old-Operator-Panel")
    browser.fill("dialog", role="admin")
    browser.shows("dialog", "A higher role needs the current or a new password.")
    browser.fill("dialog", password="1" + Keys.ENTER)
    browser.shows("dialog [role=alert]", "fewer than 8 characters")
    browser.click("Cancel", "dialog")
    t.call("DELETE", "users/Old-Operator-Panel")


def filters_the_audit_log(t) -> None:
    browser = t.browser
    t.call("PUT", "block-rules/audited", {"kind": "username", "include": "audited"})
    t.call("DELETE", "block-rules/audited")
    browser.go("audit")
    browser.fill(".filters", action="Put block rule, Delete block rule", object="AUDITED", after="0" + Keys.ENTER)
    awaited("the oldest is first", lambda: column(t, "Action") == ["Put block rule", "Delete block rule"])


def lists_retained_messages_in_order_and_clears_them(t) -> None:
    browser, device = t.browser, Device(MARKUP, t.nodes[1])
    topics = [f"stock/{number:04}" for number in range(RETAINED)]
    for topic in (*topics, "stockroom"):
        device.publish(topic, "1", retain=True, wait=topic == "stockroom")
    device.disconnect()
    browser.go("retained?prefix=stock/")
    browser.shows("#retained h2", f"{RETAINED} messages")
    first = awaited("the first page is shown", lambda: column(t, "Topic"))
    assert set(column(t, "Publisher")) == {MARKUP} and all(":" in cell for cell in column(t, "Stored"))
    browser.click("Next")
    awaited("the pages are in order", lambda: first + column(t, "Topic") == topics)
    browser.click("Clear all")
    browser.shows("dialog", f"Clear {RETAINED} retained messages?")
    browser.picture("clear-retained")
    browser.submit("Clear all")
    awaited("none is left", lambda: browser.text("#retained h2") == "0 messages")
    assert t.call("DELETE", "retained?filter=stockroom")["deleted"] == 1


def counts_the_messages_of_a_filter_on_all_nodes(t) -> None:
    browser = t.browser
    browser.go("topic-metrics")
    browser.click("Create topic metric")
    browser.submit("Save", name="counted", filter="counted/+")
    awaited("all nodes count", lambda: all(node.call("GET", "topic-counters")["topics"] for node in t.nodes))
    devices = [Device(f"counted-{node.name}", node, persistent=node.name == "n3") for node in t.nodes]
    for device in devices[1:]:
        device.subscribe("counted/read")
    for device in devices:
        for topic in ("counted/read", "counted/unread", "counted/too/deep"):
            device.publish(topic, "12345" if topic == "counted/read" else "1")
    for label, text in (("Received", "6\n18 B"), ("Sent", "6\n30 B"), ("Undelivered", "3")):
        browser.shows(f"[data-label={label}]", text)
    t.checks.view("topic-counters")
    browser.click("Delete topic metric counted")
    browser.submit("Delete")
    browser.shows("main", "No topic metrics")
    for device in devices:
        device.disconnect()
    t.call("DELETE", "sessions/counted-n3")


def paste_statement(t, sql: str, save: bool = False) -> None:
    """With `save`, submits the form before the editor's own check can run."""
    script = """const [field, sql, save] = arguments;
        field.value = sql;
        field.dispatchEvent(new Event('input'));
        if (save) setTimeout(() => field.form.requestSubmit())"""
    t.browser.run(script, t.browser.one("[name=sql]"), sql, save)


def tests_each_rule_template_and_stops_at_a_misspelt_field(t) -> None:
    browser = t.browser
    browser.go("rules?new=1")
    for template in [option.get_attribute("value") for option in browser.all("[name=template] option")][1:]:
        browser.fill("#rule", template=template)
        browser.click("Run test")
        browser.shows("#test [role=status]", "Matched")
        assert not browser.all("#test .notice"), template
        assert template == "alerts" or "null" not in browser.text("#test pre"), template
    browser.fill("#rule", dialect="emqx", sql='FOREACH [1, 2] DO item * payload.temp AS n FROM "#"')
    browser.click("Run test")
    browser.shows("#test [role=status]", '"n": 70')
    browser.fill("#rule", name="typo", dialect="rollcall")
    paste_statement(t, 'SELECT raeson FROM "$events/client_disconnected"', save=True)
    browser.shows("#rule [role=status]", "raeson is always NULL")
    assert browser.find_button("Save with warnings", "#rule")
    browser.click("Run test")
    browser.shows("#test [role=status]", "Tested a sample on $events/client_disconnected")
    browser.picture("rule-sample")
    browser.click("Edit the sample")
    assert '"reason": "connection_lost"' in browser.one("[name=payload]").get_attribute("value")


def highlights_sql_and_marks_an_error(t) -> None:
    browser = t.browser
    sql = f"SELECT upper('😀😀{MARKUP} or') AS a, payload.end -- from\nFROM 'a/#' WHERE qos > ) 1"
    paste_statement(t, sql)
    browser.shows("#statement-note", "Line 2, column 24: ")
    assert browser.text(".sql-editor mark") == ")"
    assert browser.text(".sql-editor pre") == sql + "\n"
    assert [word.text for word in browser.all(".sql-keyword")] == ["SELECT", "AS", "FROM", "WHERE"]
    browser.click("Save")
    browser.one("[name=sql][aria-invalid=true]:focus")
    browser.picture("rule-error")
    paste_statement(t, "SELECT * FROM 'a/#' WHERE\n")
    browser.shows(".sql-editor mark", "WHERE")
    browser.keys("qos > 0")
    assert not browser.all(".sql-editor mark")


def names_units_and_positions(t) -> None:
    t.browser.go("policies")
    assert column(t, "Position")[0] == "0"
    t.browser.go("resources")
    assert "TDMQ attributes" not in t.browser.text("main")
    t.browser.one("#history td.actions button").click()
    for label in ("Keep for (seconds)", "Maximum size (bytes)"):
        t.browser.shows("dialog", label)
    t.browser.click("Cancel", "dialog")


def diagnoses_a_flapping_device_and_one_that_acknowledges_nothing(t) -> None:
    for number in range(FLAPS):
        bare_client("flapping", t.nodes[number % 3]).close()
        awaited("it is offline", lambda: not t.call("GET", "clients/flapping")["online"])
    with bare_client("flapping", t.nodes[0]), t.stuck:
        for client_id, cause in (("flapping", "flapping"), ("stuck", "not_acknowledging")):
            t.browser.go(f"clients/{client_id}")
            t.browser.one(f"#findings [data-cause={cause}]")


ALL = (
    connects_a_device_that_acknowledges_nothing,
    searches_users_and_rejects_a_weak_password,
    filters_the_audit_log,
    lists_retained_messages_in_order_and_clears_them,
    counts_the_messages_of_a_filter_on_all_nodes,
    tests_each_rule_template_and_stops_at_a_misspelt_field,
    highlights_sql_and_marks_an_error,
    names_units_and_positions,
    diagnoses_a_flapping_device_and_one_that_acknowledges_nothing,
)
