"""Replaces the address in a generated sink or source, because a node connects to what it saves or tests."""

# For each type: the field with the address, and a function from `host:port` to that field's value.
ADDRESS_FIELDS = {
    "http": ("url", lambda address: f"http://{address}/"),
    "mqtt": ("url", lambda address: f"mqtt://{address}"),
    "postgres": ("url", lambda address: f"postgres://{address}/test"),
    "kafka": ("bootstrap_servers", lambda address: [address]),
    "rocketmq": ("endpoint", lambda address: address),
}


def confine(body: object, port: int) -> dict[str, object]:
    """Returns a body that is either invalid or names only this loopback port.

    >>> confine({"type": "kafka", "bootstrap_servers": ["a.invalid:1", "b.invalid:1"], "topic": "t"}, 7)
    {'type': 'kafka', 'bootstrap_servers': ['127.0.0.1:7'], 'topic': 't'}

    >>> confine({"type": "mqtt", "fallback_urls": ["mqtt://a.invalid"]}, 7)
    {'type': 'mqtt', 'url': 'mqtt://127.0.0.1:7'}

    >>> confine({"type": "postgres", "url": "postgres://127.0.0.1:7,a.invalid/b"}, 7)
    {'type': 'postgres', 'url': 'postgres://127.0.0.1:7/test'}

    A type that the table lacks is made invalid, and so are raw bytes, which could be any JSON:

    >>> confine({"type": "new", "host": "a.invalid"}, 7)
    {'type': 'invalid', 'host': 'a.invalid'}
    >>> confine(b'{"type": "http", "url": "http://a.invalid/"}', 7)
    {}
    """
    if not isinstance(body, dict):
        return {}
    known = ADDRESS_FIELDS.get(str(body.get("type")))
    if known is None:
        return {**body, "type": "invalid"}
    field, value_for = known
    kept = {name: value for name, value in body.items() if name != "fallback_urls"}
    return {**kept, field: value_for(f"127.0.0.1:{port}")}


def confine_webhook(body: object, port: int) -> dict[str, object]:
    """Returns the setup of an alert rule whose webhook, if it has one, is on this loopback port.

    >>> confine_webhook({"rule": {}, "webhook": {"url": "http://a.invalid/", "skip_test": True}}, 7)
    {'rule': {}, 'webhook': {'url': 'http://127.0.0.1:7/', 'skip_test': True}}
    >>> confine_webhook({"webhook": ["http://a.invalid/", None]}, 7)
    {'webhook': None}
    """
    if not isinstance(body, dict):
        return {}
    webhook = body.get("webhook")
    return {**body, "webhook": {**webhook, "url": f"http://127.0.0.1:{port}/"} if isinstance(webhook, dict) else None}


def confine_manifest(body: object) -> dict[str, object]:
    """Returns a body without planned changes. The node validates its sinks and sources, but stores none.

    >>> confine_manifest({"prune": True, "planned": [{"section": "sinks", "name": "a"}]})
    {'prune': True, 'planned': []}
    """
    if not isinstance(body, dict):
        return {}
    return {**body, "planned": []} if isinstance(body.get("planned"), list) else body
