//! The limits that apply to a connection, and their defaults.

use crate::ClientLimit;
use std::num::NonZeroU16;

/// The initial limit on in-flight QoS 1 and 2 messages to an MQTT 3 client.
pub const INFLIGHT_V3: u16 = 16;

/// The limits for one listener's connections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum time from the opening of the socket to a complete CONNECT, in milliseconds; 0 disables the timeout.
    pub connect_timeout_ms: u64,
    /// The longest keep-alive that an MQTT 5 client may use, in seconds (Server Keep Alive); 0 means no limit. MQTT 3
    /// clients keep the value that they request, because MQTT 3 has no way for the server to override it.
    pub keep_alive_max_s: u16,
    /// Whether the node's fixed timeouts may close a connection before its keep-alive has expired.
    pub transport_timeouts: bool,
    /// The longest session expiry that a client may use, in seconds. With 0 there is no limit: MQTT 5 clients get the
    /// expiry they request, and persistent MQTT 3 sessions never expire.
    pub session_expiry_max_s: u32,
    /// Whether a denied MQTT 3 publish is acknowledged, instead of closing the connection.
    pub acknowledges_denied_publishes: bool,
    /// Largest packet accepted, in bytes, announced to MQTT 5 clients (Maximum Packet Size).
    pub packet_bytes_max: u32,
    /// Largest payload accepted, in bytes; 0 means no limit.
    pub payload_bytes_max: u32,
    /// Longest topic name or filter accepted, in bytes; 0 means no limit.
    pub topic_bytes_max: usize,
    /// Maximum number of levels in a topic name or filter; 0 means no limit.
    pub topic_levels_max: usize,
    /// Longest client id accepted, in bytes.
    pub client_id_bytes_max: usize,
    /// Maximum number of in-flight QoS 1 and 2 messages from an MQTT 5 client (Receive Maximum). At least 1.
    pub receive_maximum: u16,
    /// Maximum number of topic aliases that an MQTT 5 client may use (Topic Alias Maximum); 0 disables aliases.
    pub topic_alias_maximum: u16,
    /// Limit on in-flight QoS 1 and 2 messages to a client, applied in addition to its Receive Maximum. With `None`,
    /// MQTT 3 clients get an adaptive window and MQTT 5 clients get their Receive Maximum.
    pub client_inflight: Option<NonZeroU16>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connect_timeout_ms: 10_000,
            keep_alive_max_s: 0,
            transport_timeouts: false,
            session_expiry_max_s: 0,
            acknowledges_denied_publishes: false,
            packet_bytes_max: 1024 * 1024,
            payload_bytes_max: 1024 * 1024,
            topic_bytes_max: 1024,
            topic_levels_max: 128,
            client_id_bytes_max: 65_535,
            receive_maximum: 1024,
            topic_alias_maximum: 32,
            client_inflight: None,
        }
    }
}

impl Limits {
    /// Returns the requested session expiry, capped at the configured maximum.
    #[must_use]
    pub fn session_expiry_s(&self, asked_s: u32) -> u32 {
        if self.session_expiry_max_s == 0 { asked_s } else { asked_s.min(self.session_expiry_max_s) }
    }

    /// Returns true if a topic name or filter is within the length and level limits.
    #[must_use]
    pub fn topic_fits(&self, topic: &str) -> bool {
        (self.topic_bytes_max == 0 || topic.len() <= self.topic_bytes_max)
            && (self.topic_levels_max == 0
                || topic.len() < self.topic_levels_max
                || rollcall_types::topic_levels(topic) <= self.topic_levels_max)
    }

    /// Returns the limit that a topic name or filter exceeds, if any.
    #[must_use]
    pub fn exceeded_topic_limit(&self, topic: &str) -> Option<ClientLimit> {
        if self.topic_bytes_max > 0 && topic.len() > self.topic_bytes_max {
            return Some(ClientLimit::TopicBytes);
        }
        (!self.topic_fits(topic)).then_some(ClientLimit::TopicLevels)
    }

    #[must_use]
    pub fn payload_fits(&self, payload: &[u8]) -> bool {
        self.payload_bytes_max == 0 || u32::try_from(payload.len()).is_ok_and(|len| len <= self.payload_bytes_max)
    }
}
