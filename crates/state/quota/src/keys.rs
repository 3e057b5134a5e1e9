//! Lists every `[limits]` key with its scope and metric. Tests compare the list with [`crate::Limits`] and with the
//! reference page.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitScope {
    /// The configuration key is not a limit itself, but sets or modifies other limits.
    Setting,
    /// The limit applies to the whole cluster.
    Instance,
    Client,
    Node,
    /// The limit applies to each client IP address.
    Source,
    /// The limit applies to each packet or connection attempt.
    Packet,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitKey {
    pub key: &'static str,
    pub scope: LimitScope,
    pub description: &'static str,
    /// The metric that increases when the limit is reached, or empty if there is none.
    pub metric: &'static str,
}

const fn key(key: &'static str, scope: LimitScope, description: &'static str, metric: &'static str) -> LimitKey {
    LimitKey { key, scope, description, metric }
}

/// All keys, in the order of [`crate::Limits`].
pub const LIMIT_KEYS: [LimitKey; 34] = [
    key("preset", LimitScope::Setting, "a predefined set of limits; explicitly set keys override it", ""),
    key(
        "messages_per_second",
        LimitScope::Instance,
        "messages in and out, and queries, per second",
        r#"rollcall_quota_limited_total{kind="messages"}"#,
    ),
    key("burst_percent", LimitScope::Setting, "how far one second may exceed a rate limit, in percent", ""),
    key(
        "connections",
        LimitScope::Instance,
        "concurrent connections",
        r#"rollcall_quota_limited_total{kind="connections"}"#,
    ),
    key(
        "subscriptions",
        LimitScope::Instance,
        "concurrent subscriptions",
        r#"rollcall_quota_limited_total{kind="subscriptions"}"#,
    ),
    key(
        "connects_per_second",
        LimitScope::Instance,
        "CONNECTs per second",
        r#"rollcall_quota_limited_total{kind="connects"}"#,
    ),
    key(
        "subscribes_per_second",
        LimitScope::Instance,
        "SUBSCRIBEs per second",
        r#"rollcall_quota_limited_total{kind="subscribes"}"#,
    ),
    key(
        "unsubscribes_per_second",
        LimitScope::Instance,
        "UNSUBSCRIBEs per second",
        r#"rollcall_quota_limited_total{kind="unsubscribes"}"#,
    ),
    key(
        "will_connects_per_second",
        LimitScope::Instance,
        "CONNECTs with a will per second",
        r#"rollcall_quota_limited_total{kind="will_connects"}"#,
    ),
    key(
        "client_messages_per_second",
        LimitScope::Client,
        "messages published per second",
        r#"rollcall_quota_limited_total{kind="client_messages_per_second"}"#,
    ),
    key(
        "client_filters",
        LimitScope::Client,
        "topic filters",
        r#"rollcall_quota_limited_total{kind="client_filters"}"#,
    ),
    key(
        "client_queue_messages",
        LimitScope::Client,
        "queued messages",
        r#"rollcall_messages_dropped_total{reason="queue_full"}"#,
    ),
    key(
        "client_queue_bytes",
        LimitScope::Client,
        "bytes of queued messages",
        r#"rollcall_messages_dropped_total{reason="queue_full"}"#,
    ),
    key(
        "queue_full",
        LimitScope::Setting,
        "what happens to a message for a full queue",
        r#"rollcall_quota_limited_total{kind="queue_full"}"#,
    ),
    key("queue_qos0", LimitScope::Setting, "whether QoS 0 messages are queued for offline sessions", ""),
    key(
        "client_inflight",
        LimitScope::Client,
        "unacknowledged messages sent to the client, in addition to its Receive Maximum limit",
        r#"rollcall_quota_limited_total{kind="client_inflight"}"#,
    ),
    key(
        "client_connects_per_minute",
        LimitScope::Client,
        "connects per minute, to stop flapping",
        r#"rollcall_quota_limited_total{kind="client_connects_per_minute"}"#,
    ),
    key(
        "client_takeovers_per_minute",
        LimitScope::Client,
        "takeovers per minute, to stop two clients from competing for one id",
        r#"rollcall_quota_limited_total{kind="client_takeovers_per_minute"}"#,
    ),
    key(
        "session_expiry_max_s",
        LimitScope::Client,
        "session expiry in seconds",
        r#"rollcall_quota_limited_total{kind="session_expiry_max_s"}"#,
    ),
    key(
        "keep_alive_max_s",
        LimitScope::Client,
        "keep-alive in seconds",
        r#"rollcall_quota_limited_total{kind="keep_alive_max_s"}"#,
    ),
    key(
        "packet_bytes_max",
        LimitScope::Packet,
        "bytes of an MQTT packet",
        r#"rollcall_quota_limited_total{kind="packet_bytes_max"}"#,
    ),
    key(
        "payload_bytes_max",
        LimitScope::Packet,
        "bytes of a payload",
        r#"rollcall_quota_limited_total{kind="payload_bytes_max"}"#,
    ),
    key(
        "topic_bytes_max",
        LimitScope::Packet,
        "bytes of a topic or filter",
        r#"rollcall_quota_limited_total{kind="topic_bytes_max"}"#,
    ),
    key(
        "topic_levels_max",
        LimitScope::Packet,
        "levels of a topic or filter",
        r#"rollcall_quota_limited_total{kind="topic_levels_max"}"#,
    ),
    key(
        "client_id_bytes_max",
        LimitScope::Packet,
        "bytes of a client id",
        r#"rollcall_quota_limited_total{kind="client_id_bytes_max"}"#,
    ),
    key(
        "topic_alias_max",
        LimitScope::Client,
        "topic aliases",
        r#"rollcall_quota_limited_total{kind="topic_alias_max"}"#,
    ),
    key(
        "connect_timeout_ms",
        LimitScope::Packet,
        "milliseconds from opening the TCP connection until CONNECT",
        r#"rollcall_connections_unanswered_total{cause="connect_timeout"}"#,
    ),
    key(
        "auth_failures_per_minute",
        LimitScope::Source,
        "failed authentications per minute, HTTP and MQTT",
        r#"rollcall_quota_limited_total{kind="auth_failures"}"#,
    ),
    key(
        "retained_messages",
        LimitScope::Instance,
        "topics with a retained message",
        r#"rollcall_messages_dropped_total{reason="retained_limit"}"#,
    ),
    key(
        "retained_bytes",
        LimitScope::Instance,
        "bytes of retained messages",
        r#"rollcall_messages_dropped_total{reason="retained_limit"}"#,
    ),
    key(
        "inbox_bytes",
        LimitScope::Instance,
        "bytes of persistent sessions and their queued messages",
        r#"rollcall_quota_limited_total{kind="inbox_bytes"}"#,
    ),
    key(
        "event_streams",
        LimitScope::Node,
        "concurrent presence event streams",
        r#"rollcall_quota_limited_total{kind="event_streams"}"#,
    ),
    key(
        "long_polls",
        LimitScope::Node,
        "concurrent long-polling status queries",
        r#"rollcall_quota_limited_total{kind="long_polls"}"#,
    ),
    key(
        "pending_calls",
        LimitScope::Node,
        "pending calls to devices",
        r#"rollcall_quota_limited_total{kind="pending_calls"}"#,
    ),
];
