"""The program, the chart and the changelog agree on the version, and the release command rejects any other."""

import os
import re
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

from rendering import CHART, ROOT

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


class Versions(unittest.TestCase):
    def test_every_crate_and_the_chart_have_the_workspace_version(self) -> None:
        packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        self.assertEqual({package["version"] for package in packages if "source" not in package}, {VERSION})
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual((chart["version"], chart["appVersion"]), (VERSION, VERSION))

    def test_the_changelog_lists_this_version_and_each_release_of_the_upgrade_test(self) -> None:
        earlier = re.findall(r"^(\S+) [0-9a-f]{40}$", (ROOT / "tests/cluster/previous-release").read_text(), re.M)
        self.assertEqual(re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.M), [VERSION, *earlier])
        self.assertNotIn(VERSION, earlier)

    def test_the_packaged_chart_defaults_to_the_published_image(self) -> None:
        for project, image in (("", "ghcr.io/rollcall-mqtt/rollcall"), ("A/Fork", "ghcr.io/a/fork")):
            with tempfile.TemporaryDirectory() as staging:
                command = [ROOT / "crates/tools/xtask/packaging/stage-chart", staging]
                subprocess.run(command, env=os.environ | {"GITHUB_REPOSITORY": project}, check=True, timeout=30)
                values = yaml.safe_load(Path(staging, "rollcall/values.yaml").read_text())
                self.assertEqual(values["image"]["repository"], image)
                self.assertIn(image, Path(staging, "rollcall/README.md").read_text())

    def test_a_release_rejects_a_tag_or_binary_of_another_version(self) -> None:
        for options in (["--tag", "v0.0.1"], ["--binary", "/bin/true"]):
            command = [ROOT / "crates/tools/xtask/packaging/release", *options]
            result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)
            self.assertEqual(result.returncode, 1)
            self.assertIn(VERSION, result.stderr)
