"""Links in notifications have an address that a browser can open, not the name of a pod or a container."""

import unittest

import yaml

import composing
from rendering import Rendered, variables

DEFAULT = "ROLLCALL_DEFAULT_CONSOLE_URL"
SETTING = "ROLLCALL_NODE__CONSOLE_URL"


def environment(values: dict[str, object]) -> dict[str, str]:
    return variables(Rendered(values).node(), {"metadata.name": "rc-rollcall-0"})


class Links(unittest.TestCase):
    def test_the_chart_defaults_to_the_forwarded_admin_port(self) -> None:
        # The DNS names point to the MQTT Service, which has no console.
        tls = {"enabled": True, "admin": True, "secretName": "tls", "dnsNames": ["mqtt.example.com"]}

        for values, url in (({}, "http://127.0.0.1:8081"), ({"tls": tls}, "https://127.0.0.1:8081")):
            self.assertEqual(environment(values)[DEFAULT], url)

    def test_the_chart_sets_the_key_only_on_request_because_older_images_reject_it(self) -> None:
        url = "https://console.example.com"

        self.assertNotIn(SETTING, environment({}))
        self.assertEqual(environment({"config": {"node": {"console_url": url}}})[SETTING], url)

    def test_compose_links_to_a_published_admin_port(self) -> None:
        services = yaml.safe_load(composing.FILE.read_text())["services"]

        for node in ("n1", "n2", "n3"):
            address = services[node]["environment"][SETTING].removeprefix("http://")
            self.assertIn(f"{address}:8081", services["n1"]["ports"])
