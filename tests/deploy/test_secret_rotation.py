"""The chart's values for rotating the cluster secret."""

import json
import re
import shutil
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from helm_python.errors import HelmError

from rendering import CHART, Rendered, variables

OLD, NEW = "cluster-secret", "cluster-secret-2"
BOTH = {"clusterSecretKey": NEW, "acceptedClusterSecretKey": OLD}


def upgrade(running: Rendered, secrets: dict[str, str], **status: str) -> Rendered:
    """Renders a copy of the chart in which `lookup` finds the objects of `running`, with all pods ready."""

    def found(match: re.Match[str]) -> str:
        document = running.one(match[1]) | {"status": {"readyReplicas": 3} | status}
        return f":= fromJson {json.dumps(json.dumps(document))}"

    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, Path(folder) / "chart")
        for name in ("secret.yaml", "_helpers.tpl"):
            file = chart / "templates" / name
            file.write_text(re.sub(r':= lookup "\S+" "(Secret|StatefulSet)".*?(?= -?}})', found, file.read_text()))
        with patch("rendering.CHART", chart):
            return Rendered({"secrets": secrets}, upgrade=True)


def keys_read(pod: dict) -> list[str]:
    """Returns the Secret's keys for the cluster secret and for the accepted one, if any."""
    items = next(v for v in pod["volumes"] if v["name"] == "secrets")["projected"]["sources"][0]["secret"]["items"]
    files = {f"/etc/rollcall/secrets/{item['path']}": item["key"] for item in items}
    environment = variables(pod["containers"][0], {"metadata.name": ""})
    names = ["ROLLCALL_CLUSTER__SECRET_FILE", "ROLLCALL_CLUSTER__ACCEPTED_SECRETS_FILE"]
    return [files[environment[name]] for name in names if name in environment]


class Rotation(unittest.TestCase):
    def test_two_upgrades_replace_the_secret_and_change_no_existing_key(self) -> None:
        installed = Rendered()
        first = upgrade(installed, BOTH)
        second = upgrade(first, BOTH | {"acceptedClusterSecretKey": ""})
        self.assertEqual([keys_read(step.pod()) for step in (installed, first, second)], [[OLD], [NEW, OLD], [NEW]])
        before, during, after = (step.one("Secret")["data"] for step in (installed, first, second))
        self.assertEqual(after, before | {NEW: during[NEW]})
        self.assertNotEqual(after[NEW], after[OLD])
        preflight = first.job("check-settings")["spec"]["template"]["spec"]
        self.assertLessEqual(set(keys_read(preflight)), set(before))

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
        self.assertEqual(keys_read(job["spec"]["template"]["spec"]), [NEW, OLD])
