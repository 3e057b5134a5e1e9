"""Measures what one part of a load costs the servers."""

import re
import resource
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

# The calls that move a client's data or sync a file. The others, such as futex, depend on timing.
COUNTED_CALLS = "recvfrom,recvmsg,recvmmsg,sendto,sendmsg,sendmmsg,writev,fsync,fdatasync"


@dataclass
class Cost:
    seconds: float = 0
    cpu_seconds: float = 0
    memory_bytes: int = 0
    system_calls: int = 0
    samples: Counter[str] = field(default_factory=Counter)


def cpu_seconds(pids: list[int]) -> float:
    """Includes the commands that have finished. A process's CPU clock has a finer resolution than /proc."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    scheduler_clocks = (~pid << 3 | 2 for pid in pids)
    return commands.ru_utime + commands.ru_stime + sum(map(time.clock_gettime, scheduler_clocks))


def peak_memory_bytes(pids: list[int]) -> int:
    statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(1024 * int(kibibytes) for kibibytes in re.findall(r"VmHWM:\s*(\d+)", statuses))


@contextmanager
def usage(pids: list[int], cost: Cost) -> Iterator[None]:
    resets_peak = "5"
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text(resets_peak)
    started, cpu_before, memory_before = time.monotonic(), cpu_seconds(pids), peak_memory_bytes(pids)

    yield

    cost.seconds = time.monotonic() - started
    cost.cpu_seconds = cpu_seconds(pids) - cpu_before
    cost.memory_bytes = peak_memory_bytes(pids) - memory_before


@contextmanager
def system_calls(pids: list[int], cost: Cost) -> Iterator[None]:
    with tempfile.NamedTemporaryFile("r") as summary:
        command = ["strace", "-f", "-c", "-U", "calls", "-e", COUNTED_CALLS, "-o", summary.name]
        with subprocess.Popen([*command, *(f"-p{pid}" for pid in pids)], stderr=subprocess.PIPE, text=True) as strace:
            try:
                for _ in pids:
                    if "attached" not in (line := strace.stderr.readline()):
                        raise RuntimeError(f"cannot count system calls: {line}")

                started = time.monotonic()
                yield
            finally:
                strace.send_signal(signal.SIGINT)
                strace.communicate()

        cost.seconds = time.monotonic() - started
        cost.system_calls = sum(map(int, re.findall(r"(\d+) total", summary.read())))
