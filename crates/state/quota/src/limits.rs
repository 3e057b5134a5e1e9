//! The `[limits]` section of the configuration, with defaults and validation.

use rollcall_types::QueuePolicy;
use serde::{Deserialize, Serialize};

/// The largest packet that fits in one message between two nodes. MQTT itself allows more (MQTT 5.0, 1.5.5).
pub const PACKET_BYTES_MAX: u32 = 16_000_000;
/// The largest configurable rate limit.
pub const LIMIT_PER_SECOND_MAX: u32 = 100_000_000;
/// The limit on topic filters per client in the `tdmq` preset.
pub const PRESET_CLIENT_FILTERS: u32 = 30;
/// The lowest limit on connects, subscribes and unsubscribes per second in the `tdmq` preset.
pub const PRESET_RATE_MIN: u32 = 100;
/// The limit on connects with a will per second in the `tdmq` preset.
pub const PRESET_WILL_CONNECTS_PER_SECOND: u32 = 100;

/// The maximum length of an MQTT string (MQTT 5.0, 1.5.4).
pub const STRING_BYTES_MAX: u32 = 65_535;
const BURST_PERCENT_MAX: u32 = 1_000;
const PRESET_CONNECTIONS_MAX: u32 = u32::MAX / PRESET_CLIENT_FILTERS;
const MEMORY_QUEUE_DEFAULT: QueueSize = QueueSize { messages: 1_000, bytes: 64 << 20 };

/// The limits of one client's queue. 0 disables a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueSize {
    pub messages: u32,
    pub bytes: u32,
}

/// A predefined set of limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Preset {
    #[default]
    None,
    /// The limits of the hosted broker TDMQ for MQTT, derived from the `connections` limit.
    Tdmq,
}

