"""What judges the drill can fail. These need no Kubernetes, and run with the checks of the chart."""

import unittest

from fleet import STALE_ONLINE_S, Answer, Connection
from kube import NAMESPACE
from pages import Pages, commands

HELD = [Connection(opened=10, accepted=11, confirmed=20, closed=21)]


def is_wrong(online, at, connections=HELD):
    return Answer("rollcall-0", "device", at, at + 0.1, online).is_wrong(connections)


class Answers(unittest.TestCase):
    def test_false_is_wrong_while_the_device_is_surely_served(self):
        self.assertEqual([is_wrong(False, at) for at in (10.5, 15, 20.5)], [False, True, False])
        self.assertFalse(is_wrong(False, 15, [Connection(opened=10)]))

    def test_true_is_wrong_before_a_connection_and_long_after_it(self):
        self.assertEqual([is_wrong(True, at) for at in (9, 10.5, 25, 22 + STALE_ONLINE_S)], [True, False, False, True])
        self.assertTrue(is_wrong(True, 15, []))


class Commands(unittest.TestCase):
    def test_continued_lines_are_joined_and_comments_left_out(self):
        self.assertEqual(commands("Use helm so:\nhelm test \\\n  x   # why\n"), ["helm test x"])

    def test_the_operating_pages_stay_in_the_namespace_of_their_install(self):
        lines = [line for line in Pages().untyped() if line.startswith("docs/operating") and " nodes " not in line]
        self.assertGreater(len(lines), 15)
        self.assertEqual([line for line in lines if f"--namespace {NAMESPACE}" not in line], [])
