"""The chart's values for rotating the cluster secret."""

import json
import re
import shutil
import tempfile
import unittest
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import patch

from helm_python.errors import HelmError

from rendering import CHART, RELEASE, Rendered, variables

OLD, NEW = "cluster-secret", "cluster-secret-2"
MAIN, ROTATED = f"{RELEASE}-rollcall", f"{RELEASE}-rollcall-{NEW}"
BOTH = {"clusterSecretKey": NEW, "acceptedClusterSecretKey": OLD}


def upgrade(running: Rendered, secrets: dict[str, str], kept: Sequence[dict] = (), **status: str) -> Rendered:
    """Renders a copy of the chart in which `lookup` finds `kept` and the objects of `running`, with all pods ready."""

    def found(match: re.Match[str]) -> str:
        documents = {
            document["metadata"]["name"]: document | {"status": {"readyReplicas": 3} | status}
            for document in [*kept, *running.documents]
            if document["kind"] == match[1]
        }
        return f"dig {match[2]} (dict) (fromJson {json.dumps(json.dumps(documents))})"

    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, Path(folder) / "chart")
        for name in ("secret.yaml", "rotated-secrets.yaml", "_helpers.tpl"):
            file = chart / "templates" / name
            file.write_text(re.sub(r'lookup "\S+" "(Secret|StatefulSet)" \S+ (\$\w+|\(.*?\))', found, file.read_text()))
        with patch("rendering.CHART", chart):
            return Rendered({"secrets": secrets}, upgrade=True)


def keys_read(pod: dict) -> list[tuple[str, str]]:
    """Returns the Secret's name and key for the cluster secret and for the accepted one, if any."""
    sources = next(v for v in pod["volumes"] if v["name"] == "secrets")["projected"]["sources"]
    files = {
        f"/etc/rollcall/secrets/{item['path']}": (source["secret"]["name"], item["key"])
        for source in sources
        for item in source["secret"]["items"]
    }
    environment = variables(pod["containers"][0], {"metadata.name": ""})
    names = ["ROLLCALL_CLUSTER__SECRET_FILE", "ROLLCALL_CLUSTER__ACCEPTED_SECRETS_FILE"]
    return [files[environment[name]] for name in names if name in environment]


class Rotation(unittest.TestCase):
    def test_two_upgrades_replace_the_secret_and_change_no_existing_key(self) -> None:
        installed = Rendered()
        first = upgrade(installed, BOTH)
        second = upgrade(first, BOTH | {"acceptedClusterSecretKey": ""})
        old, new = (MAIN, OLD), (ROTATED, NEW)
        self.assertEqual([keys_read(step.pod()) for step in (installed, first, second)], [[old], [new, old], [new]])
        before = installed.one("Secret")["data"]
        self.assertEqual(second.one("Secret")["data"], before)
        self.assertNotEqual(first.one("Secret", ROTATED)["data"][NEW], before[OLD])
        preflight = first.job("check-settings")["spec"]["template"]["spec"]
        self.assertLessEqual(set(keys_read(preflight)), {(MAIN, key) for key in before})

    def test_a_rollback_changes_no_secret_and_the_next_attempt_reuses_the_new_one(self) -> None:
        installed = Rendered()
        first = upgrade(installed, BOTH)
        # A rollback reverts the difference between two manifests, and hooks are not part of a manifest.
        self.assertEqual(first.one("Secret", MAIN), installed.one("Secret"))
        rotated = first.one("Secret", ROTATED)
        self.assertEqual(rotated["metadata"]["annotations"], {"helm.sh/hook": "pre-install,pre-upgrade"})
        again = upgrade(installed, BOTH, [rotated])
        self.assertEqual((again.all("Secret"), again.pod()), (installed.all("Secret"), first.pod()))

    def test_a_key_in_the_main_secret_keeps_its_value(self) -> None:
        installed = Rendered()
        installed.one("Secret")["data"][NEW] = "a2VwdA=="
        self.assertEqual([secret["data"][NEW] for secret in upgrade(installed, BOTH).all("Secret")], ["a2VwdA=="] * 2)

    def test_every_key_gets_a_valid_name_of_its_own(self) -> None:
        chart = Rendered({"secrets": {"clusterSecretKey": f"{OLD}_B", "acceptedClusterSecretKey": f"{OLD}_b"}})
        for name, key in keys_read(chart.pod()):
            self.assertRegex(name, "^[-a-z0-9]+[a-z0-9]$")
            self.assertIn(key, chart.one("Secret", name)["data"])

    def test_an_upgrade_without_a_common_key_is_rejected(self) -> None:
        with self.assertRaisesRegex(HelmError, "acceptedClusterSecretKey to rotate"):
            upgrade(Rendered(), {"clusterSecretKey": NEW})

    def test_an_unfinished_first_step_can_be_reverted_but_not_followed_by_the_second(self) -> None:
        first = Rendered({"secrets": BOTH})
        upgrade(first, {}, currentRevision="1", updateRevision="2")
        with self.assertRaisesRegex(HelmError, "until the rollout has finished"):
            upgrade(first, {"clusterSecretKey": NEW}, currentRevision="1", updateRevision="2")

    def test_the_preflight_job_reads_both_keys_of_an_existing_secret(self) -> None:
        job = Rendered({"secrets": BOTH | {"existingSecret": "own"}}).job("check-settings")
        self.assertEqual(keys_read(job["spec"]["template"]["spec"]), [("own", NEW), ("own", OLD)])
