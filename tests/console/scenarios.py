"""What an operator does in the console. The scenarios run in this order on one cluster, and build on each other."""

import json
import os
import subprocess
import sys
import urllib.parse
import urllib.request

from selenium.webdriver.common.keys import Keys

import actions
import administration
import device_page
import fleets
import kafka
import lists
import monitoring
import outages
import scopes
import searches
import sheets
import shell
import statements
import webhook
from calls import calls_a_device
from devices import Device
from nodes import PASSWORD, PAYLOAD_BYTES, QUEUE_MESSAGES, Nodes
from waiting import WITHIN_S, awaited

FLEET = 12
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>&amp;"
ODD_ID = f"a/{MARKUP} %2F #?é"
KAFKA_S = 90
BACKLOG = 25
MENU_GROUP_ENTRIES_MAX = 5
# Users bookmark these.
ROUTES = """overview fleets alerts clients sessions denials trace test-client topics topic-metrics subscriptions
slow-subscribers shared-groups retained history rules sinks sources resources users policies block-rules tokens
certificates identities authenticators cluster alarms listeners settings raft quota backup audit single-sign-on
roll-call devices/import"""


def signs_in(t):
    t.browser.open(t.nodes[0].url)
    t.browser.one("input[name=username]")
    t.checks.view("sign-in")
    t.browser.keys("admin", Keys.TAB, "wrong", Keys.ENTER)
    t.browser.shows("[role=alert]", "Wrong user name")
    t.sign_in("admin")
    t.fleet = [Device(f"VIN{n:07}", t.nodes[n % 3]) for n in range(FLEET)]
    for device in t.fleet:
        device.subscribe(f"commands/{device.client_id}")
    t.fleet[0].subscribe("$share/billing/meters/#")
    t.browser.shows(".figures", f"Clients online\n{FLEET}\n")
    t.browser.go("history")
    t.browser.click("Turn on")
    t.browser.submit("Save", filters="fleet/#")


def publishes_and_receives(t):
    browser, device = t.browser, t.fleet[1]
    device.subscribe("demo/#")
    browser.go("test-client")
    browser.fill("#subscribe", filter="demo/#")
    browser.click("Subscribe")
    browser.shows("#subscribe", "Live")
    browser.click("Hex", "#publish")
    browser.click("MQTT 5 properties")
    browser.fill("#publish", topic="demo/binary", payload="00 ff 0d 0a", user_properties="plant=north")
    browser.click("Publish")
    message = device.received.get(timeout=WITHIN_S)
    assert (message.payload, message.properties.UserProperty) == (b"\0\xff\r\n", [("plant", "north")])
    browser.shows("#received", "00 ff 0d 0a")
    browser.click("MQTT 5 properties")
    device.publish("demo/markup", MARKUP)
    browser.shows("#received", MARKUP)
    assert not browser.all("#received img, #received b")
    device.publish("demo/json", '{"id":12345678901234567890,"t":1.0}')
    browser.click("View the message on demo/json")
    browser.shows(".payload", '"id": 12345678901234567890,\n  "t": 1.0')
    t.checks.view("message")
    browser.keys(Keys.ESCAPE)
    t.checks.view("test-client")


def clears_a_retained_message(t):
    for topic in ("config/a", "config/b", "other/c"):
        t.fleet[0].publish(topic, '{"interval":30}', retain=True)
    t.browser.go("retained")
    t.browser.fill("main", filter="config/+" + Keys.ENTER)
    awaited("two messages match", lambda: len(t.browser.all("tbody tr")) == 2)
    t.browser.click("Clear the retained message on config/a")
    t.browser.submit("Clear")
    awaited("one message is left", lambda: len(t.browser.all("tbody tr")) == 1)
    assert sorted(one["topic"] for one in t.call("GET", "retained")["retained"]) == ["config/b", "other/c"]


