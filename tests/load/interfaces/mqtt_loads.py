"""Loads over MQTT, which run against the peers too."""

import asyncio
from collections.abc import Awaitable, Callable

from .clients import Mqtt, publish, text
from .stage import Stage

PAIRS = 10
BURST = 16
CONCURRENT_DEVICES = 20
PAYLOAD = b'{"temp":21,"note":"%s"}' % (b"x" * 43)
PROPERTIES = b"\x03" + text("application/json") + b"".join(b"\x26" + text(key) + text("north") for key in "abc")


async def send_bursts(
    stage: Stage,
    publishers: list[Mqtt],
    subscribers: list[Mqtt],
    size: int,
    qos: int,
    retain: bool = False,
    payload: bytes = PAYLOAD,
) -> None:
    """In each round, every publisher sends one burst, and all clients finish their handshakes."""
    topics = [f"{stage.name}/{pair}/data" for pair in range(len(publishers))]
    bursts = [[publish(topic, payload, qos, number + 1, retain) for number in range(BURST)] for topic in topics]

    for _ in range(size // (len(publishers) * BURST)):
        for publisher, burst in zip(publishers, bursts, strict=True):
            publisher.send(burst)

        finishing = [publisher.finish_publishes(BURST, qos) for publisher in publishers]
        await asyncio.gather(*finishing, *(subscriber.take_messages(BURST, qos) for subscriber in subscribers))


async def messages(
    stage: Stage,
    size: int,
    listener: str = "mqtt",
    qos: int = 1,
    persistent: bool = False,
    retain: bool = False,
    payload: bytes = PAYLOAD,
    properties: bytes = b"",
) -> None:
    """In a cluster, the subscribers are on another node than the publishers."""
    version = 5 if properties else 4
    if properties:
        payload = bytes([len(properties)]) + properties + payload

    publishers = [await stage.mqtt(f"p{pair}", listener, 0, persistent, version=version) for pair in range(PAIRS)]
    subscribers = [await stage.mqtt(f"s{pair}", listener, 1, persistent, version=version) for pair in range(PAIRS)]
    for pair, subscriber in enumerate(subscribers):
        await subscriber.subscribe([f"{stage.name}/{pair}/+"], qos)

    with stage.measured():
        await send_bursts(stage, publishers, subscribers, size, qos, retain, payload)


async def short_subscriptions(stage: Stage, size: int) -> None:
    """Each client subscribes to a new filter, and unsubscribes from it."""
    clients = [await stage.mqtt(str(number)) for number in range(CONCURRENT_DEVICES)]

    async def visit(number: int) -> None:
        client = clients[number % len(clients)]
        filters = [f"{stage.name}/requests/{number}/reply"]
        await client.subscribe(filters, 1)
        await client.unsubscribe(filters)

    with stage.measured():
        await for_each_device(size, visit)


async def subscription_changes(stage: Stage, size: int, unsubscribes: bool = False) -> None:
    client = await stage.mqtt("gateway", persistent=True)
    filters = [f"{stage.name}/things/{number}/set" for number in range(size)]
    if unsubscribes:
        await client.subscribe(filters, 1)

    with stage.measured():
        await (client.unsubscribe(filters) if unsubscribes else client.subscribe(filters, 1))
        # The response waits for the search for retained messages, which follows the SUBACKs.
        await client.ping()


async def for_each_device(size: int, visit: Callable[[int], Awaitable[None]]) -> None:
    for first in range(0, size, CONCURRENT_DEVICES):
        await asyncio.gather(*map(visit, range(first, min(first + CONCURRENT_DEVICES, size))))


async def connects(stage: Stage, size: int, listener: str = "mqtt") -> None:
    async def visit(number: int) -> None:
        await (await stage.mqtt(str(number), listener, number)).disconnect()

    await visit(size)
    with stage.measured():
        await for_each_device(size, visit)


async def returns(stage: Stage, size: int) -> None:
    """Devices resume a session with a retained will, subscribe, report `online` and disconnect."""

    async def visit(number: int) -> None:
        prefix = f"devices/{stage.name}-{number}"
        device = await stage.mqtt(str(number), node=number, persistent=True, will_topic=f"{prefix}/status")
        await device.subscribe([f"{prefix}/commands"], 1)

        device.send([publish(f"{prefix}/status", b"online", 1, 1, retain=True)])
        await device.finish_publishes(1, 1)
        await device.disconnect()

    await for_each_device(size, visit)
    with stage.measured():
        await for_each_device(size, visit)
