"""Rules and sinks. A sink's cost includes the QoS 1 message that becomes its record."""

import asyncio
import json
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from typing import Any

from cluster import HOST

from .clients import Mqtt, read_http
from .mqtt_loads import PAIRS, messages, send_bursts
from .stage import POLL_INTERVAL_S, Stage, start_peer

SERVE = ["cargo", "run", "--quiet", "--package", "rollcall-test-servers", "--example", "serve"]

# The settings of a sink, and a function that waits until it has delivered all records.
Target = tuple[dict[str, Any], Callable[[], Awaitable[object]]]


async def add_rule(stage: Stage, condition: str) -> None:
    sql = f"SELECT clientid, payload.temp AS temp FROM '{stage.name}/+/data' WHERE {condition}"
    await stage.set_resource("rules", {"sql": sql, "dialect": "rollcall", "sinks": [stage.name]})


async def rule(stage: Stage, size: int) -> None:
    """The rule reads the JSON payload of every message, and selects none."""
    await stage.set_resource("sinks", {"type": "republish", "topic": "unused"})
    await add_rule(stage, "payload.temp > 30")

    await messages(stage, size)


async def webhook(stage: Stage, size: int) -> Target:
    received = asyncio.Semaphore(0)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        stage.stack.callback(writer.close)
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while await read_http(reader):
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
                received.release()

    async def wait() -> None:
        for _ in range(size):
            await received.acquire()

    server = await asyncio.start_server(serve, HOST)
    stage.stack.callback(server.close)
    return {"type": "http", "url": f"http://{HOST}:{server.sockets[0].getsockname()[1]}/"}, wait


async def subscribed(stage: Stage, subscriber: Mqtt, settings: dict[str, Any], size: int) -> Target:
    await subscriber.subscribe([f"out/{stage.name}"], 0)
    return {**settings, "topic": f"out/{stage.name}"}, lambda: subscriber.take_messages(size, 0)


async def republish(stage: Stage, size: int) -> Target:
    return await subscribed(stage, await stage.mqtt("backend"), {"type": "republish"}, size)


async def bridge(stage: Stage, size: int) -> Target:
    peer = start_peer(stage.stack.enter_context(ExitStack()), "Mosquitto", stage.cluster.output)
    remote = Stage(peer, stage.meter, stage.stack)

    settings = {"type": "mqtt", "url": f"mqtt://{remote.address('mqtt')}"}
    return await subscribed(stage, await remote.mqtt("backend"), settings, size)


async def test_server(stage: Stage, size: int, kind: str) -> Target:
    """The server stops when its standard input is closed."""
    server = stage.stack.enter_context(subprocess.Popen([*SERVE, kind], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    if not (settings := server.stdout.readline()).startswith(b"{"):
        raise RuntimeError(f"cannot start {kind}; install PostgreSQL, and run tests/servers/install")
    admin = await stage.http("admin")

    async def wait() -> None:
        while json.loads(await admin.request("GET", f"/api/v1/sinks/{stage.name}/status"))["delivered"] < size:
            await asyncio.sleep(POLL_INTERVAL_S)

    return json.loads(settings), wait


async def sink(stage: Stage, size: int, target: Callable[[Stage, int], Awaitable[Target]]) -> None:
    """The sink is enabled once it has all records, so that the sizes of its batches do not depend on timing."""
    settings, wait = await target(stage, size)
    await stage.set_resource("sinks", {**settings, "enabled": False})
    await add_rule(stage, "payload.temp > 0")
    publishers = [await stage.mqtt(f"p{pair}") for pair in range(PAIRS)]

    with stage.measured():
        await send_bursts(stage, publishers, [], size, 1)
        await stage.set_resource("sinks", settings)
        await wait()
