"""Searching, sorting and bulk actions in the lists of clients, sessions and subscriptions."""

from selenium.webdriver.common.keys import Keys

from devices import Device
from waiting import WITHIN_S, awaited

# More than one page.
PUMPS = 52
ODD_FILTER = "pumps/<b>a&b %2F?/+/#"


def shows_ids(t, *expected: str) -> None:
    """Waits until the table starts with these clients."""
    script = "return [...document.querySelectorAll('[data-label=\"Client id\"]')].map((cell) => cell.textContent)"
    awaited(f"the table starts with {expected}", lambda: tuple(t.browser.run(script)[: len(expected)]) == expected)


def searches_and_sorts_clients(t) -> None:
    browser = t.browser
    t.pumps = [Device(f"x-Pump-{n:02}", t.nodes[n % 3], persistent=n < 3) for n in range(PUMPS)]
    browser.go("clients")
    browser.click("Sort by Client id")
    browser.one("[aria-sort=ascending] [aria-label='Sort by Client id']:focus").click()
    browser.fill("main", text="-pump-", address="127.0.0.0/8", changed="within-60")
    browser.shows(".total", f"{PUMPS} clients")
    awaited("all filters apply", lambda: "changed=" in browser.driver.current_url)
    shows_ids(t, "x-Pump-51", "x-Pump-50")
    browser.shows("[data-label=Address]", "127.0.0.1:")
    browser.click("Next")
    shows_ids(t, "x-Pump-01", "x-Pump-00")
    for criterion in ("address=192.0.2.0/24", "changed=before-1440", "changed=between&to=2020-01-01T00:00"):
        browser.go(f"clients?{criterion}")
        browser.shows("main", "No client that has connected matches.")


def pages_lists_on_a_phone(t) -> None:
    """The node pages the clients, and the browser pages the settings."""
    browser = t.browser
    browser.width(390)
    for route in "clients?text=-pump-", "settings?show=all":
        browser.go(route)
        first = browser.text("tbody :is(a, code)")
        browser.click("Next")
        awaited("the page turns", lambda first=first: browser.text("tbody :is(a, code)") not in ("", first))
        assert len(browser.all("tbody tr")) == 10
        assert browser.run("return document.querySelector('table').getBoundingClientRect().top") >= 0
    browser.fill("main", search="auth" + Keys.ENTER)
    browser.shows(".pager", "Page 1 of")
    browser.click("Menu", "header")
    browser.picture("menu")
    browser.click("Clients", ".side")
    browser.click("Sessions", ".tabs")
    browser.shows("h1", "Sessions")
    browser.width(1280)


def finds_the_longest_queue_and_the_subscribers_of_a_topic(t) -> None:
    browser = t.browser
    for pump in t.pumps[1], t.pumps[2], t.pumps[4]:
        pump.subscribe(ODD_FILTER, f"pumps/{pump.client_id}")
    t.pumps[1].disconnect()
    for _ in range(3):
        t.pumps[5].publish("pumps/x-Pump-01", "start")
    browser.go("sessions?text=-pump-")
    browser.shows(".total", "3 sessions")
    browser.click("Sort by Queued")
    shows_ids(t, "x-Pump-01")
    browser.shows("[data-label=Queued]", "3")
    browser.go("topics?prefix=pumps/")
    browser.click(ODD_FILTER)
    browser.shows(".total", "3 subscriptions")
    shows_ids(t, "x-Pump-01", "x-Pump-02", "x-Pump-04")
    assert not browser.all("table b")
    browser.go("clients/x-Pump-05")
    browser.shows("#connection", "From the client\n3 messages")


def lists_slow_subscribers(t) -> None:
    for pump in t.pumps[2], t.pumps[4]:
        pump.stop_acknowledging()
        t.pumps[5].publish(f"pumps/{pump.client_id}", "start")
    slow = lambda: {(one["client_id"], one["in_flight"]) for one in t.call("GET", "slow-subscribers")["subscribers"]}  # noqa: E731
    awaited("both pumps are slow", lambda: slow() >= {("x-Pump-02", 1), ("x-Pump-04", 1)})
    t.browser.go("slow-subscribers")
    t.browser.shows("table", "x-Pump-04")
    assert "x-Pump-05" not in t.browser.text("table")


def kicks_all_matches_and_deletes_selected_sessions(t) -> None:
    browser = t.browser
    browser.go("clients?text=-pump-")
    browser.click(f"Select all {PUMPS}")
    browser.one("[aria-label='Select x-Pump-00']:checked").click()
    browser.click(f"Kick {PUMPS - 1} clients")
    browser.submit("Kick")
    assert all(pump.gone.wait(WITHIN_S) for pump in t.pumps[1:]) and not t.pumps[0].gone.is_set()
    browser.go("sessions?text=-pump-")
    browser.click("Select page")
    browser.click("Delete 3 sessions")
    browser.submit("Delete")
    browser.shows("main", "No persistent sessions match.")
    assert t.pumps[0].gone.wait(WITHIN_S)


ALL = (
    searches_and_sorts_clients,
    pages_lists_on_a_phone,
    finds_the_longest_queue_and_the_subscribers_of_a_topic,
    lists_slow_subscribers,
    kicks_all_matches_and_deletes_selected_sessions,
)
