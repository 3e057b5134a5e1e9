//! The inputs (events) and outputs (effects) of the connection state machine.

use crate::{
    AuthExchangeStart, AuthStepResult, ClientLimit, CloseReason, ConnectRefusal, ConnectRequest, DecodeFault,
    DisconnectPlan, Outgoing, Packet, ReasonCode, RequestedSubscription, SubscribeResult, UnsubscribeResult,
    UserProperties,
};
use rollcall_types::{BootTime, Message};
use smallvec::SmallVec;
use std::{
    num::{NonZeroU16, NonZeroU32},
    sync::Arc,
};

/// The effects of one event, in order. A message has at most one, which needs no allocation.
pub type Effects = SmallVec<Effect, 1>;

/// An input to the connection state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The client sent a packet.
    Packet(Packet),
    /// The client sent bytes that cannot be decoded as a packet.
    Undecodable(DecodeFault),
    /// The network connection was closed or failed.
    ConnectionLost,
    /// A timer fired, so a deadline may have passed.
    Tick,
    /// Like [`Event::Tick`], but a packet is partly received. Holds the time at which its latest bytes arrived.
    TickDuringPacket(BootTime),
    /// A mandatory response exceeds the client's Maximum Packet Size.
    ResponseTooLarge,
    /// The result of [`Effect::Admit`] if the connection is accepted: its claim is committed, and the node's lease has
    /// just been checked.
    Admitted {
        /// True if an existing session is resumed.
        session_present: bool,
    },
    /// The result of [`Effect::Admit`] if the connection is rejected.
    Refused(ConnectRefusal),
    /// The result of an [`Effect::Publish`] for a QoS 1 or 2 message, which must be acknowledged.
    Published { receipt: Receipt, outcome: PublishOutcome },
    /// The result of [`Effect::Subscribe`].
    Subscribed {
        /// Packet identifier of the SUBSCRIBE.
        packet_id: NonZeroU16,
        /// The subscription identifier from [`Effect::Subscribe`].
        subscription_id: Option<NonZeroU32>,
        /// The requested filters, in order.
        filters: Vec<RequestedSubscription>,
        /// One result per filter, in order.
        results: Vec<SubscribeResult>,
    },
    /// The result of [`Effect::Unsubscribe`].
    Unsubscribed {
        /// Packet identifier of the UNSUBSCRIBE.
        packet_id: NonZeroU16,
        /// One result per filter, in order.
        results: Vec<UnsubscribeResult>,
    },
    /// The result of [`Effect::BeginAuthentication`] or [`Effect::ContinueAuthentication`].
    Authenticated(AuthStepResult),
    /// The keep-alive changed to this many seconds. Neither the old nor the new value may be 0.
    KeepAliveChanged(u16),
    /// The broker closes the connection.
    Close(CloseReason),
}

/// An action that the caller must perform. Effects must be performed in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Request admission and claim the client id. Respond with [`Event::Admitted`] or [`Event::Refused`].
    Admit(Box<ConnectRequest>),
    /// Call the authenticator for this authentication method and respond with [`Event::Authenticated`]. If this happens
    /// before CONNACK, the connection is admitted as the user that the authenticator identifies.
    BeginAuthentication(Box<AuthExchangeStart>),
    /// Pass the client's response to the same authenticator and respond with [`Event::Authenticated`].
    ContinueAuthentication(Vec<u8>),
    /// Send a packet after checking that the node's lease is valid. An AUTH before CONNACK skips this check.
    Send(Outgoing),
    /// Route a message to its subscribers. If `receipt` is set (QoS 1 and 2), respond with [`Event::Published`].
    Publish {
        message: Arc<Message>,
        /// Identifies the publish to acknowledge; `None` for QoS 0.
        receipt: Option<Receipt>,
    },
    /// Add subscriptions and respond with [`Event::Subscribed`].
    Subscribe {
        packet_id: NonZeroU16,
        subscription_id: Option<NonZeroU32>,
        user: UserProperties,
        /// The filters in request order. A filter with a reason code is already rejected, but keeps its position in
        /// SUBACK.
        filters: Vec<(RequestedSubscription, Option<ReasonCode>)>,
    },
    /// Remove subscriptions and respond with [`Event::Unsubscribed`].
    Unsubscribe { packet_id: NonZeroU16, filters: Vec<String>, user: UserProperties },
    /// Queue the matching retained messages in the client's session, with the RETAIN flag set. The subscriptions
    /// already exist, and SUBACK precedes this effect.
    SendRetained {
        subscription_id: Option<NonZeroU32>,
        /// The filters whose retained messages must be sent.
        filters: Vec<RequestedSubscription>,
    },
    /// Record in the metrics that the client reached a limit. Any consequences for the client are separate effects.
    LimitReached(ClientLimit),
    /// Send the final packet, close the socket, and release the claim. If the client disconnected by itself, release
    /// first. This is always the last effect.
    End(DisconnectPlan),
}

/// Identifies the PUBLISH that an acknowledgement refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt {
    pub packet_id: NonZeroU16,
    /// True for QoS 2, false for QoS 1.
    pub exactly_once: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PublishOutcome {
    /// Every matching session accepted the message.
    Accepted {
        /// True if a session matched or may have matched; matches on other nodes are not known. MQTT 5 clients are
        /// notified if none matched.
        matched: bool,
    },
    /// The client may not publish to this topic.
    NotAuthorized,
    /// Some matching sessions could not be reached in time. It is unknown which sessions received the message.
    Failed,
    /// The cluster-wide quota is exceeded, or this node has not been assigned a share of it.
    OverQuota {
        /// Milliseconds to wait, at least 1.
        retry_after_ms: u64,
    },
    /// The message is addressed to a single client that has neither a connection nor a session. It is accepted but not delivered.
    NoReceiver,
    /// A limit on retained messages is reached. The message is not delivered.
    RetainedLimit,
    /// A subscriber's queue is full, and its policy does not drop messages.
    QueueFull {
        /// Other subscribers may have received the message.
        may_have_happened: bool,
    },
    /// The spool of a sink that the message goes to is full. The message is not delivered.
    SpoolFull,
    /// A required Raft commit failed, or the node that a client is connected to could not be determined. The message
    /// was not delivered, and the publisher should retry.
    Unavailable {
        /// True if the commit may have succeeded despite the error.
        may_have_happened: bool,
    },
}

impl Event {
    /// Returns true if handling this event needs the session. Other events can be handled without locking it.
    #[must_use]
    #[inline]
    pub fn needs_session(&self) -> bool {
        match self {
            Event::Packet(packet) => match packet {
                Packet::Publish(publish) => publish.packet_id.is_some(),
                Packet::PubAck(_)
                | Packet::PubAckError(_)
                | Packet::PingReq
                | Packet::PubRec { .. }
                | Packet::PubRel(_)
                | Packet::PubComp(_)
                | Packet::Disconnect { .. } => true,
                _ => false,
            },
            Event::Published { .. } => true,
            _ => false,
        }
    }
}
