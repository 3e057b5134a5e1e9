"""The compose file and the Dockerfile, without an engine: both generations of Compose take the file, and it, the image
and the chart say the same. `compose_drill.py` runs them.
"""

import os
import re
import shutil
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

import composing
from rendering import ROOT, Rendered

DOCKERFILE = (ROOT / "Dockerfile").read_text()
BOTH = [program for program in (composing.V1, composing.V2) if shutil.which(program)]


@unittest.skipUnless(len(BOTH) == 2, "docker-compose is not installed, or Compose v2 cannot be had")
class Taken(unittest.TestCase):
    def test_both_generations_of_compose_take_the_file(self):
        for program in BOTH:
            done = composing.config(program, "--quiet")
            self.assertEqual((done.returncode, done.stdout + done.stderr), (0, ""), program)

    def test_a_misspelt_key_would_be_noticed_by_both(self):
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder) / "docker-compose.yml"
            file.write_text(composing.FILE.read_text().replace("stop_grace_period", "stop_grace_periode"))
            for program in BOTH:
                self.assertNotEqual(composing.config(program, "--quiet", file=file).returncode, 0, program)

    def test_both_generations_read_the_same(self):
        old = yaml.safe_load(composing.config(composing.V1, profile="kafka").stdout)["services"]
        new = composing.services("kafka") | composing.services("postgres")
        self.assertEqual(set(old), set(new))
        for name, service in new.items():
            self.assertEqual(old[name].get("environment"), service.get("environment"), name)
            self.assertEqual(old[name]["image"], service["image"], name)

    def test_nodes_publish_on_loopback_only_what_the_image_exposes_and_differ_in_name_alone(self):
        exposed = set(re.search(r"^EXPOSE (.*)$", DOCKERFILE, re.M)[1].split())
        nodes = {name: s for name, s in composing.services().items() if s["image"] == composing.IMAGE}
        self.assertEqual(set(nodes), {"n1", "n2", "n3"})
        settings = []
        for name, service in nodes.items():
            for port in service["ports"]:
                self.assertEqual(port["host_ip"], "127.0.0.1", name)
                self.assertIn(str(port["target"]), exposed, name)
            environment = dict(service["environment"])
            own = (environment.pop("ROLLCALL_NODE__NAME"), environment.pop("ROLLCALL_NODE__ADVERTISE_HOST"))
            self.assertEqual(own, (name, name))
            settings.append(environment)
            listeners = {address.rsplit(":", 1)[1] for key, address in environment.items() if "_LISTENERS__" in key}
            self.assertEqual(listeners, exposed, name)
        self.assertTrue(all(one == settings[0] for one in settings))

    def test_the_overlay_for_quic_adds_a_udp_port_and_a_certificate_to_each_node(self):
        merged = composing.config(composing.V2, overlay=ROOT / "deploy/compose/quic.yml")
        self.assertIn("EXPOSE 14567/udp", DOCKERFILE)
        mounts = {"/var/lib/rollcall", "/run/secrets", "/etc/rollcall/tls"}
        for name in ("n1", "n2", "n3"):
            node = yaml.safe_load(merged.stdout)["services"][name]
            udp = [(port["host_ip"], port["target"]) for port in node["ports"] if port["protocol"] == "udp"]
            self.assertEqual(udp, [("127.0.0.1", 14567)])
            self.assertEqual(node["environment"]["ROLLCALL_LISTENERS__QUIC"], "0.0.0.0:14567")
            self.assertEqual({one["target"] for one in node["volumes"]}, mounts)

    def test_neither_prometheus_nor_grafana_is_published_without_a_login(self):
        services = composing.services()
        self.assertNotIn("ports", services["prometheus"])
        self.assertNotIn("GF_AUTH_ANONYMOUS_ENABLED", services["grafana"]["environment"])

    def test_kafka_is_optional_and_advertises_addresses_that_nodes_and_host_can_reach(self):
        self.assertNotIn("kafka", composing.services())
        kafka = composing.services("kafka")["kafka"]
        self.assertRegex(kafka["image"], r"^apache/kafka:\d+\.\d+\.\d+$")
        bound, advertised = (
            dict(listener.split("://") for listener in kafka["environment"][key].split(","))
            for key in ("KAFKA_LISTENERS", "KAFKA_ADVERTISED_LISTENERS")
        )
        self.assertEqual((bound["NODES"], advertised["NODES"]), (":9092", "kafka:9092"))
        (port,) = kafka["ports"]
        self.assertEqual(port["host_ip"], "127.0.0.1")
        self.assertEqual((bound["HOST"], advertised["HOST"]), (f":{port['target']}", f"127.0.0.1:{port['published']}"))

    def test_postgres_is_optional_and_has_the_login_that_the_manual_gives(self):
        self.assertNotIn("postgres", composing.services())
        postgres = composing.services("postgres")["postgres"]
        self.assertEqual([port["host_ip"] for port in postgres["ports"]], ["127.0.0.1"])
        login = "//{POSTGRES_USER}@postgres/{POSTGRES_DB}?sslmode=disable` with the password `{POSTGRES_PASSWORD}`"
        self.assertIn(login.format(**postgres["environment"]), (ROOT / "docs/operating/deploy.md").read_text())


