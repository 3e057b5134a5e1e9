#!/usr/bin/env python3
"""Counts the work per message, status query and returning device with Callgrind, and prints a Markdown table."""

import argparse
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from callgrind import FIGURES, control, read_counts, take_profiles
from loads import Messages, Queries, Returns, Subscriptions
from servers import Servers, start_example, start_rollcall
from slow_clock import SlowClock

Figures = dict[str, float]


@dataclass(frozen=True)
class Case:
    name: str
    load: Messages | Queries | Returns | Subscriptions
    warm_up: int
    operations: int
    # The bare server that can handle this load.
    example: str | None = None
    nodes: int = 1


WITH_PASSWORD = Case("status, 64 connections", Queries(64), 320, 3200, "bare_server")
WITH_TOKEN = replace(WITH_PASSWORD, name="status, 64 connections, scoped token", example=None)
TOKEN_OVERHEAD_MAX = 0.10

CASES = [
    Case("pairs, QoS 0", Messages(0), 4000, 20_000, "bare_relay"),
    Case("pairs, QoS 1", Messages(1), 4000, 20_000, "bare_relay"),
    Case("50 to one, shared, QoS 1", Messages(1, shared=True), 4000, 20_000, "bare_relay"),
    Case("one per read, QoS 0", Messages(0, per_read=1), 1000, 5000, "bare_relay"),
    Case("one per read, QoS 1", Messages(1, per_read=1), 1000, 5000, "bare_relay"),
    Case("20 000 topics, QoS 0", Messages(0, topics=20_000), 20_000, 20_000),
    Case("20 000 topics to one, QoS 1", Messages(1, shared=True, topics=20_000), 20_000, 20_000),
    Case("subscribe and unsubscribe", Subscriptions(), 200, 1000),
    WITH_PASSWORD,
    WITH_TOKEN,
    Case("status, 1 connection", Queries(1), 50, 500, "bare_server"),
    Case("3 nodes, status, 64 connections", Queries(64), 192, 1920, nodes=3),
    Case("3 nodes, status, 1 connection", Queries(1), 30, 300, nodes=3),
    Case("3 nodes, a device's return", Returns(devices=24, concurrent=6), 30, 240, nodes=3),
]


def run(rounds: Iterator[int], operations: int) -> int:
    return next(done for done in itertools.accumulate(rounds) if done >= operations)


def count_case(case: Case, servers: Servers, output: Path) -> Figures:
    ports = servers.http if isinstance(case.load, Queries) else servers.mqtt
    if isinstance(case.load, Queries) and case is WITH_TOKEN:
        tokens: list[str] = []
        servers.wait_until(lambda _: tokens.append(servers.create_status_token()))
        case = replace(case, load=replace(case.load, token=tokens[0]))
    with ExitStack() as stack:
        rounds = case.load.rounds(stack, ports)
        run(rounds, case.warm_up)
        take_profiles(servers.processes)
        operations = run(rounds, case.operations)
        profiles = take_profiles(servers.processes)
    name = re.sub(r"\W+", "-", case.name.lower())
    counts: Counter[str] = Counter()
    for node, profile in enumerate(profiles, 1):
        (output / f"{name}.{node}.callgrind").write_text(profile)
        counts += read_counts(profile)
    return {figure: count / operations for figure, count in counts.items()}


def count_program(program: Path, cases: list[Case], output: Path, is_example: bool) -> Iterator[tuple[Case, Figures]]:
    output.mkdir(parents=True, exist_ok=True)
    for nodes, same_size in itertools.groupby(cases, lambda case: case.nodes):
        with ExitStack() as stack:
            clock = SlowClock(stack)
            if is_example:
                servers = start_example(stack, clock, program, output)
            else:
                servers = start_rollcall(stack, clock, program, output, nodes)
            clock.slow_down()
            control(servers.processes, "instrumentation", "on")
            for case in same_size:
                print(f"{output.name}: {case.name}", file=sys.stderr)
                yield case, count_case(case, servers, output)


