"""The console of a large fleet, on a cluster with default settings.

`ROLLCALL_FLEET_DEVICES` sets the size, skips all other scenarios, and adds a tour of every page.
"""

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from devices import Device
from lists import shows_ids
from nodes import PASSWORD, READY_S, Node, Nodes
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context

IS_SIZED = "ROLLCALL_FLEET_DEVICES" in os.environ
DEVICES = int(os.environ.get("ROLLCALL_FLEET_DEVICES", "120"))
# The first devices go offline, and the very first flap before that.
OFFLINE = DEVICES // 10
ONLINE = DEVICES - OFFLINE
FLAPPING = 3
# More than a device's page shows at first.
QUEUED = 25
LOAD_S_MAX = 5
RESOURCES = {
    "fleets/trucks": {"client_ids": ["truck-*"], "remark": "All delivery trucks"},
    "fleets/depot-north": {"client_ids": ["truck-*1", "truck-*2"]},
    "alert-rules/truck-down": {"fleet": "trucks", "kind": "offline", "for_s": 5},
    "alert-rules/bad-link": {"fleet": "trucks", "kind": "flapping", "disconnects": 4, "window_s": 3600},
    "alert-rules/low-share": {"fleet": "trucks", "kind": "online_share", "below_percent": 95, "for_s": 1},
    "alert-mutes/workshop": {"fleet": "trucks", "client_id": "truck-00005", "expires_in_s": 3600},
}
# The views that have no link in the navigation.
DETAILS = {
    "fleet": "fleets/trucks",
    "fleet-devices": "fleets/trucks?only=devices",
    "flapping": "fleets/trucks?show=flapping",
    "offline-device": "clients/truck-00001",
    "online-device": f"clients/truck-{DEVICES:05}",
    "client-search": "clients?text=77&sort=since&order=desc",
}


def connect_command(nodes: list[Node], first: int, count: int) -> list[str]:
    flags = f"--id-prefix truck- --id-digits 5 --id-start {first} --count {count} --persistent --subscribe-qos 1"
    flags += f" --subscribe trucks/{{id}}/# --username client --password {PASSWORD}"
    # The benchmark does not retry, and a debug build on a busy machine rejects a burst of logins.
    flags += "" if IS_SIZED else " --inflight 4"
    return [nodes[0].program, "bench", "connect", *flags.split(), *(f"--target=127.0.0.1:{n.mqtt}" for n in nodes)]


@contextlib.contextmanager
def trucks(nodes: list[Node]) -> Iterator[None]:
    call = nodes[0].call
    for path, body in RESOURCES.items():
        awaited(f"{path} is saved", lambda path=path, body=body: call("PUT", path, body))
    held = [*connect_command(nodes, OFFLINE + 1, ONLINE), "--hold=3600s"]
    with subprocess.Popen(held, stdout=subprocess.DEVNULL) as process:
        try:
            awaited("the trucks are online", lambda: call("GET", "fleets/trucks/counts")["online"] == ONLINE, READY_S)
            for count in OFFLINE, FLAPPING, FLAPPING, FLAPPING, 1:
                subprocess.run(connect_command(nodes, 1, count), stdout=subprocess.DEVNULL, check=True)
            yield
        finally:
            process.kill()


def shows_exact_totals(t: Context) -> None:
    browser = t.browser
    browser.click("trucks", "#fleets")
    browser.shows(".figures", f"Online\n{ONLINE:,}\nOffline\n{OFFLINE:,}\n")
    browser.shows("#devices .total", f"{OFFLINE:,} devices")
    browser.fill("#devices", offline_for_s="86400")
    browser.shows("#devices", "No device matches")
    browser.go("fleets/trucks?show=flapping")
    shows_ids(t, "truck-00001")
    browser.click("Devices", ".figures")
    browser.shows("#devices .total", f"{DEVICES:,} devices")
    browser.click("Next", "#devices")
    shows_ids(t, "truck-00051", "truck-00052")
    browser.go("clients/K-00012")
    browser.click("Find ids that contain it")
    shows_ids(t, "truck-00012")
    for route, total in (
        ("alerts", f"{OFFLINE + FLAPPING + 1:,} alerts"),
        ("alerts?rule=truck-down&muted=false", f"{OFFLINE - 1:,} alerts"),
        ("clients", f"{DEVICES:,} clients"),
        ("clients?text=11", f"{sum('11' in str(n + 1) for n in range(DEVICES)):,} clients"),
        ("sessions", f"{DEVICES:,} sessions"),
    ):
        browser.go(route)
        awaited(f"{route} has {total}", lambda total=total: browser.text(".total").startswith(total))


def continues_a_cut_queue(t: Context, node: Node) -> None:
    for _ in range(QUEUED):
        node.call("POST", "messages", {"topic": "trucks/truck-00001/route", "payload": "stop", "qos": 1})

    t.browser.go("clients/truck-00001")
    t.browser.shows("#queue", f"The oldest 20 of {QUEUED} messages.")
    t.browser.click("Show more", "#queue")
    awaited("every message has a row", lambda: len(t.browser.all("#queue tbody tr")) == QUEUED)


def tours_every_page(t: Context, node: Node) -> None:
    browser, dispatcher = t.browser, Device("dispatcher", node)
    for number in range(1, 61):
        dispatcher.publish(f"trucks/truck-{number:05}/route", '{"stops":12}', retain=True)
    routes = list(browser.tour())
    browser.go("overview")
    # The pages with charts come last, when they have some history.
    for name, route in ({route: route for route in reversed(routes)} | DETAILS).items():
        started = time.monotonic()
        browser.go(route)
        seconds = time.monotonic() - started
        print(f"console: {seconds:5.1f} s  loads {route}", flush=True)
        assert not browser.all("[role=alert]"), f"{route}: {browser.text('[role=alert]')}"
        assert seconds < LOAD_S_MAX, route
        t.checks.view(f"large-{name}")
    dispatcher.disconnect()


def shows_a_large_fleet(t: Context) -> None:
    folder = t.folder / "large"
    folder.mkdir()
    with Nodes(t.nodes[0].program, folder, limits="") as nodes, trucks(nodes.all):
        t.browser.width(1280)
        t.browser.open(nodes.all[0].url)
        t.sign_in("admin")
        shows_exact_totals(t)
        continues_a_cut_queue(t, nodes.all[0])
        if IS_SIZED:
            tours_every_page(t, nodes.all[0])
