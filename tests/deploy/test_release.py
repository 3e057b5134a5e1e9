"""The program, the chart and the changelog agree on the version, and the release command rejects any other."""

import re
import subprocess
import tomllib
import unittest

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

    def test_a_release_rejects_a_tag_or_binary_of_another_version(self) -> None:
        for options in (["--tag", "v0.0.1"], ["--binary", "/bin/true"]):
            command = [ROOT / "crates/xtask/packaging/release", *options]
            result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)
            self.assertEqual(result.returncode, 1)
            self.assertIn(VERSION, result.stderr)
