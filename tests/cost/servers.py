"""Starts Rollcall as `rollcall bench suite` configures it, or a bare example server, under Callgrind."""

import json
import os
import socket
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from callgrind import Process
from loads import HOST, PASSWORD, TIMEOUT_S, USER, Client, MqttClient, Queries, Returns, basic
from slow_clock import START_SLOWDOWN, SlowClock

ADMIN = "root"
START_TIMEOUT_S = 300
POLL_INTERVAL_S = 0.2
# A new cluster still adopts its format and moves leaders after it has begun to serve.
SETTLE_S = 2 * START_SLOWDOWN


@dataclass(frozen=True)
class Servers:
    processes: list[Process]
    mqtt: list[int]
    http: list[int]
    admin: list[int]

    def create_status_token(self) -> str:
        """The token expires, because that costs each query a reading of the clock."""
        body = json.dumps({"role": "viewer", "scopes": ["status"], "expires_in_s": 86_400})
        with closing(HTTPConnection(HOST, self.admin[0], timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/api/v1/tokens", body, {"Authorization": basic(ADMIN)})
            issued = json.load(connection.getresponse())
        if "token" not in issued:
            raise RuntimeError(f"cannot create a scoped token: {issued}")
        return str(issued["token"])

    def wait_until(self, probe: Callable[[ExitStack], object]) -> None:
        """Repeats the probe until it raises no error."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            for process in self.processes:
                process.check_running()
            try:
                with ExitStack() as stack:
                    probe(stack)
                return
            except (OSError, RuntimeError) as error:
                if time.monotonic() > deadline:
                    raise RuntimeError(f"not ready after {START_TIMEOUT_S} s: {error}") from error
            time.sleep(POLL_INTERVAL_S)


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def spawn(stack: ExitStack, clock: SlowClock, command: list[str], log: Path, config: str = "") -> Process:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rollcall-count-")))
    (folder / "node.toml").write_text(config)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("ROLLCALL_")}
    process = Process(command, folder, log, environment | {"LD_PRELOAD": str(clock.library)})
    stack.callback(process.kill)
    return process


def start_example(stack: ExitStack, clock: SlowClock, program: Path, logs: Path) -> Servers:
    ports = free_ports(1)
    process = spawn(stack, clock, [str(program), f"{HOST}:{ports[0]}"], logs / "server.log")
    servers = Servers([process], ports, ports, [])
    servers.wait_until(lambda probe: Client(probe, ports[0]))
    return servers


def start_rollcall(stack: ExitStack, clock: SlowClock, program: Path, logs: Path, nodes: int) -> Servers:
    ports = free_ports(4 * nodes)
    mqtt, http, admin, mesh = (ports[first::4] for first in range(4))
    servers = Servers([], mqtt, http, admin)
    for node in range(nodes):
        config = f"""
            node = {{ name = "n{node + 1}", data_dir = "data", advertise_host = "{HOST}" }}
            cluster = {{ seeds = {[f"{HOST}:{port}" for port in mesh]}, expect_nodes = {nodes}, secret = "bench" }}
            limits.messages_per_second = 30000000
            auth.bootstrap_users = [
                {{ username = "{USER}", password = "{PASSWORD}", role = "operator" }},
                {{ username = "{ADMIN}", password = "{PASSWORD}", role = "admin" }},
            ]
            [listeners]
            mqtt = "{HOST}:{mqtt[node]}"
            http = "{HOST}:{http[node]}"
            admin = "{HOST}:{admin[node]}"
            mesh = "{HOST}:{mesh[node]}"
        """
        command = [str(program), "server", "--stop-with-stdin", "--config", "node.toml"]
        servers.processes.append(spawn(stack, clock, command, logs / f"node-{node + 1}-of-{nodes}.log", config))
    # The first logins hash the password, which should happen before the instrumentation starts.
    servers.wait_until(lambda probe: [MqttClient(probe, port, f"first-{port}") for port in mqtt])
    servers.wait_until(lambda probe: next(Queries(1).rounds(probe, http)))
    if nodes > 1:
        servers.wait_until(lambda probe: next(Returns(devices=12, concurrent=12).rounds(probe, mqtt)))
    time.sleep(SETTLE_S)
    return servers
