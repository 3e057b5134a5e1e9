"""The program, the chart and the changelog agree on the version, and the release command rejects any other.
A release is published only with the files of all platforms, and its program is built with a profile if possible."""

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


class Optimizing(unittest.TestCase):
    PROFILE = b"\xfflprofi\x81"

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="with space ")))
        (self.folder / "merged").write_bytes(self.PROFILE)
        self.fake("rustc", 'if [ "$1" = -vV ]; then echo "LLVM version: 22.1.2"; else echo host; fi')
        self.fake("cargo", 'echo "cargo $* [$CARGO_ENCODED_RUSTFLAGS]" >&2')
        self.fake("python3", "echo trained")
        self.fake("llvm-profdata", '[ "$2" = --version ] && echo "  LLVM version 22.1.0" || cp "${0%/*}/merged" "$4"')

    def fake(self, tool: str, script: str) -> None:
        (self.folder / tool).write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / tool).chmod(0o755)

    def optimize(self, **variables: str) -> tuple[subprocess.CompletedProcess[str], list[tuple[str, str]]]:
        """Also returns Cargo's arguments and rustc's flags for each build."""
        variables |= {"PATH": f"{self.folder}:{os.environ['PATH']}", "CARGO_TARGET_DIR": str(self.folder)}
        command = [ROOT / "crates/tools/xtask/packaging/optimize"]
        result = subprocess.run(command, env=variables, capture_output=True, text=True, check=False, timeout=30)
        return result, re.findall(r"^cargo (.*) \[(.*)\]$", result.stderr, re.M)

    def test_the_two_builds_differ_only_in_rustc_flags_and_keep_the_callers(self) -> None:
        result, (first, second) = self.optimize(RUSTFLAGS="-C a")
        self.assertEqual(result.stdout, f"{self.folder}/host/dist/rollcall\n")
        self.assertEqual(first[0], second[0])
        self.assertIn("-C\x1fa\x1f-Cprofile-generate\x1f", first[1])
        self.assertEqual(Path(second[1].removeprefix("-C\x1fa\x1f-Cprofile-use=")).read_bytes(), self.PROFILE)

    def test_a_missing_or_mismatched_tool_gives_a_notice_and_a_build_without_a_profile(self) -> None:
        self.fake("old", "echo Debian LLVM version 14.0.6")
        for tool, reason in (("missing", "cannot run missing"), ("old", "LLVM 14, but rustc uses 22")):
            result, [(_, flags)] = self.optimize(LLVM_PROFDATA=tool)
            self.assertEqual((result.returncode, result.stdout, flags), (0, f"{self.folder}/dist/rollcall\n", ""))
            self.assertIn(reason, result.stderr)

    def test_a_given_profile_needs_one_build_and_no_tool(self) -> None:
        _, [(_, flags)] = self.optimize(ROLLCALL_PGO_PROFILE=f"{self.folder}/merged", LLVM_PROFDATA="missing")
        self.assertIn("-Cprofile-use=", flags)

    def test_an_invalid_profile_is_rejected_before_compiling(self) -> None:
        for name in ("missing", "cargo"):
            result, builds = self.optimize(ROLLCALL_PGO_PROFILE=f"{self.folder}/{name}")
            self.assertEqual((result.returncode, builds), (1, []))

    def test_a_failed_training_fails_the_build(self) -> None:
        self.fake("python3", "exit 1")
        result, builds = self.optimize()
        self.assertEqual((result.returncode, result.stdout, len(builds)), (1, "", 1))


class Publishing(unittest.TestCase):
    PLATFORMS = ("linux-amd64", "linux-arm64", "darwin-arm64")

    def publish(self, tag: str, platforms: tuple[str, ...]) -> subprocess.CompletedProcess[str]:
        """Runs the script with a docker and a gh that print their arguments and the uploaded checksums."""
        with tempfile.TemporaryDirectory() as folder:
            fake = '#!/bin/sh\necho "$@"\nfor one; do case $one in */SHA256SUMS) cat "$one" ;; esac; done\n'
            for tool in ("docker", "gh"):
                Path(folder, tool).write_text(fake)
                Path(folder, tool).chmod(0o755)
            for platform in platforms:
                files = Path(folder, platform)
                files.mkdir()
                (files / f"rollcall-{platform}.tar.gz").write_text(platform)
                subprocess.run("sha256sum *.gz >SHA256SUMS", shell=True, cwd=files, check=True)
            variables = {"GH_TOKEN": "t", "GITHUB_ACTOR": "a", "GITHUB_REPOSITORY": "a/b", "GITHUB_REF_NAME": tag}
            variables["PATH"] = f"{folder}:{os.environ['PATH']}"
            command = [ROOT / "crates/tools/xtask/packaging/publish", folder]
            return subprocess.run(command, env=variables, capture_output=True, text=True, check=False, timeout=30)

    def test_a_release_has_both_images_and_the_checksums_of_all_platforms(self) -> None:
        output = self.publish("v1.0.0", self.PLATFORMS).stdout
        self.assertIn("--tag ghcr.io/a/b:latest ghcr.io/a/b:1.0.0-amd64 ghcr.io/a/b:1.0.0-arm64", output)
        self.assertCountEqual(re.findall(r"^\w{64}  rollcall-(.*)\.tar\.gz$", output, re.M), self.PLATFORMS)

    def test_a_prerelease_is_not_the_latest(self) -> None:
        output = self.publish("v1.0.0-rc.1", self.PLATFORMS).stdout
        self.assertIn("--prerelease", output)
        self.assertNotIn(":latest", output)

    def test_nothing_is_published_if_a_platform_is_missing(self) -> None:
        result = self.publish("v1.0.0", self.PLATFORMS[1:])
        self.assertEqual((result.returncode, result.stdout), (1, ""))
