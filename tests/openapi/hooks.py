"""Adapts the requests that Schemathesis generates."""

import os

import schemathesis

from loopback import confine, confine_manifest, confine_webhook

# The node's own HTTP port: the only address that a generated sink or source may name.
TARGET_PORT = int(os.environ["CONNECTOR_TARGET_PORT"])
# No device connects, so a call with `wait` lasts until its deadline.
CALL_TIMEOUT_MS = 100

# The description declares the body of an identity import as bytes.
schemathesis.serializer.alias("application/x-ndjson", "application/octet-stream")


@schemathesis.hook
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, _kwargs: dict[str, object]) -> None:
    """Runs for every request of every phase, unlike the hooks that change generated values."""
    takes_settings = case.path.startswith(("/api/v1/sinks", "/api/v1/sources")) and not case.path.endswith("/resync")
    if takes_settings and case.operation.body:
        case.body = confine(case.body, TARGET_PORT)
        case.media_type = "application/json"
    if case.path == "/api/v1/manifest/settings":
        case.body = confine_manifest(case.body)
        case.media_type = "application/json"
    if case.path == "/api/v1/alert-rules/{name}/setup":
        case.body = confine_webhook(case.body, TARGET_PORT)
        case.media_type = "application/json"
    if case.path.endswith("/call") and isinstance(case.body, dict) and case.body.get("wait") is True:
        case.body = case.body | {"timeout_ms": CALL_TIMEOUT_MS}
    query = case.query if isinstance(case.query, dict) else {}
    if case.path == "/clients/{id}/call" and "wait" in query:
        query["timeout_ms"] = CALL_TIMEOUT_MS
    if case.path == "/client-id/{id}/status" and "wait" in query and "for" in query:
        query["wait"] = 0
