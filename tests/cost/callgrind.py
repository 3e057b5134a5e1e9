"""Runs a server under Callgrind, and reads the counts from its profiles."""

import re
import subprocess
from collections import Counter
from pathlib import Path

from slow_clock import LIBRARY

COMMAND_TIMEOUT_S = 60
# Callgrind counts `rep stosb` and `rep movsb` as one instruction per byte, so glibc must use its vector loops.
GLIBC_TUNABLES = ":".join(f"glibc.cpu.x86_rep_{name}_threshold={1 << 30}" for name in ("stosb", "movsb"))
# These figures are the numbers of calls to the matching functions.
CALLS = {
    "allocations": re.compile(r"(^|::)__rust_(alloc|alloc_zeroed|realloc)$"),
    "task wake-ups": re.compile(r"^tokio::runtime::task::raw::poll\b"),
    "epoll waits": re.compile(r"^epoll_pwait$"),
    "flushes": re.compile(r"^f(data)?sync$"),
}
FIGURES = ["instructions", "system calls", "clock reads", *CALLS]


class Process:
    """A server that starts without instrumentation, which would make its start and its first login very slow."""

    def __init__(self, command: list[str], folder: Path, log: Path, environment: dict[str, str]) -> None:
        self.folder, self.log = folder, log
        options = ["--fair-sched=yes", "--instr-atstart=no", "--collect-systime=yes", "--separate-recs=1"]
        with log.open("w") as output:
            self.child = subprocess.Popen(
                ["valgrind", "--tool=callgrind", f"--vgdb-prefix={folder}/vgdb", *options, *command],
                cwd=folder,
                env=environment | {"GLIBC_TUNABLES": GLIBC_TUNABLES},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
            )

    def check_running(self) -> None:
        if self.child.poll() is not None:
            raise RuntimeError(f"the server exited with {self.child.returncode}; see {self.log}")

    def start_command(self, *words: str) -> subprocess.Popen[bytes]:
        target = [f"--vgdb-prefix={self.folder}/vgdb", f"--pid={self.child.pid}"]
        return subprocess.Popen(["vgdb", *target, *words], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)

    def take_profile(self) -> str:
        """Returns what the last `dump` command wrote, and deletes the file."""
        (dump,) = self.folder.glob(f"callgrind.out.{self.child.pid}.*")
        profile = dump.read_text()
        dump.unlink()
        return profile

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


def control(processes: list[Process], *words: str) -> None:
    """Sends a monitor command to all processes at once."""
    for command in [process.start_command(*words) for process in processes]:
        _, errors = command.communicate(timeout=COMMAND_TIMEOUT_S)
        if command.returncode != 0:
            raise RuntimeError(f"vgdb {' '.join(words)} failed: {errors.decode().strip()}")


def take_profiles(processes: list[Process]) -> list[str]:
    """Returns the profiles since the previous call. Callgrind's `zero` command would not reset the system calls."""
    control(processes, "dump")
    return [process.take_profile() for process in processes]


def read_counts(profile: str) -> Counter[str]:
    counts: Counter[str] = Counter()
    # Only the first mention of a function has its name.
    names = dict(re.findall(r"^c?fn=\((\d+)\) (.+)", profile, re.MULTILINE))
    objects = dict(re.findall(r"^c?ob=\((\d+)\) (.+)", profile, re.MULTILINE))
    function = callee = ""
    is_counted = True
    lines = iter(profile.splitlines())
    for line in lines:
        if found := re.match(r"ob=\((\d+)", line):
            is_counted = not objects[found[1]].endswith(LIBRARY)
        elif found := re.match(r"fn=\((\d+)", line):
            function = names[found[1]]
        elif found := re.match(r"cfn=\((\d+)", line):
            callee = names[found[1]]
        elif found := re.match(r"calls=(\d+)", line):
            counts.update({figure: int(found[1]) for figure, pattern in CALLS.items() if pattern.search(callee)})
            # The next line repeats the callee's cost.
            next(lines)
        elif is_counted and (found := re.match(r"[-+*\d]+ (\d+) ?(\d*)", line)):
            counts["instructions"] += int(found[1])
            # Reading the clock is a system call only under Valgrind, which hides the vDSO.
            counts["clock reads" if "clock_gettime" in function else "system calls"] += int(found[2] or 0)
    return counts
