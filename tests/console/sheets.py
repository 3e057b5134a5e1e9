"""The import of a sheet of devices, and other changes that must not surprise."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from console_test import Context

HEADER = "Client ID;Password;Site;Remarks;SIM PIN\r\n"
ROWS = "".join(f"scale-{n};secret-{n};<img src=x>;in the cellar;1234\r\n" for n in range(3))


def choose(t: Context, text: str) -> None:
    path = t.folder / "scales.csv"
    path.write_text(text, encoding="utf-16")
    field = t.browser.one("[name=sheet]")
    # A click empties the field, so that the same file can be chosen again.
    t.browser.run("arguments[0].value = ''", field)
    field.send_keys(str(path))


def imports_a_sheet(t: Context) -> None:
    browser = t.browser
    browser.go("devices/import")
    browser.fill("main", fleet="scales")

    choose(t, f"{HEADER}{ROWS}\r\nscale-1;other\r\nadmin;guessed\r\n")
    browser.shows("[aria-label=Mistakes]", "is also in row 3")
    browser.shows("[aria-label=Mistakes]", "has the role admin")
    assert not browser.all("main [type=submit]")
    t.checks.view("import-mistakes")

    choose(t, HEADER + ROWS.replace("secret-2;<img src=x>", "secret-2;#N/A"))
    browser.shows("main", "3 devices to create")
    browser.one("[aria-label='What the column Remarks becomes'] [value=skipped]").click()
    browser.one("main [type=submit]")
    assert not browser.all("main img")
    assert "secret-1" not in browser.text("main")
    t.checks.view("import-preview")

    browser.click("Import 3 devices")
    browser.shows("main", "The import is complete")
    browser.shows("main", "looks like a formula")
    t.checks.view("import-result")
    labels = t.call("GET", "device-identities/scale-1")["properties"]
    assert labels == [{"name": "site", "value": "<img src=x>"}, {"name": "fleet", "value": "scales"}], labels

    browser.click("Open the roll call of scales")
    browser.shows("main", "scale-2")

    t.call("DELETE", "fleets/scales")
    for n in range(3):
        t.call("DELETE", f"device-identities/scale-{n}")
        t.call("DELETE", f"users/scale-{n}")


def chooses_columns_and_accepts_harm(t: Context) -> None:
    browser = t.browser
    t.call("PUT", "users/lifts", {"password": "the stored one", "role": "client"})
    browser.go("devices/import")

    choose(t, "Serial number;Account;Secret\r\nlift-1;lifts;an outdated one\r\n")
    browser.shows("[aria-label=Mistakes]", "choose the column of the client ids")
    for column, meaning in ("Serial number", "client_id"), ("Account", "username"), ("Secret", "password"):
        browser.one(f"[aria-label='What the column {column} becomes'] [value={meaning}]").click()

    browser.shows("main", "replaces the password of 1 user")
    browser.one("[name=accept]").click()
    browser.click("Import 1 device")
    browser.shows("main", "The import is complete")
    assert t.call("GET", "device-identities/lift-1")["username"] == "lifts"

    t.call("DELETE", "device-identities/lift-1")
    t.call("DELETE", "users/lifts")


def asks_before_a_device_leaves_its_fleet(t: Context) -> None:
    browser = t.browser
    t.call("PUT", "device-identities/crane-1", {"keyless": True, "properties": [{"name": "yard", "value": "east"}]})
    t.call("PUT", "fleets/cranes", {"properties": {"yard": "east"}})
    browser.go("identities?prefix=crane")

    browser.click("Edit identity crane-1")
    browser.fill("dialog", properties="yard=west")
    browser.click("Save", "dialog")
    browser.shows("dialog", 'from the fleet "cranes"')
    assert t.call("GET", "device-identities/crane-1")["properties"][0]["value"] == "east"

    browser.submit("Save anyway")
    browser.shows("table", "yard=west")

    t.call("DELETE", "fleets/cranes")
    t.call("DELETE", "device-identities/crane-1")


def keeps_a_concurrent_change_of_a_user(t: Context) -> None:
    browser = t.browser
    t.call("PUT", "users/clerk", {"password": "a long enough password", "role": "operator"})
    browser.go("users?search=clerk")
    browser.click("Edit user clerk")
    browser.one("dialog [name=role]")

    t.call("PUT", "users/clerk", {"role": "client"})
    browser.fill("dialog", role="viewer")
    browser.click("Save", "dialog")
    browser.shows("dialog [role=alert]", "changed after you opened it")
    browser.click("Cancel", "dialog")

    assert t.call("GET", "users/clerk")["role"] == "client"
    t.call("DELETE", "users/clerk")


ALL = (
    imports_a_sheet,
    chooses_columns_and_accepts_harm,
    asks_before_a_device_leaves_its_fleet,
    keeps_a_concurrent_change_of_a_user,
)
