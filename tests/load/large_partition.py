#!/usr/bin/env python3
"""Fills one partition on four nodes, and checks status queries during a snapshot, a replica move and two crashes."""

import argparse
import base64
import json
import os
import re
import signal
import struct
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from churn import PUBACK, PUBLISH, Client, intervals, text
from cluster import POLL_INTERVAL_S, PROBE_TIMEOUT_S, USER, Cluster, Node

SETTINGS = """
auth.anonymous = true
cluster.partitions = 1
"""
SESSIONS_PER_RUN = 100_000
STATUS_BYTES = 200
WRITERS = 30
WRITER_WINDOW = 30
RETAINED_QOS_1 = 0x03
QUERY_INTERVAL_S = 0.02
IDS_PER_QUERY = 1000
CONNECTED_DEVICES = 15_000
STEP_TIMEOUT_S = 600
# The default lease plus one second, and two more for an election.
FAILOVER_S = 6
FAILOVER_WITH_ELECTION_S = 8


def device_id(number: int) -> str:
    return f"VIN{number:07d}"


def wait_until(condition: Callable[[], bool], what: str, interval_s: float = POLL_INTERVAL_S) -> None:
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(interval_s)


class Drill:
    def __init__(self, cluster: Cluster, devices: int) -> None:
        self.cluster = cluster
        self.devices = devices
        self.failures: list[str] = []

    def count_online(self, node: Node, numbers: range) -> int | str:
        """Returns the number of online devices, or the reason why the query failed."""
        credentials = base64.b64encode(f"{USER}:{self.cluster.password}".encode()).decode()
        body = json.dumps({"client_ids": [device_id(number) for number in numbers]})

        try:
            with closing(HTTPConnection(node.listeners["http"], timeout=PROBE_TIMEOUT_S)) as connection:
                connection.request("POST", "/client-ids/status", body, {"Authorization": f"Basic {credentials}"})
                response = connection.getresponse()
                if response.status != 200:
                    return f"HTTP {response.status}"
                return sum(result["online"] for result in json.load(response)["results"])
        except (OSError, HTTPException) as error:
            return repr(error)

    @contextmanager
    def querying(self, step: str, nodes: list[Node]) -> Iterator[None]:
        """Queries each node throughout a step. Every query must succeed."""
        done = threading.Event()
        results: list[tuple[float, int | str]] = []

        def query(node: Node) -> None:
            while not done.wait(QUERY_INTERVAL_S):
                sent = time.monotonic()
                result = self.count_online(node, range(1, 2))
                results.append((time.monotonic() - sent, result))

        started = time.monotonic()
        threads = [threading.Thread(target=query, args=(node,)) for node in nodes]
        for thread in threads:
            thread.start()

        try:
            yield
        finally:
            done.set()
            for thread in threads:
                thread.join()

        errors = Counter(result for _, result in results if isinstance(result, str))
        slowest_ms = 1000 * max(seconds for seconds, _ in results)
        print(
            f"{step}: {time.monotonic() - started:.0f} s, {len(results)} queries, {errors.total()} failed, "
            f"slowest {slowest_ms:.0f} ms; MiB per node {self.memory_mib()}",
            flush=True,
        )
        if errors:
            self.failures.append(f"{step}: {dict(errors)}")

    def memory_mib(self) -> list[int]:
        running = [node.process.pid for node in self.cluster.nodes if node.process.poll() is None]
        statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in running)
        return [int(kib) >> 10 for kib in re.findall(r"^RssAnon:\s+(\d+)", statuses, re.M)]

    def create_sessions(self, node: Node) -> None:
        for first in range(1, self.devices + 1, SESSIONS_PER_RUN):
            count = min(SESSIONS_PER_RUN, self.devices + 1 - first)
            ids = f"--id-start {first} --count {count}"
            self.cluster.bench(f"sessions subscribe --target {node.listeners['mqtt']} {ids} --inflight 500")

    def retain_statuses(self, node: Node, is_done: Callable[[], bool]) -> None:
        """Publishes each device's retained status once, or until `is_done` returns true."""
        with ExitStack() as stack:
            writers = [stack.enter_context(closing(Client(node.listeners["mqtt"], f"w{n}"))) for n in range(WRITERS)]

            for first in range(1, self.devices + 1, WRITERS * WRITER_WINDOW):
                numbers = range(first, min(first + WRITERS * WRITER_WINDOW, self.devices + 1))
                for packet_id, number in enumerate(numbers, 1):
                    header = text(f"status/{device_id(number)}") + struct.pack(">H", packet_id) + intervals({})
                    writers[number % WRITERS].send(PUBLISH | RETAINED_QOS_1, header + os.urandom(STATUS_BYTES))

                for number in numbers:
                    kind, body = writers[number % WRITERS].read()
                    if kind != PUBACK or body[2:3] >= b"\x80":
                        raise RuntimeError(f"the status of {device_id(number)} was rejected: {body.hex()}")

                if is_done():
                    return

    def snapshots(self) -> set[Path]:
        """Returns the partition's complete snapshot files on all nodes."""
        return {file for file in self.cluster.folder.glob("n*/snapshots/group-1/snapshot-*") if not file.suffix}

    def force_snapshots(self, node: Node) -> None:
        """Rewrites the statuses until every replica has replaced its snapshot."""
        before = self.snapshots()

        def is_done() -> bool:
            return not before & self.snapshots()

        def write() -> bool:
            self.retain_statuses(node, is_done)
            return is_done()

        wait_until(write, "no snapshot was taken")
        print(f"snapshots of {[file.stat().st_size >> 20 for file in self.snapshots()]} MiB", flush=True)

    def leader(self) -> Node:
        running = [node for node in self.cluster.nodes if node.process.poll() is None]
        return next(node for node in running if "partition-0" in (node.led_groups() or ()))

    def remove(self, node: Node, through: Node) -> None:
        variables = {"ROLLCALL_USER": USER, "ROLLCALL_PASSWORD": self.cluster.password}
        arguments = ["leave", node.log.stem, "--wait", "--url", f"http://{through.listeners['admin']}"]
        if self.cluster.spawn(arguments, variables, stdin=subprocess.DEVNULL).wait(STEP_TIMEOUT_S) != 0:
            raise RuntimeError(f"{node.log.stem} did not leave")

    def crash(self, victim: Node, survivor: Node) -> None:
        """Kills a node with connected devices, and measures when they are offline."""
        arguments = f"bench connect --target {victim.listeners['mqtt']} --count {CONNECTED_DEVICES} --persistent"
        devices = self.cluster.spawn([*arguments.split(), "--hold", "10m"], {}, stdout=subprocess.DEVNULL)
        pages = [range(first, first + IDS_PER_QUERY) for first in range(1, CONNECTED_DEVICES, IDS_PER_QUERY)]
        wait_until(lambda: all(self.count_online(survivor, page) == len(page) for page in pages), "devices are missing")

        limit_s = FAILOVER_WITH_ELECTION_S if victim.led_groups() else FAILOVER_S
        victim.process.kill()
        killed = time.monotonic()
        wait_until(lambda: self.count_online(survivor, pages[0]) == 0, "the devices stay online", QUERY_INTERVAL_S)
        seconds = time.monotonic() - killed

        print(f"crash of {victim.log.stem}: its devices are offline after {seconds:.1f} s of {limit_s}", flush=True)
        if seconds > limit_s or any(self.count_online(survivor, page) != 0 for page in pages):
            self.failures.append(f"the devices of {victim.log.stem} were not offline within {limit_s} s")

        devices.kill()
        victim.process.wait()

    def run(self) -> None:
        nodes = self.cluster.nodes
        leader = self.leader()
        with self.querying("sessions", nodes):
            self.create_sessions(leader)
        with self.querying("retained statuses", nodes):
            self.retain_statuses(leader, lambda: False)
        with self.querying("snapshot", nodes):
            self.force_snapshots(leader)

        others = [node for node in nodes if node is not leader]
        with self.querying("replica move", others):
            self.remove(leader, through=others[0])

        nodes.remove(leader)
        self.cluster.settle()
        followers = [node for node in others if node is not self.leader()]
        follower, survivor = sorted(followers, key=lambda node: len(node.led_groups() or ()))
        with self.querying("fence", [survivor]):
            self.crash(follower, survivor)

        started = time.monotonic()
        restarted = self.cluster.restart(follower)
        wait_until(lambda: restarted.led_groups() is not None, "the node is not ready")
        print(f"restart: ready after {time.monotonic() - started:.0f} s", flush=True)

        self.cluster.settle()
        leader = self.leader()
        self.crash(leader, next(node for node in nodes if node is not leader))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="a release build of rollcall")
    parser.add_argument("output", type=Path, help="the folder for logs and temporary data directories")
    parser.add_argument("--devices", type=int, default=1_700_000)
    arguments = parser.parse_args()

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        cluster = Cluster(stack, arguments.program, arguments.output)
        cluster.start(4, SETTINGS)
        drill = Drill(cluster, arguments.devices)
        drill.run()

    if drill.failures:
        sys.exit("\n".join(drill.failures))
    print("every query succeeded, and dead nodes' devices were offline in time")


if __name__ == "__main__":
    main()