def cell(value: float | None) -> str:
    """A figure is missing if no call was seen. Its functions may have been inlined, or the program stripped."""
    if value is None:
        return "-"
    return f"{value:,.0f}".replace(",", " ") if value >= 100 else f"{value:.2f}"


def print_table(results: dict[Case, dict[str, Figures]]) -> None:
    print(f"| case | program | {' | '.join(FIGURES)} |\n|---|---|{'---|' * len(FIGURES)}")
    for case, programs in results.items():
        for row, (name, figures) in enumerate(programs.items()):
            cells = {figure: cell(figures.get(figure)) for figure in FIGURES}
            if name == "Rollcall" and "baseline" in programs:
                cells["instructions"] += f" ({figures['instructions'] / programs['baseline']['instructions'] - 1:+.0%})"
            print(f"| {'' if row else case.name} | {name} | {' | '.join(cells.values())} |")


def check_token_overhead(results: dict[Case, dict[str, Figures]]) -> None:
    token, password = (results[case]["Rollcall"]["instructions"] for case in (WITH_TOKEN, WITH_PASSWORD))
    overhead = token / password - 1
    print(f"\nInstructions of a status query with a scoped token, compared with a password: {overhead:+.1%}")
    if overhead > TOKEN_OVERHEAD_MAX:
        sys.exit(f"count: a scoped token may cost at most {TOKEN_OVERHEAD_MAX:.0%} more than a password")


def parse_arguments() -> tuple[dict[str, Path], list[Case], Path]:
    parser = argparse.ArgumentParser(description=__doc__)
    default = os.environ.get("ROLLCALL_BIN", "target/release/rollcall")
    parser.add_argument("program", nargs="?", type=Path, default=default, help="an optimized program with symbols")
    parser.add_argument("--baseline", type=Path, help="another Rollcall program to compare with")
    parser.add_argument("--examples", type=Path, help="the folder with bare_relay and bare_server")
    parser.add_argument("--only", action="append", default=[], help="run the cases whose name contains this text")
    parser.add_argument("--output", type=Path, default="target/count", help="the folder for profiles and logs")
    arguments = parser.parse_args()
    for text in arguments.only:
        if not any(text in case.name for case in CASES):
            parser.error(f"--only {text!r} matches none of the cases: {'; '.join(case.name for case in CASES)}")
    cases = [case for case in CASES if any(text in case.name for text in arguments.only or [""])]
    if WITH_TOKEN in cases:
        cases = [case for case in CASES if case in cases or case is WITH_PASSWORD]
    programs = {"Rollcall": arguments.program}
    if arguments.baseline:
        programs["baseline"] = arguments.baseline
    if arguments.examples:
        programs |= {case.example: arguments.examples / case.example for case in cases if case.example}
    for path in programs.values():
        if not shutil.which(path.resolve()):
            parser.error(f"{path} is not an executable file")
    return programs, cases, arguments.output


def main() -> None:
    programs, cases, output = parse_arguments()
    if not all(shutil.which(tool) for tool in ("valgrind", "vgdb", "cc")):
        sys.exit("count: Valgrind or a C compiler is not installed; on Debian, run apt-get install valgrind gcc")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results: dict[Case, dict[str, Figures]] = {}
    try:
        for name, program in programs.items():
            example_cases = [case for case in cases if case.example == name]
            # A baseline may be a release without scopes.
            own_cases = [case for case in example_cases or cases if name == "Rollcall" or case is not WITH_TOKEN]
            counted = count_program(program.resolve(), own_cases, output / name, bool(example_cases))
            for case, figures in counted:
                results.setdefault(case, {})[name] = figures
    except (OSError, RuntimeError, subprocess.SubprocessError) as error:
        sys.exit(f"count: {error}")
    except KeyboardInterrupt:
        sys.exit("count: interrupted")
    finally:
        print_table(results)
        print(f"The logs, and the profiles for callgrind_annotate, are in {output}", file=sys.stderr)
    if WITH_TOKEN in results:
        check_token_overhead(results)


if __name__ == "__main__":
    main()
