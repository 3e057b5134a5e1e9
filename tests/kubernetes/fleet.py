"""Devices that stay connected, status queries to every pod all the time, and the verdict on each answer."""

import base64
import http.client
import itertools
import json
import math
import struct
import threading
from dataclasses import dataclass
from socket import create_connection
from time import monotonic

import kube
from clients import remaining, text

SERVICE = f"rollcall-mqtt.{kube.NAMESPACE}.svc.cluster.local"
DEVICES = 12
PODS_MAX = 5
KEEP_ALIVE_S = 4
PING_EVERY_S = 0.25
# A device gives a connection up that answers nothing for so long, and an asker a query.
PATIENCE_S = 3
ASK_EVERY_S = 0.05
# The longest lease of the drill, a second, and an election.
STALE_ONLINE_S = 7 + 1 + 2


@dataclass
class Connection:
    """Surely served from `accepted` to `confirmed`, when the last ping left that was answered."""

    opened: float
    accepted: float = math.inf
    confirmed: float = -math.inf
    closed: float = math.inf


@dataclass(frozen=True)
class Answer:
    pod: str
    client: str
    asked: float
    answered: float
    online: bool

    def is_wrong(self, connections: list[Connection]) -> bool:
        if self.online:
            return not any(c.opened <= self.answered and self.asked <= c.closed + STALE_ONLINE_S for c in connections)
        return any(c.accepted <= self.asked and self.answered <= c.confirmed for c in connections)


class Device(threading.Thread):
    """Connects through the service, again and again; or to one pod, once."""

    def __init__(self, client: str, version: int, password: str, host: str = SERVICE):
        super().__init__(daemon=True)
        self.host, self.ended = host, threading.Event()
        self.connections: list[Connection] = []
        body = text("MQTT") + struct.pack("!BBH", version, 0xC2, KEEP_ALIVE_S) + (b"\0" if version == 5 else b"")
        body += text(client) + text("admin") + text(password)
        self.connect = b"\x10" + remaining(len(body)) + body
        self.start()

    def run(self) -> None:
        while not self.ended.wait(PING_EVERY_S):
            try:
                self.hold()
            except OSError:
                continue
            finally:
                if self.connections and self.host != SERVICE:
                    self.ended.set()

    def hold(self) -> None:
        with create_connection((self.host, 1883), 1) as socket, socket.makefile("rb") as stream:
            connection = Connection(monotonic())
            self.connections.append(connection)
            try:
                socket.settimeout(PATIENCE_S)
                socket.sendall(self.connect)
                head = stream.read(2)
                if len(head) < 2 or head[0] != 0x20 or stream.read(head[1])[1:2] != b"\0":
                    return
                connection.accepted = monotonic()
                while not self.ended.wait(PING_EVERY_S):
                    sent = monotonic()
                    socket.sendall(b"\xc0\0")
                    if stream.read(2) != b"\xd0\0":
                        return
                    connection.confirmed = sent
            finally:
                connection.closed = monotonic()

    def is_served_since(self, moment: float) -> bool:
        return bool(self.connections) and self.connections[-1].confirmed > moment

    def away(self, since: float) -> float:
        """The longest time between two connections, of those that ended after `since`."""
        served = [c for c in self.connections if c.accepted < math.inf]
        pairs = [(old, new) for old, new in itertools.pairwise(served) if new.accepted > since]
        return max((new.accepted - max(old.accepted, old.confirmed) for old, new in pairs), default=0)


class Fleet:
    def __init__(self, password: str):
        self.password, self.ended = password, threading.Event()
        self.devices = {f"device-{n}": Device(f"device-{n}", 4 + n % 2, password) for n in range(DEVICES)}
        self.answers: list[Answer] = []
        # The longest time that a ready pod took for an answer, retries included. Pods that a step ends do not count.
        self.waits: dict[str, float] = {}
        self.excused: set[str] = set()
        self.pods = kube.pods()
        self.threads = [threading.Thread(target=self.follow_pods, daemon=True)]
        for ordinal in range(PODS_MAX):
            self.threads.append(threading.Thread(target=self.ask, args=[f"rollcall-{ordinal}"], daemon=True))
        for thread in self.threads:
            thread.start()

    def visit(self, address: str) -> str:
        """Connects one more device, which does not come back."""
        client = f"visitor-{len(self.devices)}"
        self.devices[client] = Device(client, 5, self.password, address)
        return client

    def clients(self) -> list[str]:
        return [*self.devices, "never-seen"]

    def follow_pods(self) -> None:
        while not self.ended.wait(0.5):
            self.pods = kube.pods()

    def ask(self, name: str) -> None:
        """Asks one pod about one client after the other, each until there is an answer."""
        turn, since = 0, None
        while not self.ended.wait(ASK_EVERY_S):
            pod, clients, asked = self.pods.get(name), self.clients(), monotonic()
            counts = pod and pod.ready and name not in self.excused
            since = (since or asked) if counts else None
            client = clients[turn % len(clients)]
            online = self.status(pod.address, client) if pod and pod.address else None
            if since:
                self.waits[name] = max(self.waits.get(name, 0), monotonic() - since)
            if online is not None:
                self.answers.append(Answer(name, client, asked, monotonic(), online))
                turn, since = turn + 1, None

    def status(self, address: str, client: str) -> bool | None:
        account = base64.b64encode(f"admin:{self.password}".encode()).decode()
        connection = http.client.HTTPConnection(address, 8080, timeout=PATIENCE_S)
        try:
            connection.request("GET", f"/client-id/{client}/status", headers={"Authorization": f"Basic {account}"})
            response = connection.getresponse()
            return json.load(response)["online"] if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def all_served_since(self, moment: float) -> bool:
        return all(device.ended.is_set() or device.is_served_since(moment) for device in self.devices.values())

    def all_pods_agree(self) -> bool:
        """Every pod says `true` of each device that is there, and `false` of all others."""
        there = {client for client, device in self.devices.items() if not device.ended.is_set()}
        asked = itertools.product(kube.pods().values(), self.clients())
        return all(self.status(pod.address, client) is (client in there) for pod, client in asked)

    def wrong_answers(self) -> list[Answer]:
        assert all(thread.is_alive() for thread in self.threads), "an asker has died"
        connections = {client: device.connections for client, device in self.devices.items()}
        return [answer for answer in self.answers if answer.is_wrong(connections.get(answer.client, []))]

    def end(self) -> None:
        for part in [self, *self.devices.values()]:
            part.ended.set()