@unittest.skipUnless(os.geteuid() == 0, "changing the owner of a file needs root")
class Secrets(unittest.TestCase):
    def create(self, folder, **variables):
        script = ROOT / "deploy/compose/create-secrets"
        subprocess.run([script], cwd=folder, env=variables | {"PATH": os.environ["PATH"]}, check=True, timeout=30)
        return {path.name: path.read_text().strip() for path in Path(folder).iterdir()}

    def test_secrets_are_random_and_permanent_unless_they_are_given(self):
        with tempfile.TemporaryDirectory() as folder:
            first = self.create(folder)
            self.assertEqual(set(first), set(re.findall(r"/run/secrets/([\w-]+)", composing.FILE.read_text())))
            self.assertEqual([len(secret) for secret in set(first.values())], [32] * len(first))
            self.assertEqual({path.stat().st_mode & 0o777 for path in Path(folder).iterdir()}, {0o440})

            self.assertEqual(self.create(folder, ROLLCALL_SECRET="a $b"), first | {"cluster-secret": "a $b"})


class Image(unittest.TestCase):
    def test_the_arguments_that_compose_gives_are_those_of_the_dockerfile(self):
        node = yaml.safe_load(composing.FILE.read_text())["services"]["n1"]
        self.assertEqual(set(node["build"]["args"]), set(re.findall(r"^ARG (\w+)=", DOCKERFILE, re.M)))

    def test_user_and_volume_are_those_that_the_chart_counts_on(self):
        pod = Rendered().pod()["securityContext"]
        self.assertIn(f"\nUSER {pod['runAsUser']}:{pod['runAsGroup']}\n", DOCKERFILE)
        volume = re.search(r"^VOLUME (.*)$", DOCKERFILE, re.M)[1]
        self.assertIn(volume, [mount["mountPath"] for mount in Rendered().node()["volumeMounts"]])

    def test_what_the_build_reads_is_sent_to_the_engine(self):
        sent = [line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")]
        members = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
        read = {member.split("/")[0] for member in members} | {"Cargo.toml", "Cargo.lock", "proto"}
        read |= set(re.findall(r"(?<=cp )deploy/\w+", DOCKERFILE))
        read |= {path.name for path in ROOT.glob("LICENSE-*")}
        # What sources include from outside of the crates.
        for path in (ROOT / "crates").glob("*/*/src/**/*.rs"):
            for include in re.findall(r'include_(?:str|bytes)!\(\s*"([^"]+)"', path.read_text()):
                included = (path.parent / include).resolve().relative_to(ROOT)
                self.assertTrue((ROOT / included).exists(), f"{path}: {include}")
                read.add(included.parts[0])
        self.assertLessEqual(read, set(sent))


if __name__ == "__main__":
    unittest.main()
