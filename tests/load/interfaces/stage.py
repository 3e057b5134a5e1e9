"""The running broker that a load uses: a Rollcall cluster, or a peer."""

import asyncio
import base64
import itertools
import os
import shutil
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from aioquic.asyncio import connect
from aioquic.quic.configuration import QuicConfiguration

from cluster import HOST, USER, Cluster, free_addresses
from train import create_certificate

from .clients import Http, Mqtt, MqttOverWebSocket
from .meter import Cost

TLS = 'listeners.tls = [{ cert_file = "cert.pem", key_file = "key.pem" }]\n'
MORE_LISTENERS = ("mqtts", "ws", "quic")
START_TIMEOUT_S = 20
POLL_INTERVAL_S = 0.05
RUN_NUMBERS = itertools.count()

Meter = Callable[[list[int], Cost], AbstractContextManager[None]]


@dataclass
class Servers:
    """`cluster` owns their folder. For a peer, it has no nodes."""

    cluster: Cluster
    listeners: list[dict[str, str]]
    pids: list[int]


def start_rollcall(stack: ExitStack, program: Path, output: Path, nodes: int, settings: str = "") -> Servers:
    cluster = Cluster(stack, program, output)
    create_certificate(cluster.folder)
    cluster.start(nodes, TLS + settings, MORE_LISTENERS)

    return Servers(cluster, [node.listeners for node in cluster.nodes], [node.process.pid for node in cluster.nodes])


def find_peers() -> dict[str, str]:
    path = f"{os.environ['PATH']}:/usr/sbin"
    return {name: found for name in ("FlashMQ", "Mosquitto") if (found := shutil.which(name.lower(), path=path))}


def start_peer(stack: ExitStack, name: str, output: Path) -> Servers:
    cluster = Cluster(stack, Path(find_peers()[name]), output)
    create_certificate(cluster.folder)
    listeners = dict(zip(("mqtt", "mqtts", "ws"), free_addresses(), strict=False))
    ports = {kind: address.split(":")[1] for kind, address in listeners.items()}

    if name == "FlashMQ":
        lines = ["allow_anonymous true", "log_level warning"]
        own = {"mqtt": "protocol mqtt", "ws": "protocol websockets"}
        own["mqtts"] = "protocol mqtt\nfullchain cert.pem\nprivkey key.pem"
        common = f"inet_protocol ip4\ninet4_bind_address {HOST}\ntcp_nodelay true"
        lines += [f"listen {{\n{own[kind]}\n{common}\nport {port}\n}}" for kind, port in ports.items()]
    else:
        lines = ["user root", "allow_anonymous true", "set_tcp_nodelay true", "max_queued_messages 0"]
        own = {"mqtt": "", "ws": "protocol websockets", "mqtts": "certfile cert.pem\nkeyfile key.pem"}
        lines += [f"listener {port} {HOST}\nsocket_domain ipv4\n{own[kind]}" for kind, port in ports.items()]

    (cluster.folder / "peer.conf").write_text("\n".join(lines) + "\n")
    log = cluster.output / f"{name}.log"
    with log.open("w") as file:
        process = cluster.spawn(["-c", "peer.conf"], {}, stdout=file, stderr=file)
    for port in ports.values():
        wait_for_port(int(port), log)

    return Servers(cluster, [listeners], [process.pid])


def wait_for_port(port: int, log: Path) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex((HOST, port)) == 0:
                return
        time.sleep(POLL_INTERVAL_S)

    raise RuntimeError(f"nothing listens on port {port} after {START_TIMEOUT_S} s; read {log}")


@dataclass
class Stage:
    """One run of one load. Closing the stack closes its connections."""

    servers: Servers
    meter: Meter
    stack: AsyncExitStack
    cost: Cost = field(default_factory=Cost)
    # Separates the topics, client ids and resources of the loads that share a cluster.
    name: str = field(default_factory=lambda: f"run{next(RUN_NUMBERS)}")

    def __post_init__(self) -> None:
        self.cluster = self.servers.cluster
        self.tls = ssl.create_default_context(cafile=self.cluster.folder / "cert.pem")

    def measured(self) -> AbstractContextManager[None]:
        return self.meter(self.servers.pids, self.cost)

    def address(self, listener: str, node: int = 0) -> str:
        return self.servers.listeners[node % len(self.servers.listeners)][listener]

    async def open(self, listener: str, node: int = 0) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        port = int(self.address(listener, node).split(":")[1])
        if listener == "quic":
            return await self.open_quic(port)

        reader, writer = await asyncio.open_connection(HOST, port, ssl=self.tls if listener == "mqtts" else None)
        self.stack.callback(writer.close)
        return reader, writer

    async def open_quic(self, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        configuration = QuicConfiguration(alpn_protocols=["mqtt"], verify_mode=ssl.CERT_NONE)
        connection = await self.stack.enter_async_context(connect(HOST, port, configuration=configuration))
        return await connection.create_stream()

    async def mqtt(
        self,
        client: str,
        listener: str = "mqtt",
        node: int = 0,
        persistent: bool = False,
        will_topic: str = "",
        version: int = 4,
    ) -> Mqtt:
        streams = await self.open(listener, node)
        connection = MqttOverWebSocket(*streams) if listener == "ws" else Mqtt(*streams)
        if isinstance(connection, MqttOverWebSocket):
            await connection.upgrade()

        connection.version = version
        await connection.log_in(f"{self.name}-{client}", (USER, self.cluster.password), persistent, will_topic)
        return connection

    async def http(self, listener: str = "http") -> Http:
        """The first request verifies the password's hash, which no load should measure."""
        login = base64.b64encode(f"{USER}:{self.cluster.password}".encode()).decode()
        connection = Http(*await self.open(listener), f"Basic {login}")

        await connection.request("GET", "/client-id/nobody/status" if listener == "http" else "/api/v1/whoami")
        return connection

    async def set_resource(self, kind: str, body: dict[str, Any]) -> None:
        admin = await self.http("admin")
        await admin.request("PUT", f"/api/v1/{kind}/{self.name}", body)

    def command(self, arguments: str) -> bytes:
        """Runs a client command of Rollcall, and returns its output."""
        return self.cluster.run(arguments.split())
