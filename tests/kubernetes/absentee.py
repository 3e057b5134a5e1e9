"""A persistent session whose client is away during each step, with an acknowledged message in its queue."""

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from socket import create_connection

from clients import remaining, text
from fleet import SERVICE

ANSWER_WITHIN_S = 20
TOPIC = text("absentee")
FIRST_ID = b"\0\1"

# Sends bytes, and returns so many of the answer.
Exchange = Callable[[bytes, int], bytes]


def packet(first: int, body: bytes) -> bytes:
    return bytes([first]) + remaining(len(body)) + body


class Absentee:
    def __init__(self, password: str):
        self.password, self.number = password, 0
        with self.connected("absentee", clean=False, present=False) as exchange:
            assert exchange(packet(0x82, FIRST_ID + TOPIC + b"\1"), 5) == packet(0x90, FIRST_ID + b"\1")

    @contextmanager
    def connected(self, client: str, clean: bool, present: bool) -> Iterator[Exchange]:
        with create_connection((SERVICE, 1883), ANSWER_WITHIN_S) as socket, socket.makefile("rb") as stream:

            def exchange(sent: bytes, length: int) -> bytes:
                socket.sendall(sent)
                return stream.read(length)

            head = text("MQTT") + struct.pack("!BBH", 4, 0xC2 if clean else 0xC0, 0)
            connack = exchange(packet(0x10, head + text(client) + text("admin") + text(self.password)), 4)
            assert connack == packet(0x20, bytes([present, 0])), f"{client} got {connack!r}"
            yield exchange
            assert not exchange(packet(0xE0, b""), 1), f"{client} got more than was sent"

    def message(self, packet_id: bytes) -> bytes:
        return packet(0x32, TOPIC + packet_id + bytes([self.number]))

    def queue(self) -> None:
        self.number += 1
        with self.connected("sender", clean=True, present=False) as exchange:
            assert exchange(self.message(FIRST_ID), 4) == packet(0x40, FIRST_ID)

    def collect(self) -> None:
        with self.connected("absentee", clean=False, present=True) as exchange:
            got = exchange(b"", len(self.message(FIRST_ID)))
            assert got == self.message(got[-3:-1]), f"message {self.number} is {got!r}"
            exchange(packet(0x40, got[-3:-1]), 0)
