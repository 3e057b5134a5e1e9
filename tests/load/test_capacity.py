"""The capacity benchmark counts only successful work."""

import unittest

from capacity import totals


class Totals(unittest.TestCase):
    def test_rejected_and_unanswered_queries_are_failures(self) -> None:
        report = {"duration_s": 2, "answers": 30, "codes": {"200": 20, "503": 10}, "errors": {"timeout": 1}}
        self.assertEqual(totals("status", [report, report]), (20, 22))

    def test_the_slowest_node_determines_the_connect_rate(self) -> None:
        reports = [{"connected": 100, "failed": 0, "ramp_s": 1}, {"connected": 60, "failed": 40, "ramp_s": 4}]
        self.assertEqual(totals("connect", reports), (40, 40))
