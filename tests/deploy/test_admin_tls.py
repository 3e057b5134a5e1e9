"""With `tls.admin`, everything in the chart that calls the admin port uses TLS."""

import unittest

from helm_python.errors import HelmError
from kubernetes_validate import validate

from rendering import Rendered, variables

VALUES = {
    "tls": {"enabled": True, "admin": True, "certManager": True},
    "certManager": {"issuerRef": {"name": "ca"}},
    "metrics": {"serviceMonitor": {"enabled": True}},
}


class AdminTls(unittest.TestCase):
    def test_the_listener_and_its_probes_use_tls(self) -> None:
        node = Rendered(VALUES).node()
        self.assertEqual(variables(node, {"metadata.name": "n"})["ROLLCALL_LISTENERS__ADMIN_TLS"], "true")
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            self.assertEqual(node[probe]["httpGet"]["scheme"], "HTTPS")

    def test_the_scraper_and_the_leave_job_use_a_name_on_the_certificate(self) -> None:
        rendered = Rendered(VALUES)
        host = rendered.one("ServiceMonitor")["spec"]["endpoints"][0]["tlsConfig"]["serverName"]
        self.assertIn(host, rendered.one("Certificate")["spec"]["dnsNames"])
        self.assertIn({"name": "ROLLCALL_ADMIN_URL", "value": f"https://{host}:8081"}, rendered.leave()["env"])

    def test_hooks_mount_the_ca_without_the_private_key(self) -> None:
        rendered = Rendered(VALUES)
        validate(rendered.job("leave"), "1.33", strict=True)
        for pod in (rendered.job("leave")["spec"]["template"], rendered.one("Pod")):
            (volume,) = pod["spec"]["volumes"]
            self.assertEqual(volume["secret"]["items"], [{"key": "ca.crt", "path": "ca.crt"}])

    def test_it_is_rejected_without_a_certificate(self) -> None:
        with self.assertRaisesRegex(HelmError, "tls.admin needs a certificate"):
            Rendered({"tls": {"admin": True}})
