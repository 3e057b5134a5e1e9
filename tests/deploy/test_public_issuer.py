"""With `tls.publicIssuerRef`, a public ACME issuer is asked only for names that it can sign."""

import json
import unittest

from helm_python.errors import HelmError

from rendering import CHART, ROOT, Rendered, variables

NAMES = ["mqtt.example.com"]
PUBLIC = {"enabled": True, "dnsNames": NAMES, "publicIssuerRef": {"name": "letsencrypt"}}


def secret_of(rendered: Rendered, volume: str) -> str:
    return next(one["secret"]["secretName"] for one in rendered.pod()["volumes"] if one["name"] == volume)


class PublicIssuer(unittest.TestCase):
    def test_the_only_certificate_has_only_the_public_names(self) -> None:
        rendered = Rendered({"tls": PUBLIC})
        certificate = rendered.one("Certificate")["spec"]

        self.assertEqual(certificate["dnsNames"], NAMES)
        self.assertEqual(certificate["issuerRef"]["kind"], "ClusterIssuer")
        self.assertEqual(secret_of(rendered, "tls"), certificate["secretName"])

    def test_the_pages_require_dns_01_while_no_service_can_receive_an_http_01_challenge(self) -> None:
        services = Rendered({"tls": PUBLIC}).all("Service")
        self.assertNotIn(80, [port["port"] for service in services for port in service["spec"]["ports"]])

        for page in (CHART / "values.yaml", CHART / "README.md", ROOT / "docs/operating/kubernetes.md"):
            self.assertTrue("DNS-01" in page.read_text(), page)

    def test_the_settings_check_does_not_need_the_certificate(self) -> None:
        self.assertNotIn("LISTENERS__MQTTS", json.dumps(Rendered({"tls": PUBLIC}).job("check-settings")))

    def test_a_private_issuer_signs_the_internal_names(self) -> None:
        rendered = Rendered(
            {
                "tls": PUBLIC | {"certManager": True, "admin": True},
                "cluster": {"tls": {"enabled": True, "certManager": True}},
                "certManager": {"issuerRef": {"name": "ca"}},
            }
        )
        certificates = {one["spec"]["secretName"]: one["spec"] for one in rendered.all("Certificate")}

        for volume, issuer in (("tls", "ca"), ("mesh-tls", "ca"), ("tls-1", "letsencrypt")):
            self.assertEqual(certificates[secret_of(rendered, volume)]["issuerRef"]["name"], issuer)

        environment = variables(rendered.node(), {"metadata.name": "n"})
        self.assertEqual(json.loads(environment["ROLLCALL_LISTENERS__TLS__1__SERVER_NAMES"]), NAMES)

    def test_values_that_the_issuer_cannot_serve_are_rejected(self) -> None:
        for change, error in (
            ({"dnsNames": []}, "public names in tls.dnsNames"),
            ({"dnsNames": ["mqtt.iot.svc"]}, "internal name"),
            ({"admin": True}, "also set tls.certManager"),
        ):
            with self.assertRaisesRegex(HelmError, error):
                Rendered({"tls": PUBLIC | change})
