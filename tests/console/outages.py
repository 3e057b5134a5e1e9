"""No page may present old data as current after its node fails or loses the quorum.

CI checks a few pages. `tests/console/run PROGRAM outages` causes both outages once for every page.
"""

import signal
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from devices import Device
from nodes import PASSWORD, READY_S, Node
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context

MARKED_S_MAX = 10
FACTS = """main :is(table, .figures, .facts, .state-bar, .chart, .timeline, .total, .badge.good, .empty, #summary),
  .count:not(.plain)"""
# Prompts and constants, which say nothing about the cluster.
NO_DATA = {
    "roll-call": ".empty",
    "single-sign-on": ".facts",
    "test-client": ".empty",
    "trace": ".empty",
}
# Without a quorum, a node still makes current reports. They count as current only if they mention the outage.
UNMARKED = """const [facts, exempt, hasNode] = arguments;
const reportsOutage = (one) => one.matches(`[href='#/alarms'] .count`)
  || /no response from|no quorum/i.test(one.closest('.loaded')?.innerText);
const isMarked = (one) => one.closest('.stale') || one.matches(exempt) || (hasNode && reportsOutage(one));
const unmarked = [...document.querySelectorAll(facts)].filter((one) => !isMarked(one));
const hasBanner = document.querySelector('#outage')?.getBoundingClientRect().top >= 0;
return [...(hasBanner ? [] : ['no banner']), ...unmarked.map((one) => one.outerHTML.slice(0, 120))]"""

RESOURCES = {
    "history/default": {"filters": ["ovens/#"], "connections": True},
    "device-identities/oven-2": {"keyless": True, "properties": [{"name": "site", "value": "oslo"}]},
    "fleets/ovens": {"client_ids": ["oven-*"]},
    "alert-rules/cold": {"fleet": "ovens", "kind": "offline", "for_s": 1, "include_never_connected": True},
    "sinks/copy": {"type": "republish", "topic": "copy/${topic}"},
    "rules/copy": {"sql": 'SELECT * FROM "ovens/#"', "sinks": ["copy"]},
}
DETAILS = ("fleets/ovens", "fleets/ovens/roll-call", "clients/oven-1", "sinks/copy", "sources/plant", "rules/copy")


def expect_marked(t: Context, route: str, fail: Callable[[], None], has_node: bool) -> float:
    """Causes an outage, and returns the seconds until the open page has marked all its data."""
    exempt = NO_DATA.get(route, ".loading")
    unmarked = lambda: t.browser.run(UNMARKED, FACTS, exempt, has_node)  # noqa: E731

    started = time.monotonic()
    fail()
    try:
        awaited(f"{route} marks its data", lambda: not unmarked(), MARKED_S_MAX)
    except AssertionError as late:
        raise AssertionError(f"{late}; not marked: {unmarked()}") from None
    return time.monotonic() - started


def kill(nodes: list[Node]) -> None:
    for node in nodes:
        node.kill()


def send(nodes: list[Node], number: signal.Signals) -> None:
    for node in nodes:
        node.process.send_signal(number)


def recover(t: Context) -> None:
    """Ends the outage. The open page must become current again without a reload."""
    for node in t.nodes:
        if node.running():
            send([node], signal.SIGCONT)
        else:
            node.start()

    for node in t.nodes:
        awaited(f"{node.name} is ready", node.ready, READY_S)
    awaited("the page is current", lambda: not t.browser.all("#outage, .stale, .loading, [role=alert]"), READY_S)


def shows_no_node_as_serving_without_a_quorum(t: Context) -> None:
    """Leaves the cluster without a quorum."""
    browser = t.browser
    browser.go("cluster")
    browser.shows("tbody", "Serving")

    expect_marked(t, "cluster", lambda: kill(t.nodes[1:]), has_node=True)
    states = [cell.text for cell in browser.all("[aria-label=Nodes] [data-label=State]")]
    assert sorted(states) == ["No quorum", "Unknown", "Unknown"], states
    t.checks.view("no-quorum")

    # The node answers this call from its own replica.
    browser.go("users")
    browser.one(".stale table")


def never_shows_unknown_as_offline(t: Context) -> None:
    """Kills the last node."""
    t.browser.go("clients/VIN0000000")
    t.browser.shows("#status", "Unknown")

    t.nodes[0].kill()
    t.browser.shows("#outage", "cannot be reached", MARKED_S_MAX)
    t.browser.shows("#status", "Unknown")


def fill_the_cluster(t: Context) -> str:
    """Returns the id of a recorded message."""
    for path, body in RESOURCES.items():
        t.call("PUT", path, body)
    source = {"type": "mqtt", "url": f"mqtt://127.0.0.1:{t.nodes[0].mqtt}", "username": "client", "password": PASSWORD}
    t.call("PUT", "sources/plant", source | {"filters": ["plant/#"], "topic": "copy/${topic}"})

    oven = Device("oven-1", t.nodes[0], persistent=True)
    oven.subscribe("ovens/#", "$share/bakers/orders")

    def recorded() -> list[dict]:
        oven.publish("ovens/1", "220", retain=True)
        return t.call("GET", "messages?topic=ovens/1")["messages"]

    return awaited("a message is recorded", recorded)[0]["id"]


def marks_every_page(t: Context) -> None:
    browser, (serving, *others) = t.browser, t.nodes
    message = fill_the_cluster(t)
    browser.width(1280)
    browser.open(serving.url)
    t.sign_in("admin")

    for number, route in enumerate([*browser.tour(), *DETAILS, f"history/{message}"]):
        browser.go(route)
        recover(t)
        killed_s = expect_marked(t, route, serving.kill, has_node=False)
        browser.picture(f"outage-{route.replace('/', '-')}")
        recover(t)

        # A frozen node keeps its connections open, so its peers need longer to miss it.
        fail = (lambda: send(others, signal.SIGSTOP)) if number % 2 else (lambda: kill(others))
        no_quorum_s = expect_marked(t, route, fail, has_node=True)
        recover(t)
        print(f"console: {killed_s:4.1f} s after a kill, {no_quorum_s:4.1f} s without a quorum: {route}", flush=True)

    browser.go("overview")
    frozen_s = expect_marked(t, "overview", lambda: send([serving], signal.SIGSTOP), has_node=False)
    recover(t)
    print(f"console: {frozen_s:4.1f} s after its node froze: overview")
