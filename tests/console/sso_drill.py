"""Single sign-on in Chromium, with three nodes behind a load balancer. Run `tests/console/run PROGRAM sso`."""

import os
import re
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path

from browser import Browser
from nodes import PASSWORD, REQUEST_S, Node, Nodes
from sso_servers import (
    CLIENT_SECRET,
    Provider,
    approve_device,
    forget_provider_session,
    load_balancer,
    sign_in_at_provider,
)
from waiting import WITHIN_S, awaited

SCREENSHOTS = Path("target/console-screenshots")
RULES = [{"claims": {"groups": "admins"}, "role": "admin"}, {"claims": {"groups": "support"}, "role": "viewer"}]
BUTTON = "Sign in with staff"


@dataclass
class Drill:
    nodes: list[Node]
    folder: Path
    url: str
    provider: Provider
    browser: Browser

    def configure(self, **changes: object) -> None:
        body = {"issuer": self.provider.url, "client_id": "rollcall", "client_secret": CLIENT_SECRET, "rules": RULES}
        # A node responds once it uses the change.
        for node in self.nodes:
            node.call("PUT", "sso-providers/staff", body | changes)

    def start(self, line: str, **variables: str) -> subprocess.Popen[str]:
        options = ["--url", self.url, "--ca-file", str(self.folder / "balancer.pem")]
        environment = {"PATH": os.environ["PATH"], "XDG_CONFIG_HOME": str(self.folder), **variables}
        command = [self.nodes[0].program, *line.split(), *options]
        return subprocess.Popen(command, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def expect(self, line: str, code: int, text: str, **variables: str) -> None:
        process = self.start(line, **variables)
        output = process.communicate(timeout=WITHIN_S)[0]
        assert process.returncode == code and text in output, output

    def expect_as_admin(self, line: str, code: int, text: str) -> None:
        self.expect(line, code, text, ROLLCALL_USER="admin", ROLLCALL_PASSWORD=PASSWORD)

    def open_form(self, fragment: str = "") -> None:
        forget_provider_session(self.browser)
        self.browser.open(f"{self.url}healthz")
        self.browser.run("sessionStorage.clear()")
        self.browser.open(self.url + fragment)

    def attempt(self, user: str, fragment: str = "") -> None:
        self.open_form(fragment)
        self.browser.click(BUTTON)
        sign_in_at_provider(self.browser, user)

    def sign_in(self, user: str, fragment: str = "") -> str:
        """Returns the session's `Authorization` header."""
        self.attempt(user, fragment)
        self.browser.shows(".who", f"{user}@example.com")
        return self.browser.run("return JSON.parse(sessionStorage.getItem('rollcall.credential')).header")

    def statuses(self, header: str) -> set[int]:
        return {status(node, header) for node in self.nodes}


def status(node: Node, header: str) -> int:
    request = urllib.request.Request(f"{node.url}api/v1/nodes", headers={"Authorization": header})
    try:
        with urllib.request.urlopen(request, timeout=REQUEST_S) as response:
            return response.status
    except urllib.error.HTTPError as error:
        # An address with many failures gets 429 in place of 401.
        return 401 if error.code == 429 else error.code


def mistakes_are_named(drill: Drill) -> None:
    drill.configure(issuer=f"{drill.provider.url}/")
    drill.open_form()
    drill.browser.click(BUTTON)
    drill.browser.shows("main", "set issuer to")
    drill.configure(client_secret="wrong")
    drill.expect_as_admin("sso test staff", 1, "client_secret")
    drill.configure()
    drill.expect_as_admin("sso test staff", 0, "device flow")


def signs_in_and_out(drill: Drill) -> None:
    header = drill.sign_in("alice", "#/users")
    drill.browser.shows("h1", "Users")
    assert drill.browser.driver.current_url == f"{drill.url}#/users"
    assert drill.statuses(header) == {200}
    drill.browser.sign_out()
    awaited("every node rejects the session", lambda: drill.statuses(header) == {401})
    drill.expect_as_admin("audit", 0, "alice@example.com")


def explains_a_lost_cookie_of_the_gateway(drill: Drill) -> None:
    drill.open_form()
    drill.browser.shows("main", BUTTON)
    drill.browser.driver.delete_all_cookies()
    drill.browser.click(BUTTON)
    drill.browser.shows("main", "A gateway in front of the node")


def rejects_a_stranger_and_a_foreign_callback(drill: Drill) -> None:
    drill.attempt("carol")
    drill.browser.shows("main", "no rule")
    drill.expect_as_admin("rejections", 0, "carol@example.com")
    drill.browser.open(f"{drill.url}?code=a&state=b")
    drill.browser.shows("main", "not started in this tab")


def the_command_signs_in_and_out(drill: Drill) -> None:
    login = drill.start("login")
    try:
        prompt = login.stdout.readline()
        url = re.search(r"http://\S+", prompt)
        assert url, prompt
        approve_device(drill.browser, url[0], "bob")
        assert login.wait(WITHIN_S) == 0, login.stdout.read()
    finally:
        login.kill()
    assert (drill.folder / "rollcall/sign-ins.toml").stat().st_mode & 0o777 == 0o600
    drill.expect("nodes", 0, "n3")
    drill.expect("tokens create", 1, "403")
    drill.expect("logout", 0, "signed out")
    drill.expect("nodes", 1, "401")


def survives_an_outage_and_a_key_rotation(drill: Drill) -> None:
    # Each node verifies one sign-in, and so caches the old key.
    headers, old_key = [drill.sign_in("alice") for _ in drill.nodes], drill.provider.key_id()
    drill.provider.stop()
    assert drill.statuses(headers[0]) == {200}
    drill.expect_as_admin("sso test staff", 1, "cannot reach")
    drill.open_form()
    drill.browser.click(BUTTON)
    drill.browser.shows("main", "cannot reach")
    drill.browser.picture("sso-outage")
    drill.browser.fill("main", username="admin", password=PASSWORD)
    drill.browser.click("Sign in")
    drill.browser.shows(".who", "admin")
    drill.provider.start()
    assert drill.provider.key_id() != old_key
    headers += [drill.sign_in("alice") for _ in drill.nodes]
    assert all(drill.statuses(header) == {200} for header in headers)


def a_withdrawn_rule_ends_its_sessions(drill: Drill) -> None:
    alice, bob = drill.sign_in("alice"), drill.sign_in("bob")
    drill.configure(rules=RULES[:1])
    drill.browser.shows("main", "no longer valid")
    drill.configure()
    assert (drill.statuses(alice), drill.statuses(bob)) == ({200}, {401})
    drill.nodes[0].call("DELETE", "sso-providers/staff")
    awaited("every node rejects the session", lambda: drill.statuses(alice) == {401})


STEPS = (
    mistakes_are_named,
    signs_in_and_out,
    explains_a_lost_cookie_of_the_gateway,
    rejects_a_stranger_and_a_foreign_callback,
    the_command_signs_in_and_out,
    survives_an_outage_and_a_key_rotation,
    a_withdrawn_rule_ends_its_sessions,
)


def main() -> None:
    SCREENSHOTS.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix="sso-drill-") as folder,
        Nodes(str(Path(sys.argv[1]).resolve()), Path(folder)) as nodes,
        load_balancer([node.admin for node in nodes.all], nodes.folder / "balancer.pem") as url,
        Browser(SCREENSHOTS) as browser,
    ):
        browser.width(1280)
        # The load balancer's certificate is self-signed.
        browser.driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
        provider = Provider(sys.argv[2], url, nodes.folder / "provider.log")
        try:
            provider.start()
            for step in STEPS:
                step(Drill(nodes.all, nodes.folder, url, provider, browser))
                print(f"sso: {step.__name__.replace('_', ' ')}", flush=True)
        except BaseException:
            browser.picture("failed")
            print(browser.errors(), provider.log.read_text(), sep="\n")
            raise
        finally:
            provider.stop()
    print("sso: passed")


if __name__ == "__main__":
    main()
