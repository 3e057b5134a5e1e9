"""A cluster on loopback, and `rollcall bench` as its load. The image's build runs this with Debian's Python 3.11."""

import json
import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from secrets import token_hex
from typing import Any

HOST, USER = "127.0.0.1", "bench"
# Below the ephemeral range, so that one node's outgoing connection cannot take the port of the next.
PORTS = range(21_000, 23_000)
PROBE_TIMEOUT_S = 5
POLL_INTERVAL_S = 0.5
STABLE_S = 3
SETTLE_TIMEOUT_S = 180
BENCH_TIMEOUT_S = 600
STOP_TIMEOUT_S = 120

Report = dict[str, Any]


def free_addresses() -> Iterator[str]:
    for port in PORTS:
        try:
            # Without SO_REUSEADDR, which not every server sets.
            with socket.socket() as probe:
                probe.bind((HOST, port))
        except OSError:
            continue
        yield f"{HOST}:{port}"
    raise RuntimeError(f"too few free ports from {PORTS.start} to {PORTS.stop}")


@dataclass(frozen=True)
class Node:
    process: subprocess.Popen[bytes]
    listeners: dict[str, str]
    log: Path

    def get(self, path: str) -> str:
        with closing(HTTPConnection(self.listeners["admin"], timeout=PROBE_TIMEOUT_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != 200:
                raise HTTPException(f"{path}: {response.status}")
            return response.read().decode()

    def led_groups(self) -> set[str] | None:
        """Returns None if the node is not ready."""
        if self.process.poll() is not None:
            raise RuntimeError(f"a node exited with {self.process.returncode}; read {self.log}")
        try:
            self.get("/readyz")
            return set(re.findall(r'^rollcall_raft_leader\{group="(.*)"\} 1', self.get("/metrics"), re.M))
        except (OSError, HTTPException):
            return None


class Cluster:
    """Closing the stack kills all processes and deletes their data. Logs and LLVM profiles remain in `output`."""

    def __init__(self, stack: ExitStack, program: Path, output: Path) -> None:
        self.stack, self.program, self.output = stack, program.resolve(), output.resolve()
        self.output.mkdir(parents=True, exist_ok=True)
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.output)))
        self.password = token_hex()
        self.nodes: list[Node] = []

    def spawn(self, arguments: list[str], variables: dict[str, str], **streams: Any) -> subprocess.Popen[bytes]:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("ROLLCALL_")}
        process = subprocess.Popen([self.program, *arguments], cwd=self.folder, env=inherited | variables, **streams)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def start(self, count: int, settings: str, more_listeners: tuple[str, ...] = ()) -> None:
        """`settings` are lines of TOML with dotted keys."""
        free = free_addresses()
        plan = [{kind: next(free) for kind in ("mqtt", "http", "admin", "mesh", *more_listeners)} for _ in range(count)]
        for number, listeners in enumerate(plan, 1):
            name = f"n{number}"
            config = f"""
                node = {{ name = "{name}", data_dir = "{name}", advertise_host = "{HOST}" }}
                cluster.seeds = {[seed["mesh"] for seed in plan]}
                cluster.expect_nodes = {count}
                cluster.secret = "{self.password}"
                auth.bootstrap_users = [{{ username = "{USER}", password = "{self.password}", role = "admin" }}]
                {settings}
            """ + "".join(f'listeners.{kind} = "{address}"\n' for kind, address in listeners.items())
            (self.folder / f"{name}.toml").write_text(config)
            log = self.output / f"{name}.log"
            log.unlink(missing_ok=True)
            self.nodes.append(self.launch(listeners, log))
        # A cluster that awaits a restore is not ready, and the command waits for it.
        if "await_restore" not in settings:
            self.settle()

    def launch(self, listeners: dict[str, str], log: Path) -> Node:
        """Starts the node that is named like its log."""
        arguments = ["server", "--stop-with-stdin", "--config", f"{log.stem}.toml"]
        variables = {"LLVM_PROFILE_FILE": str(log.with_suffix(".profraw"))}
        with log.open("a") as file:
            process = self.spawn(arguments, variables, stdin=subprocess.PIPE, stdout=file, stderr=file)
        return Node(process, listeners, log)

    def restart(self, node: Node) -> Node:
        """Replaces a node that has exited with a new process on the same data."""
        restarted = self.launch(node.listeners, node.log)
        self.nodes[self.nodes.index(node)] = restarted
        return restarted

    def settle(self) -> None:
        """Waits until all nodes are ready and leaderships have stopped moving."""
        started = changed = time.monotonic()
        previous = None
        while time.monotonic() < started + SETTLE_TIMEOUT_S:
            leaders = [node.led_groups() for node in self.nodes]
            if None in leaders or leaders != previous:
                previous, changed = leaders, time.monotonic()
            elif time.monotonic() > changed + STABLE_S or len(self.nodes) == 1:
                return
            time.sleep(POLL_INTERVAL_S)
        raise RuntimeError(f"the cluster is not stable after {SETTLE_TIMEOUT_S} s; read the logs in {self.output}")

    def addresses(self, listener: str, scheme: str = "") -> list[str]:
        return [scheme + node.listeners[listener] for node in self.nodes]

    def flags(self, flag: str, listener: str, scheme: str = "") -> str:
        """Repeats the flag with each node's address."""
        return " ".join(f"{flag} {address}" for address in self.addresses(listener, scheme))

    def run(self, arguments: list[str]) -> bytes:
        """Runs a client command against the first node, and returns its output."""
        # The command is the same program, but its counts do not belong in the server's profile.
        variables = {"ROLLCALL_USER": USER, "ROLLCALL_PASSWORD": self.password, "LLVM_PROFILE_FILE": "bench.profraw"}
        variables["ROLLCALL_ADMIN_URL"] = self.addresses("admin", "http://")[0]
        process = self.spawn(arguments, variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        try:
            output, errors = process.communicate(timeout=BENCH_TIMEOUT_S)
        finally:
            process.kill()
        if process.returncode != 0:
            raise RuntimeError(f"rollcall {' '.join(arguments)} failed:\n{output.decode()}{errors.decode()}")
        return output

    def bench(self, command: str) -> Report:
        return dict(json.loads(self.run(["bench", *command.split(), "--json"])))

    def stop(self) -> None:
        """Lets the nodes exit normally. A process that is killed writes no profile."""
        for node in self.nodes:
            node.process.terminate()
        for node in self.nodes:
            if node.process.wait(STOP_TIMEOUT_S) != 0:
                raise RuntimeError(f"a node exited with {node.process.returncode}; read {node.log}")
