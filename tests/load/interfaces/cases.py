"""One case for each interface, with the peer or the floor that it is compared with."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from . import device_loads, http_loads, sink_loads
from .mqtt_loads import PROPERTIES, connects, messages, returns, short_subscriptions, subscription_changes
from .stage import Stage

Load = Callable[[Stage, int], Awaitable[None]]


@dataclass(frozen=True)
class Reference:
    """Without a name, the load runs on each peer that is installed, and the fastest one counts."""

    load: Load
    name: str = ""


@dataclass(frozen=True)
class Case:
    name: str
    load: Load
    # The operations of the small input. The large one has ten times as many.
    size: int
    reference: Reference
    # The operations whose system calls are counted, or 0 for none.
    counted_size: int = 0
    nodes: int = 1


def beside_peers(name: str, load: Load, size: int, counted_size: int, nodes: int = 1) -> Case:
    return Case(name, load, size, Reference(load), counted_size, nodes)


def sink_case(name: str, target: Callable, counted_size: int = 0) -> Case:
    return Case(f"sink: {name}", partial(sink_loads.sink, target=target), 3200, A_MESSAGE, counted_size)


def sqlite(work: str) -> Reference:
    return Reference(partial(device_loads.in_sqlite, work=work), f"SQLite {work}")


A_MESSAGE = Reference(messages)
HEALTH = partial(http_loads.requests, method="GET", path="/healthz", listener="admin")
AN_EMPTY_REQUEST = Reference(HEALTH, "GET /healthz")
OVER_TLS = partial(messages, listener="mqtts")
STATUS = partial(http_loads.requests, method="GET", path="/client-id/{name}-{number}/status")

CASES = [
    beside_peers("messages: TCP", messages, 16_000, 1600),
    beside_peers("messages: QoS 0", partial(messages, qos=0), 16_000, 0),
    beside_peers("messages: QoS 2", partial(messages, qos=2), 16_000, 0),
    beside_peers("messages: MQTT 5", partial(messages, properties=PROPERTIES), 16_000, 0),
    beside_peers("messages: 12 KB", partial(messages, payload=bytes(12_000)), 3200, 0),
    beside_peers("subscribe and unsubscribe", short_subscriptions, 2000, 0),
    beside_peers("messages: TLS", OVER_TLS, 16_000, 1600),
    beside_peers("messages: WebSocket", partial(messages, listener="ws"), 16_000, 1600),
    Case("messages: QUIC", partial(messages, listener="quic"), 3200, Reference(OVER_TLS), 1600),
    beside_peers("messages: persistent QoS 1", partial(messages, persistent=True), 8000, 1600),
    beside_peers("messages: persistent QoS 2", partial(messages, qos=2, persistent=True), 8000, 1600),
    beside_peers("messages: retained", partial(messages, retain=True), 8000, 1600),
    beside_peers("pipelined subscribes", subscription_changes, 2500, 2500),
    beside_peers("pipelined unsubscribes", partial(subscription_changes, unsubscribes=True), 2500, 2500),
    beside_peers("connects", connects, 500, 100),
    beside_peers("connects: TLS", partial(connects, listener="mqtts"), 200, 0),
    Case("HTTP status", STATUS, 2000, AN_EMPTY_REQUEST, 200),
    Case("HTTP batch status", http_loads.batch_status, 100_000, sqlite("lookup"), 10_000),
    Case("HTTP publish", http_loads.publishes, 1000, AN_EMPTY_REQUEST, 200),
    Case("event stream", http_loads.event_stream, 1600, A_MESSAGE, 400),
    Case("calls", http_loads.calls, 1000, AN_EMPTY_REQUEST, 200),
    Case("rule", sink_loads.rule, 16_000, A_MESSAGE, 1600),
    sink_case("HTTP", sink_loads.webhook, 320),
    sink_case("republish", sink_loads.republish, 800),
    sink_case("MQTT", sink_loads.bridge, 800),
    sink_case("PostgreSQL", partial(sink_loads.test_server, kind="postgres")),
    sink_case("Kafka", partial(sink_loads.test_server, kind="kafka")),
    sink_case("RocketMQ", partial(sink_loads.test_server, kind="rocketmq")),
    Case("import", device_loads.import_devices, 10_000, sqlite("insert"), 2000),
    Case("roll call", device_loads.roll_call, 10_000, sqlite("export"), 2000),
    Case("backup", device_loads.backup, 10_000, sqlite("export"), 2000),
    Case("restore", device_loads.restore, 10_000, sqlite("insert"), 2000),
    beside_peers("three nodes: messages", messages, 16_000, 1600, nodes=3),
    beside_peers("three nodes: returning devices", returns, 300, 0, nodes=3),
]

# The cases whose functions a release build places together.
HOT_CASES = {
    *(f"messages: {kind}" for kind in ("TCP", "QoS 0", "QoS 2", "MQTT 5", "12 KB", "TLS", "WebSocket")),
    "subscribe and unsubscribe",
    "HTTP status",
}
