"""What the chart's hooks do when the cluster does not say what they hope for: the scripts as they are rendered, with a
program in place of `rollcall` whose answers are written down here, and a clock that only their waiting moves.

Helm changes the StatefulSet when the leave job ends with 0, so that every doubt has to end with something else. What
the real program answers is tried by `chart_drill.py`.
"""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from rendering import RELEASE, Rendered, variables

NAME = f"{RELEASE}-rollcall"
REFUSED = "rollcall: 401: the user name or password is missing or wrong"
UNREACHED = "rollcall: http://admin:8081/api/v1: io: Connection refused"
# The n-th call of a verb gets the n-th answer, later ones the last.
ROLLCALL = """#!/bin/sh
echo "$*" >>"$FAKE/calls"
number=$(grep -c "^$1" "$FAKE/calls")
until [ -e "$FAKE/$1.$number" ]; do number=$((number - 1)); [ "$number" -gt 0 ] || exit 2; done
cat "$FAKE/$1.$number.error" >&2
cat "$FAKE/$1.$number"
exit "$(cat "$FAKE/$1.$number.code")"
"""
CLOCK = '#!/bin/sh\ncat "$FAKE/clock"\n'
SLEEP = '#!/bin/sh\necho $(($(cat "$FAKE/clock") + $1)) >"$FAKE/clock.new" && mv "$FAKE/clock.new" "$FAKE/clock"\n'


def table(**states):
    """What `rollcall nodes` prints: the state by ordinal, `n0="alive"`."""
    rows = [f"{NAME}-{name[1:]}  {1 + int(name[1:])}  {state}  -  3  yes  mesh:7400" for name, state in states.items()]
    return "\n".join(["name  id  state  zone  partitions  votes  mesh", *rows, ""])


FIVE = {f"n{ordinal}": "alive" for ordinal in range(5)}


class Run:
    """One run of a hook's container; `answers` are the program's by verb: a text, or an exit code and a complaint."""

    def __init__(self, container, **answers):
        with tempfile.TemporaryDirectory() as folder:
            fake = Path(folder)
            (fake / "clock").write_text("1000\n")
            (fake / "calls").write_text("")
            for name, text in (("rollcall", ROLLCALL), ("date", CLOCK), ("sleep", SLEEP)):
                program = fake / "bin" / name
                program.parent.mkdir(exist_ok=True)
                program.write_text(text)
                program.chmod(0o755)
            for verb, given in answers.items():
                for number, answer in enumerate(given, 1):
                    code, complaint = answer if isinstance(answer, tuple) else (0, "")
                    (fake / f"{verb}.{number}").write_text("" if isinstance(answer, tuple) else answer)
                    (fake / f"{verb}.{number}.error").write_text(complaint + "\n" if complaint else "")
                    (fake / f"{verb}.{number}.code").write_text(str(code))
            environment = variables(container, {"metadata.name": "hook"}, secrets={NAME: {"admin-password": "once"}})
            environment |= {"FAKE": folder, "PATH": f"{fake / 'bin'}:{os.environ['PATH']}"}
            ran = subprocess.run(
                container["command"] + container["args"], env=environment, capture_output=True, text=True, timeout=60,
                check=False,
            )  # fmt: skip
            self.code, self.said = ran.returncode, ran.stdout + ran.stderr
            self.waited = int((fake / "clock").read_text()) - 1000
            self.calls = (fake / "calls").read_text().splitlines()
            self.told = [call.split()[1] for call in self.calls if call.startswith("leave")]


def shrink(replicas=3, **answers):
    values = {"replicas": replicas, "leave": {"waitSeconds": 60}}
    return Run(Rendered(values, upgrade=True).leave(), **answers)


