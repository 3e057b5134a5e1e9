"""Slows the servers' clocks about as much as Callgrind slows their code.

Otherwise heartbeats, timeouts and elections would cost more than the load that is counted.
"""

import json
import struct
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

# Without and with instrumentation.
START_SLOWDOWN, COUNT_SLOWDOWN = 8, 50
LIBRARY = "slow_clock.so"
# Every process must see the time of the switch before it is reached, or its clock would step back.
SWITCH_DELAY_NS = 500_000_000


class SlowClock:
    """One clock for all processes that preload `library`."""

    def __init__(self, stack: ExitStack) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rollcall-clock-")))
        self.library, self.switch_file = folder / LIBRARY, folder / "switch"
        self.switch_file.write_bytes(struct.pack("q", 0))
        macros = [
            f"-DSTART_SLOWDOWN={START_SLOWDOWN}",
            f"-DCOUNT_SLOWDOWN={COUNT_SLOWDOWN}",
            f"-DORIGIN={time.monotonic_ns()}",
            f"-DREALTIME_OFFSET={time.time_ns() - time.monotonic_ns()}",
            f"-DSWITCH_FILE={json.dumps(str(self.switch_file))}",
        ]
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", *macros, "-o", self.library, source, "-ldl"], check=True)

    def slow_down(self) -> None:
        """Switches from `START_SLOWDOWN` to `COUNT_SLOWDOWN`."""
        with self.switch_file.open("r+b") as file:
            file.write(struct.pack("q", time.monotonic_ns() + SWITCH_DELAY_NS))
