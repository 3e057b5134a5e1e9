"""Scenarios for the pages that show the nodes, their configuration, and the past."""

from typing import TYPE_CHECKING

from devices import Device
from nodes import PASSWORD, READY_S
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context


def shows_resources_and_configuration(t: Context) -> None:
    browser = t.browser
    browser.go("cluster")
    browser.shows("#resources [data-label=Version]", t.call("GET", "cluster")["version"])
    awaited("each node has three meters", lambda: len(browser.all("#resources progress")) == 9)
    browser.shows("#fault-tolerance", "1 node may fail")
    device = Device("listener-probe", t.nodes[0])
    browser.go("listeners")
    browser.shows("tbody", f"127.0.0.1:{t.nodes[2].mqtt}")
    assert browser.text("[data-label=Connections]") not in ("", "0")
    device.disconnect()
    browser.go("authenticators")
    browser.shows("tbody", "Ready")
    browser.click("Settings")
    browser.shows("tbody", '"***"')
    assert PASSWORD not in browser.text("main")
    browser.fill("main", search="node.name", node="n3")
    browser.shows("tbody", '"n3"')


def remembers_a_crashed_node(t: Context) -> None:
    browser, node = t.browser, t.nodes[2]
    awaited("n3 has a history", lambda: t.call("GET", "stats?node=n3")["history"])
    node.kill()
    browser.go("overview?node=n3")
    browser.click("7 days")
    awaited("the chart has the past of n3", lambda: browser.text(".legend b").isdigit())
    browser.shows("#critical:has(~ #traffic)", "node n3 has no lease")
    assert "cluster" in browser.links("#critical")
    browser.picture("overview-week")
    browser.click("History", "#alarms")
    # The warning about the full queue is older.
    browser.shows("#active .badge", "Critical")
    browser.fill("main", search="node n3 has no lease")
    # Until the search applies, the first row can be another active alarm.
    browser.shows("#history [data-label=Message]", "node n3 has no lease")
    browser.shows("[data-label=State]", "Active")
    browser.go("cluster")
    browser.shows("#fault-tolerance", "Start, repair or replace n3.")
    browser.picture("nodes-degraded")
    browser.go("alarms?search=node+n3+has+no+lease")
    node.start()
    awaited("n3 is ready", node.ready, READY_S)
    browser.shows("[data-label=State]", "Cleared")
