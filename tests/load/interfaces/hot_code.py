"""Finds the functions that the loads spend their time in, and writes them as patterns for the linker."""

import re
import signal
import subprocess
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .meter import Cost

PATTERNS = Path(__file__).parents[3] / "crates/node/server/hot-functions.txt"
SAMPLES_PER_SECOND = 20_000
# A function with a smaller share of a load's samples is left out.
SHARE_MIN = 1 / 5000
# The compiler merges identical functions, and any of their names can be that of the section.
ALIASES_MAX = 4

# Only the identifiers of a Rust symbol survive unrelated edits. Its other numbers, such as hashes, end with `_`.
NUMBER_OR_LENGTH = re.compile(r"(?:Cs|B|K)\w*?_|[sLG]\w{0,2}?_|0|(\d+)_?")
STABLE_START = re.compile(r"_R(?:N[A-Za-z]|[IMXY])+")


@contextmanager
def functions(pids: list[int], cost: Cost) -> Iterator[None]:
    with tempfile.TemporaryDirectory() as folder:
        data = f"{folder}/perf.data"
        command = ["perf", "record", "-q", "-o", data, f"-F{SAMPLES_PER_SECOND}", f"-p{','.join(map(str, pids))}"]
        with subprocess.Popen(command) as perf:
            try:
                yield
            finally:
                perf.send_signal(signal.SIGINT)

        samples = subprocess.check_output(["perf", "script", "-i", data, "--no-demangle", "-Fip,sym"], text=True)
        cost.samples = Counter(line.split()[-1] for line in samples.splitlines())


def identifiers(symbol: str) -> Iterator[str]:
    position = 0
    while found := NUMBER_OR_LENGTH.search(symbol, position):
        position = found.end() + int(found[1] or 0)
        if position > found.end():
            yield symbol[found.end() : position]


def pattern(symbol: str) -> str:
    symbol = symbol.partition(".")[0]
    if not (start := STABLE_START.match(symbol)):
        return symbol

    # The linker rejects most sections quickly by the literal start.
    return "*".join([start[0], *dict.fromkeys(identifiers(symbol)), ""])


def aliases_in(program: Path) -> dict[str, list[str]]:
    at_address = defaultdict(list)
    for line in subprocess.check_output(["nm", "--defined-only", program], text=True).splitlines():
        address, _, name = line.split(maxsplit=2)
        at_address[address].append(name)

    return {name: names for names in at_address.values() if len(names) <= ALIASES_MAX for name in names}


def record(program: Path, profiles: dict[str, Counter[str]]) -> None:
    """A function is listed under the first load that needs it, so the functions of each load lie together."""
    aliases = aliases_in(program)

    lines = {"# Written by `cargo xtask speed --record-hot-code`.": None}
    for name, samples in profiles.items():
        hot = [symbol for symbol, count in samples.items() if count >= SHARE_MIN * samples.total()]
        patterns = sorted(pattern(alias) for symbol in hot for alias in aliases.get(symbol, []))
        lines |= dict.fromkeys([f"# {name}", *patterns])

    PATTERNS.write_text("\n".join(lines) + "\n")
