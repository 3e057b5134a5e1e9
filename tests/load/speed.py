"""Times every interface with a small and a ten times larger input, beside the fastest peer or a floor.

Peers are FlashMQ and Mosquitto, if they are in PATH. Each measurement gets new servers. The run fails if the large
input takes more than 15 times the time or memory of the small one.
"""

import argparse
import asyncio
import itertools
import json
import os
import signal
import statistics
import subprocess
import sys
import time
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

from interfaces import hot_code, meter
from interfaces.cases import CASES, HOT_CASES, Case, Load
from interfaces.meter import Cost
from interfaces.stage import Meter, Servers, Stage, find_peers, start_peer, start_rollcall

SIZE_FACTOR = 10
GROWTH_MAX = 15
# The allocator's own steps have about this size.
MEMORY_BYTES_MIN = 8 << 20
LOAD_TIMEOUT_S = 300

RECORDED_COUNTS = Path(__file__).with_name("system-calls.json")
# Batches vary with the machine's load. Work for each item instead of each batch is many times more.
COUNT_FACTOR_MAX = 2
COUNT_MARGIN = 100
IDLE_S = 1


def run(load: Load, size: int, servers: Servers, measure: Meter) -> Cost:
    async def on_stage() -> Cost:
        async with asyncio.timeout(LOAD_TIMEOUT_S), AsyncExitStack() as stack:
            stage = Stage(servers, measure, stack)
            await load(stage, size)
            return stage.cost

    return asyncio.run(on_stage())


def measure(options: argparse.Namespace, load: Load, size: int, nodes: int = 1, peer: str = "") -> Cost:
    with ExitStack() as stack:
        if peer:
            return run(load, size, start_peer(stack, peer, options.output), meter.usage)

        return run(load, size, start_rollcall(stack, options.program, options.output, nodes), meter.usage)


def measure_round(options: argparse.Namespace, case: Case) -> dict[str, Cost]:
    large = SIZE_FACTOR * case.size
    costs = {"small": measure(options, case.load, case.size, case.nodes)}
    costs["large"] = measure(options, case.load, large, case.nodes)

    if case.reference.name:
        return costs | {case.reference.name: measure(options, case.reference.load, large)}

    return costs | {peer: measure(options, case.reference.load, large, peer=peer) for peer in find_peers()}


def rounded(value: float) -> str:
    """Keeps three significant digits, and separates the thousands."""
    return f"{float(f'{value:.3g}'):,g}".replace(",", " ")


def time_case(options: argparse.Namespace, case: Case) -> bool:
    """Prints the case's row, and returns whether its costs grow in proportion."""
    rounds = [measure_round(options, case) for _ in range(options.rounds)]

    def median(name: str, figure: str) -> float:
        return statistics.median(getattr(costs[name], figure) for costs in rounds)

    def growth(figure: str, least: float = 0) -> float:
        return max(median("large", figure), least) / max(median("small", figure), least)

    large = SIZE_FACTOR * case.size
    cpu_us = {name: 1e6 * median(name, "cpu_seconds") / (case.size if name == "small" else large) for name in rounds[0]}
    best = min(cpu_us.keys() - {"small", "large"}, key=cpu_us.get)
    growths = [growth("seconds"), growth("cpu_seconds"), growth("memory_bytes", MEMORY_BYTES_MIN)]

    cells = [case.name, rounded(large), rounded(cpu_us["large"]), f"{best} {rounded(cpu_us[best])}"]
    cells += [f"{cpu_us[best] / cpu_us['large']:.2f}", *(f"{one:.1f}" for one in growths)]
    print("|", " | ".join(cells), "|", flush=True)

    return max(growths) <= GROWTH_MAX


def time_cases(options: argparse.Namespace, cases: list[Case]) -> list[str]:
    if not find_peers():
        raise RuntimeError("no peer is installed; on Debian, run apt-get install mosquitto")

    print("| case | operations | µs CPU each | compared with | ratio | growth: time | CPU | memory |")
    print("|---" * 8 + "|")
    return [f"{case.name} grows more than {GROWTH_MAX} times" for case in cases if not time_case(options, case)]


def count_calls(options: argparse.Namespace, cases: list[Case]) -> dict[str, int]:
    """Leaves out the calls that an idle cluster makes in the same time."""
    counts = {}
    for nodes, same_size in itertools.groupby(cases, lambda case: case.nodes):
        with ExitStack() as stack:
            servers = start_rollcall(stack, options.program, options.output, nodes)
            with meter.system_calls(servers.pids, idle := Cost()):
                time.sleep(IDLE_S)

            for case in same_size:
                cost = run(case.load, case.counted_size, servers, meter.system_calls)
                counts[case.name] = max(0, cost.system_calls - round(idle.system_calls * cost.seconds / idle.seconds))
                print(f"{case.name}: {counts[case.name]} system calls for {case.counted_size} operations", flush=True)

    return counts


def check_counts(options: argparse.Namespace, cases: list[Case]) -> list[str]:
    counts = count_calls(options, [case for case in cases if case.counted_size])
    recorded = json.loads(RECORDED_COUNTS.read_text())
    if options.record:
        recorded |= counts
        RECORDED_COUNTS.write_text(json.dumps(recorded, indent=2) + "\n")

    return [
        f"{name} makes {count} system calls, and {RECORDED_COUNTS.name} has {recorded.get(name)}"
        for name, count in counts.items()
        if name not in recorded or count > COUNT_FACTOR_MAX * recorded[name] + COUNT_MARGIN
    ]


def record_hot_code(options: argparse.Namespace) -> list[str]:
    profiles = {}
    for case in (case for case in CASES if case.name in HOT_CASES):
        with ExitStack() as stack:
            servers = start_rollcall(stack, options.program, options.output, case.nodes)
            profiles[case.name] = run(case.load, SIZE_FACTOR * case.size, servers, hot_code.functions).samples

    hot_code.record(options.program, profiles)
    return []


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    default_program = os.environ.get("ROLLCALL_BIN", "target/release/rollcall")
    add("program", nargs="?", type=Path, default=default_program, help="the Rollcall program")
    add("--only", action="append", default=[], help="run the cases whose name contains this text")
    add("--rounds", type=int, default=3, help="measurements of each figure; the table has their median")
    add("--count", action="store_true", help="compare the system calls with the recorded ones, and measure no time")
    add("--record", action="store_true", help="count the system calls, and store them")
    add("--record-hot-code", action="store_true", help="store the functions that a release build places together")
    add("--output", type=Path, default="target/speed", help="the folder for data and logs")
    options = parser.parse_args()

    cases = [case for case in CASES if any(text in case.name for text in options.only or [""])]
    if not cases:
        parser.error(f"--only matches none of the cases: {'; '.join(case.name for case in CASES)}")
    if sys.platform != "linux" or options.rounds < 1:
        parser.error("the benchmark needs Linux, and at least one round")

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        if options.record_hot_code:
            failures = record_hot_code(options)
        elif options.count or options.record:
            failures = check_counts(options, cases)
        else:
            failures = time_cases(options, cases)
    except (OSError, RuntimeError, subprocess.CalledProcessError) as error:
        failures = [str(error) or type(error).__name__]
    except KeyboardInterrupt:
        failures = ["interrupted"]

    if failures:
        sys.exit("\n".join(f"speed: {failure}" for failure in failures))


if __name__ == "__main__":
    main()
