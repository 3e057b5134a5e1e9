"""The clients of `rollcall bench suite`, in lockstep, so that a slow server sees the same reads as a fast one."""

import base64
import itertools
import random
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

HOST = "127.0.0.1"
USER, PASSWORD = "bench", "bench-password"
TIMEOUT_S = 60
PUBLISHERS = 50
PAYLOAD = bytes(64)
STATUS_IDS = 2000
FLEET_NUMBERS = itertools.count()
CONNECT, CONNACK, PUBLISH, PUBACK, SUBSCRIBE, SUBACK = 0x10, 0x20, 0x30, 0x40, 0x82, 0x90
UNSUBSCRIBE, UNSUBACK, DISCONNECT = 0xA2, 0xB0, 0xE0


def basic(user: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()


def text(value: str) -> bytes:
    return len(value).to_bytes(2, "big") + value.encode()


def packet(first: int, body: bytes) -> bytes:
    """All packets here are shorter than 128 bytes."""
    return bytes([first, len(body)]) + body


class Client:
    def __init__(self, stack: ExitStack, port: int) -> None:
        self.socket = stack.enter_context(socket.create_connection((HOST, port), TIMEOUT_S))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def read(self) -> bytes:
        if received := self.socket.recv(1 << 17):
            return received
        raise RuntimeError("the server closed a connection")

    def expect(self, expected: bytes) -> None:
        """No bytes stand for the end of the connection."""
        if (response := self.socket.recv(1 << 17)) != expected:
            raise RuntimeError(f"received {response.hex() or 'a close'} instead of {expected.hex() or 'a close'}")


class MqttClient(Client):
    """MQTT 3.1.1, with a clean session and no keep-alive."""

    def __init__(self, stack: ExitStack, port: int, client_id: str) -> None:
        super().__init__(stack, port)
        body = text("MQTT") + b"\x04\xc2\0\0" + text(client_id) + text(USER) + text(PASSWORD)
        self.exchange(packet(CONNECT, body), packet(CONNACK, b"\0\0"))

    def subscribe(self, topic: str, qos: int) -> None:
        self.exchange(packet(SUBSCRIBE, b"\0\1" + text(topic) + bytes([qos])), packet(SUBACK, bytes([0, 1, qos])))

    def exchange(self, request: bytes, expected: bytes) -> None:
        self.socket.sendall(request)
        self.expect(expected)

    def receive(self, first: int, count: int) -> None:
        """Receives packets with this first byte, and acknowledges the QoS 1 messages of each read together."""
        buffer = bytearray()
        while count > 0:
            buffer += self.read()
            acknowledgements = bytearray()
            while len(buffer) >= 2 and len(buffer) >= (end := 2 + buffer[1]):
                if buffer[0] != first:
                    raise RuntimeError(f"received the unexpected packet {buffer[:end].hex()}")
                if first == PUBLISH | 1 << 1:
                    acknowledgements += packet(PUBACK, bytes(buffer[4 + buffer[3] : 6 + buffer[3]]))
                del buffer[:end]
                count -= 1
            if acknowledgements:
                self.socket.sendall(acknowledgements)


class HttpClient(Client):
    def request(self, path: str, authorization: str) -> None:
        self.socket.sendall(f"GET {path} HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: {authorization}\r\n\r\n".encode())

    def receive_json(self) -> None:
        response = self.read()
        if not response.startswith(b"HTTP/1.1 200"):
            raise RuntimeError(f"a status query failed: {response!r}")
        while not response.rstrip().endswith(b"}"):
            response += self.read()


@dataclass(frozen=True)
class Messages:
    qos: int
    shared: bool = False
    per_read: int = 16
    topics: int = PUBLISHERS

    def rounds(self, stack: ExitStack, ports: list[int]) -> Iterator[int]:
        """Each round sends one burst per publisher, awaits all of them, and yields the number of messages."""
        own_topics = self.topics // PUBLISHERS
        suffixes, wildcard = ([f"/{n}" for n in range(own_topics)], "/+") if own_topics > 1 else ([""], "")
        prefixes = [f"bench/{n}" for n in range(PUBLISHERS)]
        filters = ["$share/bench/bench/+"] if self.shared else prefixes
        subscribers = [MqttClient(stack, ports[0], f"bench-s{n}") for n in range(len(filters))]
        for subscriber, topic in zip(subscribers, filters, strict=True):
            subscriber.subscribe(topic + wildcard, self.qos)
        publishers = [MqttClient(stack, ports[0], f"bench-p{n}") for n in range(PUBLISHERS)]
        first, messages, suffix = PUBLISH | self.qos << 1, PUBLISHERS * self.per_read, itertools.cycle(suffixes)
        while True:
            burst = [(next(suffix), bytes([0, n + 1]) if self.qos else b"") for n in range(self.per_read)]
            for publisher, prefix in zip(publishers, prefixes, strict=True):
                packets = (packet(first, text(prefix + end) + packet_id + PAYLOAD) for end, packet_id in burst)
                publisher.socket.sendall(b"".join(packets))
            for subscriber in subscribers:
                subscriber.receive(first, messages // len(subscribers))
            for publisher in publishers:
                publisher.receive(PUBACK, self.per_read * self.qos)
            yield messages


@dataclass(frozen=True)
class Subscriptions:
    """Each client subscribes to a new filter and unsubscribes from it."""

    def rounds(self, stack: ExitStack, ports: list[int]) -> Iterator[int]:
        clients = [MqttClient(stack, ports[0], f"bench-r{n}") for n in range(PUBLISHERS)]
        for number in itertools.count():
            bodies = [b"\0\1" + text(f"bench/{n}/replies/{number}") for n in range(PUBLISHERS)]
            for client, body in zip(clients, bodies, strict=True):
                client.exchange(packet(SUBSCRIBE, body + b"\0"), packet(SUBACK, b"\0\1\0"))
                client.exchange(packet(UNSUBSCRIBE, body), packet(UNSUBACK, b"\0\1"))
            yield PUBLISHERS


@dataclass(frozen=True)
class Queries:
    connections: int
    token: str | None = None

    def rounds(self, stack: ExitStack, ports: list[int]) -> Iterator[int]:
        """The nodes take turns, so that the count does not depend on which of them is the leader."""
        nodes = [[HttpClient(stack, port) for _ in range(self.connections)] for port in ports]
        authorization = f"Bearer {self.token}" if self.token else basic(USER)
        numbers = itertools.cycle(range(1, STATUS_IDS + 1))
        while True:
            for clients in nodes:
                for client in clients:
                    client.request(f"/client-id/VIN{next(numbers):07}/status", authorization)
                for client in clients:
                    client.receive_json()
            yield len(nodes) * self.connections


@dataclass(frozen=True)
class Returns:
    """Devices with a persistent session and a retained will connect, subscribe, report `online` and disconnect."""

    devices: int
    concurrent: int

    @staticmethod
    def exchanges(device: str, is_known: bool) -> list[tuple[bytes, bytes]]:
        status = text(f"devices/{device}/status")
        login = text("MQTT") + b"\x04\xec\0\0" + text(device) + status + text("offline") + text(USER) + text(PASSWORD)
        return [
            (packet(CONNECT, login), packet(CONNACK, bytes([is_known, 0]))),
            (packet(SUBSCRIBE, b"\0\1" + text(f"devices/{device}/commands") + b"\1"), packet(SUBACK, b"\0\1\1")),
            (packet(PUBLISH | 1 << 1 | 1, status + b"\0\2online"), packet(PUBACK, b"\0\2")),
            (packet(DISCONNECT, b""), b""),
        ]

    def rounds(self, _stack: ExitStack, ports: list[int]) -> Iterator[int]:
        """The first pass creates the sessions. A device reaches any node, as it does through a load balancer."""
        balancer, fleet = random.Random(0), next(FLEET_NUMBERS)
        for first in itertools.count(0, self.concurrent):
            numbers = range(first, first + self.concurrent)
            scripts = [self.exchanges(f"VIN{fleet}{n % self.devices:06}", n >= self.devices) for n in numbers]
            with ExitStack() as sockets:
                clients = [Client(sockets, balancer.choice(ports)) for _ in numbers]
                for step in zip(*scripts, strict=True):
                    for client, (request, _) in zip(clients, step, strict=True):
                        client.socket.sendall(request)
                    for client, (_, response) in zip(clients, step, strict=True):
                        client.expect(response)
            yield self.concurrent
