"""Limits processes to a share of a core with cgroups, and reads their CPU time."""

import os
import re
import tempfile
from contextlib import ExitStack
from pathlib import Path

MOUNT = Path("/sys/fs/cgroup")
# A short period keeps a throttled node's pauses below Raft's timeouts.
PERIOD_US = 20_000
# The kernel's smallest quota is 1 ms.
PERCENT_MIN = 5


class Quota:
    """A cgroup for one process, which must have exited when the stack closes."""

    def __init__(self, stack: ExitStack) -> None:
        own = re.search(r":cpu(?:,cpuacct)?:/(.*)", Path("/proc/self/cgroup").read_text())
        self.is_v1 = own is not None
        # In version 2, only the root can have both processes and children with limits.
        parent = MOUNT / "cpu" / own[1] if own else MOUNT
        try:
            self.folder = Path(tempfile.mkdtemp(prefix="rollcall-capacity-", dir=parent))
            stack.callback(self.folder.rmdir)
            self.limit(None)
        except OSError as error:
            raise RuntimeError(f"limiting CPU time needs root and the cgroup controller cpu: {error}") from error

    def add(self, pid: int) -> None:
        (self.folder / "cgroup.procs").write_text(str(pid))

    def limit(self, percent: int | None) -> None:
        quota_us = percent and PERIOD_US * percent // 100
        if self.is_v1:
            (self.folder / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (self.folder / "cpu.cfs_quota_us").write_text(str(quota_us or -1))
        else:
            (self.folder / "cpu.max").write_text(f"{quota_us or 'max'} {PERIOD_US}")


def used_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
