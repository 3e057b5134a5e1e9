#!/usr/bin/env python3
"""Compares the throughput of clusters of several sizes on one idle Linux machine, and prints a Markdown table.

Every node gets the same share of a core and the same number of clients. Throttling adds latency, so a rate is a
capacity only if the busiest node uses nearly all of its share. Requires root.
"""

import argparse
import os
import re
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import cpu
from cluster import USER, Cluster, Report

LOADS = ("status", "connect", "clean", "persistent")
PERCENT_DEFAULT = 15
# The rest of the machine is for the load generators.
MACHINE_PERCENT_MAX = 70
WARM_UP_S = 2
# Multiplied by --seconds, because `rollcall bench connect` takes a count.
CONNECTS_PER_NODE = 250


@dataclass(frozen=True)
class Size:
    nodes: int
    partitions: int


@dataclass(frozen=True, order=True)
class Sample:
    rate: float
    failures: int
    # The fraction of its share that each node used.
    usage: list[float]


def commands(cluster: Cluster, load: str, run: str, seconds: int, depth: int) -> Iterator[str]:
    """Yields one command per node. Messages go to subscribers on the next node."""
    mqtt, http = cluster.addresses("mqtt"), cluster.addresses("http", "http://")
    timed = f"--duration {seconds}s --warm-up {1000 * WARM_UP_S}ms"
    for index, address in enumerate(mqtt):
        login, prefix = f"--target {address} --username {USER}", f"{load}-{run}-{index}-"
        publish = (
            f"publish {login} --subscribe-target {mqtt[(index + 1) % len(mqtt)]} --qos 1 --topic-prefix {prefix} "
            f"--window {16 * depth} {timed}"
        )
        yield {
            "status": f"status --url {http[index]} --connections {256 * depth} {timed}",
            "connect": f"connect {login} --count {CONNECTS_PER_NODE * seconds} --inflight {100 * depth} "
            f"--id-prefix {prefix} --subscribe devices/{{id}}/#",
            "clean": publish,
            "persistent": f"{publish} --persistent",
        }[load]


def totals(load: str, reports: list[Report]) -> tuple[float, int]:
    """Returns the successful operations per second, and the number of failed ones."""

    def total(field: str) -> int:
        return sum(report[field] for report in reports)

    if load == "connect":
        return total("connected") / max(report["ramp_s"] for report in reports), total("failed")
    seconds = reports[0]["duration_s"]
    if load == "status":
        succeeded = sum(report["codes"].get("200", 0) for report in reports)
        unanswered = sum(sum(report["errors"].values()) for report in reports)
        return succeeded / seconds, total("answers") - succeeded + unanswered
    return total("deliveries") / seconds, total("missing")


def measure(pool: ThreadPoolExecutor, cluster: Cluster, load: str, run: str, options: argparse.Namespace) -> Sample:
    running = [pool.submit(cluster.bench, one) for one in commands(cluster, load, run, options.seconds, options.depth)]
    wait(running, 0 if load == "connect" else WARM_UP_S, FIRST_COMPLETED)
    started = time.monotonic()
    before = {node.process.pid: cpu.used_seconds(node.process.pid) for node in cluster.nodes}
    wait(running, options.seconds, FIRST_COMPLETED)
    allowed = (time.monotonic() - started) * options.share / 100
    usage = [(cpu.used_seconds(pid) - seconds) / allowed for pid, seconds in before.items()]
    return Sample(*totals(load, [future.result() for future in running]), usage)


def measure_size(size: Size, options: argparse.Namespace) -> dict[str, list[Sample]]:
    samples: dict[str, list[Sample]] = {load: [] for load in options.load or LOADS}
    with ThreadPoolExecutor(size.nodes) as pool, ExitStack() as stack:
        quotas = [cpu.Quota(stack) for _ in range(size.nodes)]
        cluster = Cluster(stack, options.program, options.output / f"{size.nodes}-{size.partitions}")
        cluster.start(size.nodes, f"cluster.partitions = {size.partitions}")
        for quota, node in zip(quotas, cluster.nodes, strict=True):
            quota.add(node.process.pid)
        # The first login on each node and port hashes the password.
        mqtt, http = cluster.flags("--target", "mqtt"), cluster.flags("--url", "http", "http://")
        cluster.bench(f"connect {mqtt} --username {USER} --count {size.nodes} --persistent")
        cluster.bench(f"status {http} --connections {size.nodes} --rate {10 * size.nodes} --duration 1s")
        for load, results in samples.items():
            for run in range(options.rounds):
                cluster.settle()
                for quota in quotas:
                    quota.limit(options.share)
                results.append(measure(pool, cluster, load, str(run), options))
                # The nodes finish the disconnects at full speed, before the next run.
                for quota in quotas:
                    quota.limit(None)
    return samples


