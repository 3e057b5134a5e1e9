//! Packets to a client, independent of the protocol version.

use crate::{Auth, OutgoingPublish, ReasonCode};
use rollcall_types::QoS;
use std::{num::NonZeroU16, sync::Arc};

/// A packet to a client. For MQTT 3, the encoder omits the fields that only MQTT 5 has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outgoing {
    ConnAck(Box<ConnAck>),
    Publish(OutgoingPublish),
    PubAck(NonZeroU16, ReasonCode),
    PubRec(NonZeroU16, ReasonCode),
    PubRel(NonZeroU16, ReasonCode),
    PubComp(NonZeroU16, ReasonCode),
    /// SUBACK, with one result per filter.
    SubAck(NonZeroU16, Vec<SubscribeResult>),
    /// UNSUBACK, with one result per filter. The results are not sent to MQTT 3 clients.
    UnsubAck(NonZeroU16, Vec<UnsubscribeResult>),
    PingResp,
    /// AUTH (MQTT 5 only).
    Auth(Box<Auth>),
    /// DISCONNECT (MQTT 5 only).
    Disconnect {
        code: ReasonCode,
        /// A space-separated list of servers to use instead of a draining node (MQTT 5.0, 4.13).
        server_reference: Option<Arc<str>>,
        /// The Reason String; empty if none is sent.
        reason_string: &'static str,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnAck {
    pub code: ReasonCode,
    pub session_present: bool,
    /// The client id that the broker assigned (MQTT 5).
    pub assigned_client_id: Option<String>,
    /// The effective keep-alive in seconds, if it differs from the requested one.
    pub server_keep_alive_s: Option<u16>,
    /// The effective session expiry in seconds, if it differs from the requested one.
    pub session_expiry_s: Option<u32>,
    /// Receive Maximum of the broker.
    pub receive_maximum: u16,
    /// Maximum Packet Size of the broker, in bytes.
    pub packet_bytes_max: u32,
    /// Topic Alias Maximum of the broker.
    pub topic_alias_maximum: u16,
    /// The authentication method from CONNECT and the final authentication data for the client (MQTT 5).
    pub authentication: Option<(String, Vec<u8>)>,
    /// The Reason String of a rejection (MQTT 5); empty if none is sent.
    pub reason_string: &'static str,
}

impl ConnAck {
    /// Creates a CONNACK that rejects the connection.
    #[must_use]
    pub fn refused(code: ReasonCode, reason_string: &'static str) -> Self {
        ConnAck {
            code,
            session_present: false,
            assigned_client_id: None,
            server_keep_alive_s: None,
            session_expiry_s: None,
            receive_maximum: u16::MAX,
            packet_bytes_max: 0,
            topic_alias_maximum: 0,
            authentication: None,
            reason_string,
        }
    }
}

/// The result for one filter of a SUBSCRIBE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubscribeResult {
    Granted {
        /// The granted QoS, which equals the requested one.
        qos: QoS,
        /// True if the session had no subscription with this filter. This affects whether retained messages are sent.
        is_new: bool,
    },
    Refused(ReasonCode),
    /// The `$where` condition has a syntax error. The reason code is 0x83.
    InvalidCondition {
        /// The position of the error in characters, starting at 1.
        position: u32,
        problem: &'static str,
    },
}

/// The result for one filter of an UNSUBSCRIBE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnsubscribeResult {
    Removed,
    NotSubscribed,
    /// The rate limit was exceeded and nothing changed. MQTT 3 has no code for this, so its clients are delayed
    /// instead.
    RateLimited,
}