class Leaving(unittest.TestCase):
    """Shrinking is a step with a check, and a check that knows nothing lets nobody shrink."""

    def test_members_leave_one_after_the_other_the_highest_first(self):
        lists = [table(**dict(list(FIVE.items())[:members])) for members in (5, 5, 4, 4, 3)]
        run = shrink(nodes=lists, leave=["leaving\n"])
        self.assertEqual((run.code, run.told), (0, [f"{NAME}-4", f"{NAME}-3"]), run.said)
        self.assertIn(f"{NAME}-3 has left", run.said)

    def test_nothing_has_to_go_only_where_members_are_listed(self):
        run = shrink(nodes=[table(n0="alive", n1="alive", n2="down")])
        self.assertEqual((run.code, run.told), (0, []), run.said)
        for answer in ((1, UNREACHED), "", "name  id  state  zone  partitions  votes  mesh\n", (2, "no such verb")):
            run = shrink(nodes=[answer])
            self.assertEqual((run.code, run.told), (1, []), run.said)
            self.assertNotIn("no member to remove", run.said)
            self.assertIn("--no-hooks", run.said)
            self.assertLess(run.waited, 40, "an upgrade names its cause within a minute")

    def test_a_password_that_was_changed_is_told_at_once(self):
        for code in ("401: the user name or password is missing or wrong", "403: the account may not"):
            run = shrink(nodes=[(1, f"rollcall: {code}")])
            self.assertEqual((run.code, run.told, run.waited), (1, [], 0), run.said)
            self.assertIn(f"the secret {NAME}", run.said)

    def test_a_member_has_left_when_a_list_lacks_it_and_not_when_there_is_no_list(self):
        run = shrink(nodes=[table(**FIVE), table(**FIVE), (1, UNREACHED)], leave=["leaving\n"])
        self.assertEqual((run.code, run.told), (1, [f"{NAME}-4"]), run.said)
        self.assertNotIn("has left\n", run.said)
        run = shrink(nodes=[table(**FIVE), table(**FIVE), (1, REFUSED)], leave=["leaving\n"])
        self.assertEqual((run.code, run.told, run.waited), (1, [f"{NAME}-4"], 2), run.said)
        run = shrink(nodes=[table(**FIVE)], leave=[(1, "rollcall: 409: it is the last one")])
        self.assertEqual(run.code, 1, run.said)
        self.assertIn("409", run.said)

    def test_a_hiccup_is_waited_for(self):
        four = table(n0="alive", n1="alive", n2="alive", n3="alive")
        three = table(n0="alive", n1="alive", n2="alive")
        hiccup = (1, UNREACHED)
        run = shrink(nodes=[hiccup, four, hiccup, four, hiccup, three], leave=[hiccup, "leaving\n"])
        self.assertEqual((run.code, run.told), (0, [f"{NAME}-3"]), run.said)
        self.assertNotIn("--no-hooks", run.said)

    def test_a_member_that_stays_and_is_down_keeps_all(self):
        run = shrink(nodes=[table(**FIVE | {"n1": "down"})])
        self.assertEqual((run.code, run.told), (1, []), run.said)
        self.assertIn(f"a remaining member is down: {NAME}-1", run.said)

    def test_an_upgrade_that_will_wait_for_a_drained_member_says_so(self):
        run = shrink(nodes=[table(n0="alive", n1="drained", n2="alive")])
        self.assertEqual((run.code, run.told), (0, []), run.said)
        self.assertIn(f"not ready: {NAME}-1. ", run.said)
        self.assertNotIn("drained", shrink(nodes=[table(n0="alive", n1="alive", n2="alive")]).said)

    def test_a_drained_member_keeps_nobody_where_the_others_hold_all_copies(self):
        four = dict.fromkeys(list(FIVE)[:4], "alive")
        for state in ("draining", "drained"):
            lists = [table(**FIVE | {"n1": state})] * 2 + [table(**four | {"n1": state})]
            run = shrink(4, nodes=lists, leave=["leaving\n"])
            self.assertEqual((run.code, run.told), (0, [f"{NAME}-4"]), run.said)
        run = shrink(3, nodes=[table(**FIVE | {"n1": "drained"})])
        self.assertEqual((run.code, run.told), (1, []), run.said)
        self.assertIn("--undo", run.said)

    def test_the_number_of_replicas_comes_from_the_cluster_and_not_from_the_values(self) -> None:
        job = Rendered({"replicas": 4}, upgrade=True).leave()
        run = Run(job, nodes=[table(**FIVE | {"n1": "drained"})], replicas=['{"nodes":5,"replicas":5}\n'])
        self.assertEqual((run.code, run.told), (1, []), run.said)
        self.assertIn("5 replicas need 5 serving nodes", run.said)


class Release(unittest.TestCase):
    """The preflight stops a rolling upgrade that the new pods would refuse."""

    def check(self, *answers, version="0.7.0"):
        container = Rendered(upgrade=True).job("check-release")["spec"]["template"]["spec"]["containers"][0]
        replies = [(int(answer != "dry run"), answer) for answer in answers]
        given = {"--version": [f"rollcall {version}\n"], "replicas": replies}
        return Run(container, **given)

    def test_an_old_cluster_fails_with_both_ways_forward(self):
        for answer, cause in (
            ("rollcall: 404: no such path", "a release before 0.6.0"),
            ("rollcall: 409: a node runs an older release that does not support this change", "not finished"),
        ):
            run = self.check(UNREACHED, answer)
            self.assertEqual(run.code, 1, run.said)
            for part in (cause, "0.6.0", "keep_way_back", "stop all pods"):
                self.assertIn(part, run.said)

    def test_a_recent_or_stopped_cluster_passes(self):
        for answer, said in (("dry run", "ready"), (UNREACHED, "skipped"), (REFUSED, "skipped")):
            run = self.check(answer)
            self.assertEqual(run.code, 0, run.said)
            self.assertIn(said, run.said)

    def test_the_step_to_the_previous_release_passes(self):
        run = self.check("rollcall: 404: no such path", version="0.6.0")
        self.assertEqual((run.code, run.calls), (0, ["--version"]), run.said)


class Settings(unittest.TestCase):
    def test_a_file_that_only_nodes_can_have_fails_no_upgrade(self):
        for file, code in (("/etc/rollcall/files/tokens/key", 1), ("/injected/key", 0)):
            job = Rendered({"config": {"auth": {"jwt": {"secret_file": file}}}}).job("check-settings")
            run = Run(job["spec"]["template"]["spec"]["containers"][0], config=[(1, f"cannot read {file}")])
            self.assertEqual(run.code, code, run.said)
            self.assertIn(file, run.said)


class Checking(unittest.TestCase):
    """What `helm test` says."""

    def test_a_password_that_was_changed_is_told_and_not_taken_for_nodes_that_do_not_answer(self):
        run = Run(Rendered().one("Pod")["spec"]["containers"][0], nodes=[(1, REFUSED)])
        self.assertEqual((run.code, run.waited, len(run.calls)), (1, 0, 1), run.said)
        self.assertIn(f"the secret {NAME}", run.said)


if __name__ == "__main__":
    unittest.main()