def compare(options: argparse.Namespace) -> dict[str, float]:
    """Prints the table, and returns each load's ratio of the last size to the first."""
    print(f"Each node has {options.share} % of a core.\n")
    print("| nodes | partitions | load | per second | ratio | failed | share used: busiest node, mean |")
    print("|---|---|---|---|---|---|---|", flush=True)
    first: dict[str, float] = {}
    ratios: dict[str, float] = {}
    for size in options.sizes:
        for load, samples in measure_size(size, options).items():
            median = sorted(samples)[(len(samples) - 1) // 2]
            if median.rate == 0:
                raise RuntimeError(f"all requests of the load {load} failed; read the logs in {options.output}")
            ratios[load] = median.rate / first.setdefault(load, median.rate)
            print(
                f"| {size.nodes} | {size.partitions} | {load} "
                f"| {median.rate:.0f} [{min(samples).rate:.0f}-{max(samples).rate:.0f}] | {ratios[load]:.2f} "
                f"| {sum(sample.failures for sample in samples)} "
                f"| {max(median.usage):.0%}, {statistics.mean(median.usage):.0%} |",
                flush=True,
            )
    return ratios


def parse_size(text: str) -> Size:
    if match := re.fullmatch(r"([1-9]\d*)(?::([1-9]\d*))?", text):
        return Size(int(match[1]), int(match[2] or 6))
    raise argparse.ArgumentTypeError(f"{text!r} is not NODES or NODES:PARTITIONS, such as 9 or 9:12")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("sizes", nargs="*", type=parse_size, default=[Size(3, 6), Size(9, 6)], help="NODES[:PARTITIONS]; default: 3 9")
    add("--program", type=Path, default=os.environ.get("ROLLCALL_BIN", "target/release/rollcall"))
    add("--load", action="append", choices=LOADS, help="run only this load; may be repeated")
    add("--share", type=int, help=f"percent of a core per node; default: {PERCENT_DEFAULT}, or what fits the machine")
    add("--depth", type=int, default=1, help="multiplies the requests in flight")
    add("--rounds", type=int, default=3, help="runs of each load; the table has their median and range")
    add("--seconds", type=int, default=6, help="duration of a run")
    add("--check", type=float, default=0, metavar="RATIO", help="fail if a ratio of the last size is lower")
    add("--output", type=Path, default="target/capacity", help="the folder for data and logs")
    options = parser.parse_args()
    if sys.platform != "linux":
        parser.error("the benchmark needs Linux")
    if options.share is None:
        fitting = MACHINE_PERCENT_MAX * len(os.sched_getaffinity(0)) // max(size.nodes for size in options.sizes)
        options.share = min(PERCENT_DEFAULT, fitting)
    if options.share < cpu.PERCENT_MIN:
        parser.error(f"a node needs {cpu.PERCENT_MIN} % of a core, not {options.share}; change --share or the sizes")
    if min(options.depth, options.rounds, options.seconds) < 1:
        parser.error("--depth, --rounds and --seconds must be at least 1")
    return options


def main() -> None:
    options = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        ratios = compare(options)
    except (OSError, RuntimeError, subprocess.TimeoutExpired) as error:
        sys.exit(f"capacity: {error}")
    except KeyboardInterrupt:
        sys.exit("capacity: interrupted")
    if low := [load for load, ratio in ratios.items() if ratio < options.check]:
        sys.exit(f"capacity: the ratio is below {options.check} for: {', '.join(low)}")


if __name__ == "__main__":
    main()
