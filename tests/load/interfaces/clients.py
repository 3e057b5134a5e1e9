"""Minimal MQTT and HTTP/1.1 clients. Each write reaches the server as one read, so its work is repeatable."""

import asyncio
import json
import re
from collections.abc import Iterable
from typing import Any

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, DISCONNECT = 0x82, 0x90, 0xA2, 0xB0, 0xE0
PINGREQ, PINGRESP = 0xC0, 0xD0
READ_BYTES = 1 << 16
UPGRADE = (
    b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
)


def text(value: str) -> bytes:
    return len(value).to_bytes(2) + value.encode()


def packet(first: int, body: bytes) -> bytes:
    """The body has less than 16 KiB."""
    high, low = divmod(len(body), 128)
    return bytes([first, low | 128, high] if high else [first, low]) + body


def publish(topic: str, payload: bytes, qos: int, packet_id: int, retain: bool = False) -> bytes:
    """With MQTT 5, the payload begins with the properties."""
    return packet(PUBLISH | qos << 1 | retain, text(topic) + (packet_id.to_bytes(2) if qos else b"") + payload)


def topic_of(body: bytes) -> str:
    return body[2 : 2 + int.from_bytes(body[:2])].decode()


class Mqtt:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.buffer = bytearray()
        self.version = 4

    def no_properties(self) -> bytes:
        return bytes(self.version == 5)

    def send(self, packets: Iterable[bytes]) -> None:
        self.writer.write(b"".join(packets))

    async def read(self) -> bytes:
        return await self.reader.read(READ_BYTES)

    async def receive(self, first: int, count: int = 1) -> list[bytes]:
        """Returns the bodies of the next packets, which must have the type of this first byte."""
        bodies = []
        while len(bodies) < count:
            if (body := self.take(first)) is not None:
                bodies.append(body)
            elif received := await self.read():
                self.buffer += received
            else:
                raise RuntimeError("the broker closed a connection")

        return bodies

    def take(self, first: int) -> bytes | None:
        if len(self.buffer) < 2 or len(self.buffer) < 2 + (self.buffer[1] >= 128):
            return None

        is_long = self.buffer[1] >= 128
        start = 2 + is_long
        end = start + (self.buffer[1] & 127) + (128 * self.buffer[2] if is_long else 0)
        if len(self.buffer) < end:
            return None
        if self.buffer[0] >> 4 != first >> 4:
            raise RuntimeError(f"received the unexpected packet {self.buffer[:end].hex()}")

        body = bytes(self.buffer[start:end])
        del self.buffer[:end]
        return body

    async def log_in(self, client_id: str, login: tuple[str, str], persistent: bool, will_topic: str = "") -> None:
        flags = 0xC0 | (0 if persistent else 0x02) | (0x2C if will_topic else 0)
        fields = [client_id, *([will_topic, "offline"] if will_topic else []), *login]
        header = text("MQTT") + bytes([self.version, flags, 0, 0]) + self.no_properties()
        self.send([packet(CONNECT, header + b"".join(map(text, fields)))])

        (connack,) = await self.receive(CONNACK)
        if connack[1] != 0:
            raise RuntimeError(f"{client_id} was rejected with the code {connack[1]}")

    async def subscribe(self, filters: list[str], qos: int) -> None:
        """Sends one packet for each filter, all at once."""
        requests = (self.no_properties() + text(one) + bytes([qos]) for one in filters)
        self.send(packet(SUBSCRIBE, number.to_bytes(2) + request) for number, request in enumerate(requests, 1))
        if any(suback[-1] != qos for suback in await self.receive(SUBACK, len(filters))):
            raise RuntimeError("a subscription was rejected")

    async def unsubscribe(self, filters: list[str]) -> None:
        self.send(packet(UNSUBSCRIBE, n.to_bytes(2) + text(one)) for n, one in enumerate(filters, 1))
        await self.receive(UNSUBACK, len(filters))

    async def ping(self) -> None:
        self.send([packet(PINGREQ, b"")])
        await self.receive(PINGRESP)

    async def take_messages(self, count: int, qos: int) -> list[bytes]:
        """Receives messages and acknowledges them together."""
        bodies = await self.receive(PUBLISH, count)
        packet_ids = [body[2 + len(topic_of(body)) :][:2] for body in bodies]
        if qos > 0:
            self.send(packet(PUBACK if qos == 1 else PUBREC, one) for one in packet_ids)
        if qos == 2:
            self.send(packet(PUBCOMP, one) for one in await self.receive(PUBREL, count))

        return bodies

    async def finish_publishes(self, count: int, qos: int) -> None:
        if qos == 1:
            await self.receive(PUBACK, count)
        if qos == 2:
            self.send(packet(PUBREL, one) for one in await self.receive(PUBREC, count))
            await self.receive(PUBCOMP, count)

    async def disconnect(self) -> None:
        self.send([packet(DISCONNECT, b"")])
        await self.reader.read()
        self.writer.close()


class MqttOverWebSocket(Mqtt):
    async def upgrade(self) -> None:
        self.writer.write(UPGRADE)
        await self.reader.readuntil(b"\r\n\r\n")

    def send(self, packets: Iterable[bytes]) -> None:
        data = b"".join(packets)
        length = bytes([0x80 | len(data)]) if len(data) < 126 else b"\xfe" + len(data).to_bytes(2)
        zero_mask = bytes(4)
        self.writer.write(b"\x82" + length + zero_mask + data)

    async def read(self) -> bytes:
        _, length = await self.reader.readexactly(2)
        if length >= 126:
            length = int.from_bytes(await self.reader.readexactly(2 if length == 126 else 8))

        return await self.reader.readexactly(length)


async def read_http(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    """Returns the head and the body of a request or a response."""
    head = await reader.readuntil(b"\r\n\r\n")
    if b"chunked" not in head:
        length = re.search(rb"(?i)content-length: (\d+)", head)
        return head, await reader.readexactly(int(length[1]) if length else 0)

    body = bytearray()
    while chunk := await read_chunk(reader):
        body += chunk

    return head, bytes(body)


async def read_chunk(reader: asyncio.StreamReader) -> bytes:
    length = int(await reader.readline(), 16)
    return (await reader.readexactly(length + 2))[:length]


class Http:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, authorization: str) -> None:
        self.reader, self.writer = reader, writer
        self.headers = f"Host: localhost\r\nAuthorization: {authorization}\r\nContent-Type: application/json\r\n"

    def send(self, method: str, path: str, body: Any = None) -> None:
        content = "" if body is None else json.dumps(body)
        request = f"{method} {path} HTTP/1.1\r\n{self.headers}Content-Length: {len(content)}\r\n\r\n{content}"
        self.writer.write(request.encode())

    async def receive(self) -> bytes:
        head, body = await read_http(self.reader)
        if not head.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(f"a request failed: {head.splitlines()[0]!r} {body!r}")

        return body

    async def request(self, method: str, path: str, body: Any = None) -> bytes:
        self.send(method, path, body)
        return await self.receive()