def creates_a_user_and_a_policy(t):
    browser = t.browser
    browser.go("users")
    browser.click("Create user")
    browser.submit("Save", username="meter", password=PASSWORD)
    browser.go("policies")
    browser.click("Create policy")
    browser.fill("dialog", name="no-typos", effect="deny", actions=["pub"], resources="metres/#", username="meter")
    browser.click("Review", "dialog")
    browser.shows("dialog", "Affected clients: 0 of")
    t.checks.view("policy-form")
    browser.submit("Save")
    for direction, first in (("down", "default_policy"), ("up", "no-typos")):
        browser.click(f"Move no-typos {direction}")
        browser.shows("dialog", "no-typos: unreachable" if direction == "down" else "0 (0 is first, 1 is last)")
        browser.submit("Move")
        if direction == "down":
            browser.shows("#findings", "may allow what was denied there")
        browser.shows("tbody tr", first)
    browser.click("Create policy")
    browser.fill("dialog", name="exception", actions=["pub"], resources="metres/old", username="meter")
    browser.click("Review", "dialog")
    browser.shows("dialog", "It is saved before no-typos")
    browser.submit("Save")
    browser.shows("tbody tr", "exception")
    browser.click("Delete policy exception")
    browser.shows("dialog", "Affected clients: 0 of")
    browser.submit("Delete")
    browser.fill("#explain", username="meter", client_id="typo", topic="metres/1" + Keys.ENTER)
    browser.shows("#explain [role=status]", "Denied Decided by: policy no-typos")


def names_the_cause_for_five_broken_devices(t):
    browser, node = t.browser, t.nodes[0]
    assert not Device("wrong-password", t.nodes[1], password="wrong").accepted
    Device("forbidden-will", node, username="meter", will="metres/will")
    Device("oversized", t.nodes[2]).publish("fleet/big", bytes(2 * PAYLOAD_BYTES), wait=False)
    sleeper = Device("full-queue", t.nodes[1], persistent=True)
    sleeper.subscribe("fleet/updates")
    sleeper.disconnect()
    for n in range(2 * QUEUE_MESSAGES):
        t.fleet[0].publish("fleet/updates", json.dumps({"update": n}))
    t.typo = Device("typo", node, username="meter")
    t.typo.publish("metres/1", "12")
    causes = {
        "wrong-password": "bad_credentials",
        "forbidden-will": "will_denied",
        "oversized": "packet_too_large",
        "full-queue": "queue_full",
        "typo": "publish_denied",
    }
    for client_id, cause in causes.items():
        browser.go(f"clients/{client_id}")
        browser.one(f"#findings [data-cause={cause}]")
        if client_id == "full-queue":
            browser.shows("#queue", '{"update": 0}')
            t.checks.view("client-full-queue")
    browser.shows("#findings", "no-typos")
    browser.shows("#denials", "metres/1")


def traces_packets(t):
    t.browser.go("clients/typo")
    t.browser.click("Trace packets…")
    t.browser.click("Start trace")
    t.browser.shows("#trace .stream", "Live")
    t.typo.publish("meters/1", "13 kWh")
    t.browser.shows("#trace", "PUBACK")
    t.browser.shows("#trace", "13 kWh")
    t.checks.view("client")


def finds_and_kicks_a_client(t):
    browser = t.browser
    device = Device(ODD_ID, t.nodes[1])
    Device("AAA-offline", t.nodes[0]).disconnect()
    browser.go("clients")
    browser.shows("table", "AAA-offline")
    states = browser.run("return [...document.querySelectorAll('td .badge')].map((one) => one.textContent)")
    assert states == sorted(states, reverse=True), f"online clients come first: {states}"
    browser.click(ODD_ID)
    browser.shows("#status", "Online")
    assert browser.text("h1") == ODD_ID and not browser.all("main img")
    browser.click(f"Kick {ODD_ID}")
    browser.submit("Kick")
    assert device.gone.wait(WITHIN_S)
    browser.shows("#status", "Offline")
    browser.keys("/", "VIN0000001", Keys.ENTER)
    browser.shows("h1", "VIN0000001")


def follows_a_recorded_message(t):
    t.browser.go("history?topic=fleet/alert")
    t.browser.shows("main", "No recorded messages match.")

    t.fleet[2].subscribe("fleet/alert")
    t.fleet[0].publish("fleet/alert", "door open")
    t.fleet[0].publish("fleet/alert", "low battery")
    awaited("both are recorded", lambda: len(t.call("GET", "messages?topic=fleet/alert")["messages"]) == 2)

    # Each search empties the table until its response arrives, so it is sent only once.
    t.browser.click("Search")
    t.browser.shows("tbody tr", "low battery")
    t.browser.click("Trace")
    t.browser.shows("table", t.fleet[2].client_id)
    t.checks.view("message-trace")


