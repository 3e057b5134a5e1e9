#!/usr/bin/env python3
"""Measures the nodes' CPU time per message that crosses the mesh, and prints a column per program.

Three nodes run on default settings. Publishers on the first send at a fixed rate to subscribers on the second. The CPU
time of an idle cluster is subtracted. The programs take turns, so that other load affects all of them.
"""

import argparse
import statistics
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import cpu
from cluster import USER, Cluster

NODES = 3
IDLE_S = 3


@dataclass(frozen=True)
class Load:
    qos: int
    payload_bytes: int
    rate: int


LOADS = (Load(0, 64, 20_000), Load(1, 64, 1_000), Load(1, 64, 10_000), Load(1, 16_384, 1_000))


def used_seconds(cluster: Cluster) -> float:
    return sum(cpu.used_seconds(node.process.pid) for node in cluster.nodes)


def measure(program: Path, options: argparse.Namespace) -> list[float]:
    """Returns the microseconds per delivered message, for each load."""
    with ExitStack() as stack:
        cluster = Cluster(stack, program, options.output)
        cluster.start(NODES, "")
        # The first login on each node hashes the password.
        cluster.bench(f"connect {cluster.flags('--target', 'mqtt')} --username {USER} --count {NODES}")

        before = used_seconds(cluster)
        time.sleep(IDLE_S)
        idle_cores = (used_seconds(cluster) - before) / IDLE_S

        publisher, subscriber, _ = cluster.addresses("mqtt")
        costs = []
        for load in LOADS:
            started, before = time.monotonic(), used_seconds(cluster)
            report = cluster.bench(
                f"publish --target {publisher} --subscribe-target {subscriber} --username {USER} --qos {load.qos} "
                f"--payload-bytes {load.payload_bytes} --rate {rate(load, options)} "
                f"--duration {options.seconds}s --warm-up 0s"
            )
            seconds = used_seconds(cluster) - before - idle_cores * (time.monotonic() - started)

            if report["missing"] or not report["deliveries"]:
                raise RuntimeError(f"{program} lost messages under {load}; lower --rate-percent")
            costs.append(1e6 * seconds / report["deliveries"])
        return costs


def rate(load: Load, options: argparse.Namespace) -> int:
    return max(1, load.rate * int(options.rate_percent) // 100)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("programs", nargs="+", type=Path, help="the binaries to compare")
    add("--rounds", type=int, default=3, help="runs of each program; the table has their median and range")
    add("--seconds", type=int, default=5, help="duration of each load")
    add("--rate-percent", type=int, default=100, help="scales all rates, for a slow machine or a debug build")
    add("--output", type=Path, default="target/forwarding", help="the folder for data and logs")
    options = parser.parse_args()
    if sys.platform != "linux":
        parser.error("the benchmark needs Linux")

    rounds = [[measure(program, options) for program in options.programs] for _ in range(options.rounds)]

    print("Microseconds of CPU time per message, over all nodes.\n")
    print("| QoS | payload bytes | per second |", *(f"{program} |" for program in options.programs))
    print("|---" * (3 + len(options.programs)) + "|")
    for row, load in enumerate(LOADS):
        samples = [[one[column][row] for one in rounds] for column in range(len(options.programs))]
        cells = (f"{statistics.median(costs):.1f} [{min(costs):.1f}-{max(costs):.1f}] |" for costs in samples)
        print(f"| {load.qos} | {load.payload_bytes} | {rate(load, options)} |", *cells)


if __name__ == "__main__":
    main()