/// All configurable limits. 0 disables a limit, unless its field says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// A predefined set of limits. Explicitly set limits override it.
    pub preset: Preset,
    /// Cluster-wide: incoming messages, outgoing messages and queries per second.
    pub messages_per_second: u32,
    /// The percentage by which traffic may exceed a rate limit within a single second.
    pub burst_percent: u32,
    /// Cluster-wide: concurrent connections.
    pub connections: u32,
    /// Cluster-wide: concurrent subscriptions.
    pub subscriptions: u32,
    /// Cluster-wide: CONNECTs per second.
    pub connects_per_second: u32,
    /// Cluster-wide: SUBSCRIBEs per second.
    pub subscribes_per_second: u32,
    /// Cluster-wide: UNSUBSCRIBEs per second.
    pub unsubscribes_per_second: u32,
    /// Cluster-wide: CONNECTs with a will per second.
    pub will_connects_per_second: u32,
    /// Per client: published messages per second.
    pub client_messages_per_second: u32,
    /// Per client: topic filters.
    pub client_filters: u32,
    /// Per client: queued messages. The default depends on the kind of queue.
    pub client_queue_messages: Option<u32>,
    /// Per client: bytes of queued messages. The default depends on the kind of queue.
    pub client_queue_bytes: Option<u32>,
    /// What happens to a new message when a client's queue is full.
    pub queue_full: QueuePolicy,
    /// Whether QoS 0 messages are queued for offline persistent sessions.
    pub queue_qos0: bool,
    /// Per client: unacknowledged outgoing messages, capped by the client's Receive Maximum. 0 means an adaptive
    /// window in MQTT 3 and the Receive Maximum in MQTT 5.
    pub client_inflight: u32,
    /// Per client id: connects per minute, to stop flapping.
    pub client_connects_per_minute: u32,
    /// Per client id: takeovers per minute, to stop two clients from competing for one id.
    pub client_takeovers_per_minute: u32,
    pub session_expiry_max_s: u32,
    pub keep_alive_max_s: u32,
    pub packet_bytes_max: u32,
    pub payload_bytes_max: u32,
    pub topic_bytes_max: u32,
    pub topic_levels_max: u32,
    pub client_id_bytes_max: u32,
    /// Per client: topic aliases.
    pub topic_alias_max: u32,
    /// The time allowed from opening the TCP connection until CONNECT.
    pub connect_timeout_ms: u32,
    /// Per source address: failed HTTP and MQTT authentications per minute.
    pub auth_failures_per_minute: u32,
    /// Cluster-wide: topics with a retained message. [`crate::RetainedSize`] has the default.
    pub retained_messages: Option<u32>,
    /// Cluster-wide: bytes of retained messages. [`crate::RetainedSize`] has the default.
    pub retained_bytes: Option<u64>,
    /// Cluster-wide: bytes of persistent sessions and their queued messages. [`crate::default_inbox_bytes`] has the
    /// default.
    pub inbox_bytes: Option<u64>,
    /// Per node: concurrent presence event streams.
    pub event_streams: u32,
    /// Per node: concurrent long-polling status queries.
    pub long_polls: u32,
    /// Per node: pending calls to devices.
    pub pending_calls: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            preset: Preset::None,
            messages_per_second: 0,
            burst_percent: 10,
            connections: 0,
            subscriptions: 0,
            connects_per_second: 0,
            subscribes_per_second: 0,
            unsubscribes_per_second: 0,
            will_connects_per_second: 0,
            client_messages_per_second: 0,
            client_filters: 0,
            client_queue_messages: None,
            client_queue_bytes: None,
            queue_full: QueuePolicy::Wait,
            queue_qos0: false,
            client_inflight: 0,
            client_connects_per_minute: 0,
            client_takeovers_per_minute: 120,
            session_expiry_max_s: 0,
            keep_alive_max_s: 0,
            packet_bytes_max: 1_048_576,
            payload_bytes_max: 1_048_576,
            topic_bytes_max: 1_024,
            topic_levels_max: 128,
            client_id_bytes_max: STRING_BYTES_MAX,
            topic_alias_max: 32,
            connect_timeout_ms: 10_000,
            auth_failures_per_minute: 60,
            retained_messages: None,
            retained_bytes: None,
            inbox_bytes: None,
            event_streams: 1_000,
            long_polls: 10_000,
            pending_calls: 10_000,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LimitsError {
    #[error("preset \"tdmq\" derives its limits from connections, so connections must be set")]
    PresetWithoutConnections,
    /// A value is unreasonably large or exceeds what the protocol can carry.
    #[error("{key} must be at most {most}, but is {value}")]
    TooLarge {
        /// The key in `[limits]`.
        key: &'static str,
        most: u32,
        value: u32,
    },
    #[error("payload_bytes_max ({payload}) must not exceed packet_bytes_max ({packet})")]
    PayloadAbovePacket { payload: u32, packet: u32 },
    #[error("client_queue_messages and client_queue_bytes must not both be 0: the queue would be unbounded")]
    UnboundedQueue,
    /// The limit is so low that dividing it equally among the nodes would give each node zero.
    #[error(
        "{key} is {limit}, which is too low to divide among {nodes} nodes: set at least {nodes}, or 0 for no limit"
    )]
    BelowNodeCount {
        /// The key in `[limits]`.
        key: &'static str,
        limit: u32,
        nodes: u32,
    },
}