def manages_access_and_resources(t):
    browser = t.browser
    browser.go("block-rules")
    browser.click("Create block rule")
    browser.submit("Save", name="stolen", include="VIN666*", expires_in_s="3600")
    browser.click("Edit block rule stolen")
    browser.submit("Save", remark="Reported stolen")
    browser.shows("table", "Reported stolen")
    browser.go("tokens")
    browser.click("Create token")
    browser.click("Create", "dialog")
    t.token = browser.one(".secret").text
    browser.click("Close", "dialog")
    browser.go("sources")
    browser.click("Create source")
    # The source reads from the test's own cluster.
    url = f"mqtt://127.0.0.1:{t.nodes[0].mqtt}"
    browser.submit("Save", name="in", type="mqtt", url=url, filters="plant/#", username="client", password=PASSWORD)
    browser.click("Edit source in")
    browser.submit("Save", topic="copy/${topic}")
    browser.shows("table .badge", "Connected")
    browser.go("sources/in")
    browser.shows("#dead-letters", "No dead letters.")
    browser.go("resources")
    for kind in ("enhancement rule", "auto-subscription rule"):
        browser.click(f"Create {kind}")
        browser.submit("Save", name="example")
    browser.click("Delete enhancement rule example")
    browser.submit("Delete")
    assert t.call("GET", "enhancement-rules")["items"] == []
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", t.folder / "ca.key"]
    pem = subprocess.run(["openssl", "req", "-x509", *key, "-subj", "/CN=Fleet CA"], capture_output=True, check=True)
    browser.go("certificates")
    browser.click("Register CA")
    browser.submit("Register", certificate=pem.stdout.decode())
    browser.click("Edit CA Fleet CA")
    browser.submit("Save", state="INACTIVE")
    browser.shows("table", "Inactive")
    browser.go("backup")
    browser.click("Download backup")
    browser.shows("main [role=status]", "Saved rollcall-")
    browser.shows(".figures", "Started by admin")
    browser.shows(".figures", "Last scheduled backup\nNever")
    t.call("POST", f"backup/{'0' * 32}/confirm")
    browser.shows(".figures", "Stored at")


def manages_device_identities(t):
    t.browser.go("identities")
    t.browser.click("Create identity")
    t.browser.fill("dialog", client_id="valve-1", properties="plant=north")
    t.browser.click("Save", "dialog")
    assert t.browser.one(".secret").text == t.call("GET", "device-keys/valve-1")["primary_key"]
    t.browser.click("Close", "dialog")
    t.browser.click("Edit identity valve-1")
    t.browser.submit("Save", enabled=True)
    t.browser.shows("table", "Disabled")
    t.browser.click("Edit identity valve-1")
    t.browser.submit("Save", keyless=True)
    t.browser.shows("table", "No keys")


def repairs_a_stuck_sink(t) -> None:
    browser = t.browser
    with webhook.serve() as url:
        browser.go("sinks")
        browser.click("Create sink")
        browser.fill("dialog", name="billing", type="http", url=url.replace("http:", "https:"))
        browser.click("Test connection", "dialog")
        browser.one("dialog [role=status] .bad")
        browser.fill("dialog", url=url)
        browser.click("Test connection", "dialog")
        browser.shows("dialog", "Connected to")
        assert not t.call("GET", "sinks")["items"]
        t.checks.view("connection-test")
        browser.submit("Save")

        t.call("PUT", "rules/bills", {"sql": 'SELECT * FROM "bills" WHERE payload.amount > 0', "sinks": ["billing"]})
        for payload in (webhook.FAILING_PAYLOAD, '{"amount":0}', '{"amount":1}'):
            t.fleet[0].publish("bills", payload)
        browser.click("billing")
        browser.shows("#blocking td.wide", "500")
        t.checks.view("blocking-records")
        browser.click("Skip", "#blocking")
        browser.submit("Skip")
        browser.shows(".figures", "Delivered\n1\nDead letters\n1\n")
        browser.shows("#dead-letters", "skipped by an operator")

        misspelt = "SELECT * FROM \"$events/client_disconnected\" WHERE raeson = 'kicked'"
        warning = t.call("PUT", "rules/misspelt", {"sql": misspelt, "sinks": ["billing"]})["warnings"][0]
        browser.go("rules")
        browser.shows("table", warning["message"])
        browser.shows("[data-label=Matched]", "2")
        browser.shows("[data-label=Filtered]", "1")
        t.checks.view("rule-counters")
        browser.go("overview")
        browser.shows("#alarms", "sink billing has 1 dead letters")
        browser.click("Open sink", "#alarms")
        browser.shows("#dead-letters", "skipped by an operator")
        browser.go("rules")
        for path in ("rules/bills", "rules/misspelt", "sinks/billing"):
            t.call("DELETE", f"{path}?confirm=records_discarded")


