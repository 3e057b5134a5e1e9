"""Loads on the data port."""

import re
from typing import Any

from .clients import publish, read_chunk, topic_of
from .mqtt_loads import for_each_device
from .stage import Stage

CONNECTIONS = 10
BATCH_IDS = 1000


async def requests(stage: Stage, size: int, method: str, path: str, body: Any = None, listener: str = "http") -> None:
    """The path may contain `{name}` and `{number}`."""
    connections = [await stage.http(listener) for _ in range(CONNECTIONS)]

    with stage.measured():
        for first in range(0, size, CONNECTIONS):
            for number, connection in enumerate(connections, first):
                connection.send(method, path.format(name=stage.name, number=number), body)
            for connection in connections:
                await connection.receive()


async def publishes(stage: Stage, size: int) -> None:
    subscriber = await stage.mqtt("backend")
    await subscriber.subscribe([f"{stage.name}/+"], 0)

    await requests(stage, size, "POST", "/topics/{name}%2F{number}?qos=1", {"temp": 21})
    await subscriber.take_messages(size, 0)


async def batch_status(stage: Stage, size: int) -> None:
    connection = await stage.http()
    await stage.mqtt("0")
    ids = [f"{stage.name}-{number}" for number in range(size)]

    with stage.measured():
        for first in range(0, size, BATCH_IDS):
            await connection.request("POST", "/client-ids/status", {"client_ids": ids[first : first + BATCH_IDS]})


async def read_events(stage: Stage, query: str, pattern: bytes, count: int) -> list[bytes]:
    """Reads an event stream until the pattern has matched this often."""
    connection = await stage.http()
    connection.send("GET", f"/presence/events?prefix={stage.name}-{query}")
    await connection.reader.readuntil(b"\r\n\r\n")

    found = []
    while len(found) < count:
        found += re.findall(pattern, await read_chunk(connection.reader))

    return found


async def event_stream(stage: Stage, size: int) -> None:
    """Resumes a stream that has missed connects and disconnects."""

    async def visit(number: int) -> None:
        await (await stage.mqtt(str(number))).disconnect()

    position, *_ = await read_events(stage, "", rb"id: (.+)", 1)
    await for_each_device(size // 2, visit)

    with stage.measured():
        await read_events(stage, f"&from={position.decode()}", rb"event: client_", size)


async def calls(stage: Stage, size: int) -> None:
    callers = [await stage.http() for _ in range(CONNECTIONS)]
    devices = [await stage.mqtt(str(number)) for number in range(CONNECTIONS)]
    for number, device in enumerate(devices):
        await device.subscribe([f"{stage.name}/{number}/+"], 0)

    with stage.measured():
        for _ in range(size // CONNECTIONS):
            for number, caller in enumerate(callers):
                caller.send("POST", f"/clients/{stage.name}-{number}/call?topic={stage.name}/{number}/:id", "on")
            for device in devices:
                (call,) = await device.take_messages(1, 0)
                device.send([publish(f"{topic_of(call)}/reply", b"done", 0, 0)])
            for caller in callers:
                await caller.receive()
