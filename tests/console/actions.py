"""Scenarios in which an action fails. Each failure must be visible, and the action must work again afterwards."""

from typing import TYPE_CHECKING

from administration import column
from waiting import awaited

if TYPE_CHECKING:
    from console_test import Context

DENY = {"effect": "deny", "actions": ["pub"]}


def does_not_report_a_move_that_changed_nothing(t: Context) -> None:
    browser, names = t.browser, ("order-1", "order-2", "order-3")
    for name in names:
        t.call("PUT", f"policies/{name}", DENY | {"resources": [name]})
    browser.go("policies")
    browser.click("Move order-3 up")
    browser.one("dialog")

    # Now the policy has the position that the dialog shows, but is still after its neighbour.
    t.call("DELETE", "policies/order-1")
    browser.click("Move", "dialog")
    browser.shows("dialog [role=alert]", "nothing was moved")
    assert "Moved policy order-3" not in browser.text(".toasts")

    browser.click("Cancel", "dialog")
    awaited("the list is current", lambda: "order-1" not in column(t, "Name"))
    browser.click("Move order-3 up")
    browser.submit("Move")
    order = [policy["name"] for policy in t.call("GET", "policies")["policies"]]
    assert order.index("order-3") < order.index("order-2")
    for name in names[1:]:
        t.call("DELETE", f"policies/{name}")


def subscribes_again_after_a_failure(t: Context) -> None:
    browser = t.browser
    browser.go("test-client")
    browser.fill("#subscribe", filter="again/#")
    with browser.failing("*/api/v1/subscribe*"):
        browser.click("Subscribe")
        browser.shows("#subscribe", "Failed")

    browser.click("Subscribe")
    browser.shows("#subscribe", "Live")
    t.call("POST", "messages", {"topic": "again/1", "payload": "second attempt"})
    browser.shows("#received", "second attempt")


def shows_an_invalid_field_in_a_closed_section(t: Context) -> None:
    browser = t.browser
    browser.go("sinks")
    browser.click("Create sink")
    browser.click("More settings", "dialog")
    browser.fill("dialog", name="hidden", type="republish", topic="copy", spool_bytes_max="-1")
    browser.click("More settings", "dialog")

    browser.click("Save", "dialog")
    focused = "return document.activeElement.matches('[name=spool_bytes_max]:invalid')"
    awaited("the invalid field has the focus", lambda: browser.run(focused))
    browser.click("Cancel", "dialog")


def says_why_a_rule_is_not_saved(t: Context) -> None:
    browser = t.browser
    browser.go("rules?new=1")
    browser.fill("#rule", name="broken", sql="SELECT FROM")
    browser.click("Save")
    browser.shows("#rule [role=alert]", "not saved")


def reports_a_failure_after_its_dialog_was_closed(t: Context) -> None:
    browser = t.browser
    browser.go("users")
    browser.click("Create user")
    browser.fill("dialog", username="impatient", password="1")

    # One script presses both, so the response cannot arrive in between.
    buttons = [browser.find_button(label, "dialog") for label in ("Save", "Cancel")]
    browser.run("for (const button of arguments) button.click()", *buttons)
    browser.shows(".toasts", "fewer than 8 characters")


ALL = (
    does_not_report_a_move_that_changed_nothing,
    subscribes_again_after_a_failure,
    shows_an_invalid_field_in_a_closed_section,
    says_why_a_rule_is_not_saved,
    reports_a_failure_after_its_dialog_was_closed,
)