def creates_republish_and_postgres_sinks(t) -> None:
    browser = t.browser
    browser.go("sinks")
    browser.click("Create sink")
    browser.submit("Save", name="copy", type="republish", topic="copy/${topic}", qos="1", retain="${payload.keep}")
    browser.click("Edit sink copy")
    browser.submit("Save", value="${payload.n}")
    sink = t.call("GET", "sinks/copy")
    assert (sink["qos"], sink["retain"], sink["value"]) == (1, "${payload.keep}", "${payload.n}"), sink

    browser.click("Create sink")
    browser.fill("dialog", name="rows", type="postgres", url="postgres://app@127.0.0.1:1/iot", table="readings")
    # Unticks the box, so that the sink does not connect.
    browser.submit("Save", columns='{"id": "clientid"}', upsert_key="id", enabled=True)
    browser.shows("main", "PostgreSQL")
    sink = t.call("GET", "sinks/rows")
    assert (sink["columns"], sink["upsert_key"], sink["enabled"]) == ({"id": "clientid"}, ["id"], False), sink
    for name in ("copy", "rows"):
        browser.click(f"Delete sink {name}")
        browser.submit("Delete")
    browser.go("rules")


def watches_the_lag_of_a_kafka_sink(t):
    if not kafka.installed():
        assert not os.environ.get("ROLLCALL_SCENARIOS_ALL"), "Kafka is missing, and ROLLCALL_SCENARIOS_ALL is set"
        print("LEFT OUT: tests/console: the Kafka rule needs a JDK and tests/servers/install", file=sys.stderr)
        return
    browser = t.browser
    with kafka.Kafka(t.folder) as server:
        browser.go("rules")
        browser.click("Create rule")
        browser.click("Create sink")
        browser.fill("dialog", name="kafka", type="kafka", bootstrap_servers=server.address, topic="telemetry")
        t.checks.view("sink-form")
        browser.submit("Save")
        sql = 'SELECT payload.temp AS t FROM "sensors/#" WHERE payload.temp > 30'
        browser.fill("#rule", name="hot", sql=sql, sinks=["kafka"])
        browser.click("Run test")
        browser.shows("#test pre", '"t": 35')
        t.checks.view("rule-editor")
        browser.click("Save")
        browser.click("kafka")
        t.fleet[0].publish("sensors/1", '{"temp":35}')
        browser.shows(".figures", "Delivered\n1\n", KAFKA_S)
        server.stop()
        for _ in range(BACKLOG):
            t.fleet[0].publish("sensors/1", '{"temp":36}')
        browser.shows(".figures", f"Pending\n{BACKLOG}\n")
        awaited("the lag rises", lambda: "Lag\n0 s" not in browser.text(".figures"))
        server.start()
        browser.shows(".figures", f"Pending\n0\nLag\n0 s\nDelivered\n{BACKLOG + 1}\n", KAFKA_S)
        t.checks.view("sink")


def shows_every_view(t):
    sizes = t.browser.run("return [...document.querySelectorAll('.sections ul')].map((group) => group.children.length)")
    assert max(sizes) <= MENU_GROUP_ENTRIES_MAX
    assert t.browser.run("const menu = document.querySelector('.side'); return menu.scrollHeight <= menu.clientHeight")
    visited = []
    for route in t.browser.tour():
        visited.append(route)
        assert not t.browser.all("[role=alert]"), f"{route}: {t.browser.text('[role=alert]')}"
        # These were checked earlier, with rows in them.
        if route not in ("test-client", "topic-metrics", "rules"):
            t.checks.view(route.replace("/", "-"))
    assert sorted(visited) == sorted(ROUTES.split())
    t.browser.go("policies")
    assert [link.text for link in t.browser.all("[aria-current]")] == ["Authorization", "Policies"]
    assert {"Account: admin", "Administration", "Block rules", "Create policy", "Explain"} <= set(t.checks.keyboard())


def drains_a_node(t):
    browser, node = t.browser, t.nodes[1]
    clients = lambda name: browser.run(  # noqa: E731
        """return [...document.querySelectorAll('tbody tr')].find((row) => row.cells[0].textContent === arguments[0])
          ?.querySelector('[data-label=Clients]').textContent""",
        name,
    )
    online = lambda name: len(t.call("GET", f"clients?node={name}")["clients"])  # noqa: E731
    before = online("n3")
    browser.go("cluster")
    browser.click("Drain n2")
    browser.shows("dialog", "will be disconnected")
    t.checks.view("drain")
    browser.submit("Drain")
    moving = t.fleet[1::3]
    for device in moving:
        assert device.gone.wait(WITHIN_S), f"{device.client_id} stays on {node.name}"
    t.fleet[1::3] = [Device(device.client_id, t.nodes[2]) for device in moving]
    awaited("the clients have moved", lambda: clients("n2") == "0" and clients("n3") == str(before + len(moving)))
    browser.click("Resume n2")
    browser.submit("Resume")


