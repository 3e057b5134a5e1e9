"""The HAProxy configurations of the manual. `proxy_drill.py` runs one of them."""

import re
import unittest

from proxy_drill import SLEEP_S
from rendering import ROOT

# A device that has woken acknowledges nothing until the next retransmission.
TCP_RTO_MAX_S = 120


class Proxy(unittest.TestCase):
    def test_every_listener_has_a_user_timeout_that_outlasts_a_sleep(self) -> None:
        pages = "\n".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
        listeners = re.findall(r"(?m)^ +bind \S*:\d+.*", pages)
        self.assertTrue(listeners)

        for listener in listeners:
            minutes = re.search(r" tcp-ut (\d+)m\b", listener)
            self.assertTrue(minutes, listener)
            self.assertGreater(int(minutes[1]) * 60, SLEEP_S + TCP_RTO_MAX_S, listener)