impl Limits {
    /// Validates the values and their combinations, and returns the first error.
    pub fn validate(&self) -> Result<(), LimitsError> {
        if self.preset == Preset::Tdmq {
            if self.connections == 0 {
                return Err(LimitsError::PresetWithoutConnections);
            }
            ensure_at_most("connections", self.connections, PRESET_CONNECTIONS_MAX)?;
        }

        for (key, value) in self.cluster_rates() {
            ensure_at_most(key, value, LIMIT_PER_SECOND_MAX)?;
        }

        ensure_at_most("burst_percent", self.burst_percent, BURST_PERCENT_MAX)?;
        if self.client_queue_messages == Some(0) && self.client_queue_bytes == Some(0) {
            return Err(LimitsError::UnboundedQueue);
        }

        ensure_at_most("topic_alias_max", self.topic_alias_max, u32::from(u16::MAX))?;
        ensure_at_most("client_inflight", self.client_inflight, STRING_BYTES_MAX)?;
        ensure_at_most("keep_alive_max_s", self.keep_alive_max_s, u32::from(u16::MAX))?;
        ensure_at_most("packet_bytes_max", self.packet_bytes_max, PACKET_BYTES_MAX)?;
        ensure_at_most("payload_bytes_max", self.payload_bytes_max, PACKET_BYTES_MAX)?;
        ensure_at_most("topic_bytes_max", self.topic_bytes_max, STRING_BYTES_MAX)?;
        ensure_at_most("client_id_bytes_max", self.client_id_bytes_max, STRING_BYTES_MAX)?;

        if self.packet_bytes_max > 0 && self.payload_bytes_max > self.packet_bytes_max {
            let payload = self.payload_bytes_max;
            let packet = self.packet_bytes_max;
            return Err(LimitsError::PayloadAbovePacket { payload, packet });
        }

        Ok(())
    }

    /// Like [`Self::validate`], and also checks that each of `nodes` nodes gets a nonzero share of the cluster-wide
    /// rates, connections and subscriptions.
    pub fn validate_for(&self, nodes: u32) -> Result<(), LimitsError> {
        self.validate()?;

        let too_low = |(_, limit): &(&str, u32)| *limit > 0 && *limit < nodes;
        let limits = self.effective();
        let levels = [("connections", limits.connections), ("subscriptions", limits.subscriptions)];
        match limits.cluster_rates().into_iter().chain(levels).find(too_low) {
            Some((key, limit)) => Err(LimitsError::BelowNodeCount { key, limit, nodes }),
            None => Ok(()),
        }
    }

    /// Returns the limits with the preset's values in place of any that are 0.
    #[must_use]
    pub fn effective(&self) -> Limits {
        let mut limits = self.clone();
        if self.preset == Preset::Tdmq {
            let rate = (self.connections / 100).max(PRESET_RATE_MIN);
            set_if_zero(&mut limits.connects_per_second, rate);
            set_if_zero(&mut limits.subscribes_per_second, rate);
            set_if_zero(&mut limits.unsubscribes_per_second, rate);
            set_if_zero(&mut limits.will_connects_per_second, PRESET_WILL_CONNECTS_PER_SECOND);
            set_if_zero(&mut limits.client_filters, PRESET_CLIENT_FILTERS);
            set_if_zero(&mut limits.subscriptions, self.connections.saturating_mul(PRESET_CLIENT_FILTERS));
        }

        limits
    }

    /// Returns the limits of a queue in a node's memory.
    #[must_use]
    pub fn memory_queue(&self) -> QueueSize {
        QueueSize {
            messages: self.client_queue_messages.unwrap_or(MEMORY_QUEUE_DEFAULT.messages),
            bytes: self.client_queue_bytes.unwrap_or(MEMORY_QUEUE_DEFAULT.bytes),
        }
    }

    /// Returns the limits of a persistent session's queue. By default, only the session storage limits it.
    #[must_use]
    pub fn persistent_queue(&self) -> QueueSize {
        QueueSize { messages: self.client_queue_messages.unwrap_or(0), bytes: self.client_queue_bytes.unwrap_or(0) }
    }

    fn cluster_rates(&self) -> [(&'static str, u32); 5] {
        [
            ("messages_per_second", self.messages_per_second),
            ("connects_per_second", self.connects_per_second),
            ("subscribes_per_second", self.subscribes_per_second),
            ("unsubscribes_per_second", self.unsubscribes_per_second),
            ("will_connects_per_second", self.will_connects_per_second),
        ]
    }
}

fn set_if_zero(limit: &mut u32, number: u32) {
    if *limit == 0 {
        *limit = number;
    }
}

fn ensure_at_most(key: &'static str, value: u32, most: u32) -> Result<(), LimitsError> {
    if value > most { Err(LimitsError::TooLarge { key, most, value }) } else { Ok(()) }
}