def rebalances(t) -> None:
    browser = t.browser
    awaited("n2 serves again", lambda: len(t.call("GET", "rebalance")["nodes"]) == 3)
    # The newest connections move first, so the fleet stays connected.
    extra = [Device(f"extra-{number}", t.nodes[2]) for number in range(60)]
    browser.click("Rebalance")
    browser.fill("dialog", rate="1")
    t.checks.view("rebalance")
    browser.submit("Rebalance")
    assert extra[-1].gone.wait(WITHIN_S), "the newest client stays on n3"
    browser.shows("main", "disconnected at up to 1 per second")
    browser.click("Stop rebalance")
    browser.submit("Stop")
    browser.shows("main", "The last rebalance was cancelled")
    for device in extra:
        device.disconnect()


def respects_roles(t):
    browser = t.browser
    browser.go("clients")
    browser.sign_out()
    assert browser.run("return sessionStorage.length") == 0
    browser.fill("main", username="client", password=PASSWORD + Keys.ENTER)
    browser.shows("[role=alert]", "may not use the console")
    browser.click("API token")
    browser.fill("main", token=t.token + Keys.ENTER)
    browser.shows("table", "VIN0000000")
    assert not browser.find_button("Kick VIN0000000", "main")
    browser.sign_out()
    t.sign_in("operator")
    browser.shows("table", "VIN0000000")
    assert browser.find_button("Kick VIN0000000", "main").is_enabled()
    browser.go("users")
    assert not browser.find_button("Create user", "main")


def shows_the_api_page(t):
    with urllib.request.urlopen(f"{t.nodes[0].url}api/v1/openapi.json", timeout=WITHIN_S) as response:
        calls = sum(len(item) for item in json.load(response)["paths"].values())
    t.browser.open(f"{t.nodes[0].url}api/v1/")
    awaited("every call is shown", lambda: len(t.browser.all("details")) == calls)
    t.checks.view("api")
    t.browser.open(t.nodes[0].url)


def explains_broadcast_subscriptions(t):
    """Starts its own cluster, because pattern routes need more members than replicas."""
    folder = t.folder / "routing"
    folder.mkdir()
    with Nodes(t.nodes[0].program, folder, replicas=1) as nodes:
        first, second, _ = nodes.all
        awaited("pattern routes are active", lambda: second.call("GET", "routing")["pattern_routes"])
        devices = [Device(f"car{n}", second) for n in range(40)]
        for n, device in enumerate(devices):
            device.subscribe(f"devices/car{n}/#", *(f"{MARKUP}/serial-{n}-{channel}" for channel in range(25)))
        t.browser.open(first.url)
        t.sign_in("viewer")
        t.browser.go("topics")
        for text in "Make the client id", "No level of the filter", f"{MARKUP}/serial-0-", "patterns\n24\n":
            t.browser.shows("#routing", text)
        assert not t.browser.all("#routing img")
        t.checks.view("routing")
        for device in devices:
            device.disconnect()


ALL = (
    signs_in,
    publishes_and_receives,
    clears_a_retained_message,
    creates_a_user_and_a_policy,
    names_the_cause_for_five_broken_devices,
    traces_packets,
    finds_and_kicks_a_client,
    device_page.shows_and_decommissions_a_device,
    *lists.ALL,
    calls_a_device,
    follows_a_recorded_message,
    manages_access_and_resources,
    manages_device_identities,
    *administration.ALL,
    repairs_a_stuck_sink,
    creates_republish_and_postgres_sinks,
    watches_the_lag_of_a_kafka_sink,
    *shell.ALL,
    *fleets.ALL,
    *sheets.ALL,
    *statements.ALL,
    *actions.ALL,
    *searches.ALL,
    scopes.offers_a_token_only_what_its_scopes_allow,
    shows_every_view,
    drains_a_node,
    rebalances,
    monitoring.shows_resources_and_configuration,
    monitoring.remembers_a_crashed_node,
    respects_roles,
    shows_the_api_page,
    outages.shows_no_node_as_serving_without_a_quorum,
    outages.never_shows_unknown_as_offline,
    explains_broadcast_subscriptions,
)
