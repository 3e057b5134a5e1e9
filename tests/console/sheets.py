"""The import of a sheet of devices."""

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


ALL = (imports_a_sheet,)
