//! The protocol state machine of one MQTT connection, and the state of its session.
//!
//! [`Connection::handle`] takes an event and the current time, and returns the effects that the caller must perform.
//! Every connection ends with [`Effect::End`], whose content is computed in `disconnect.rs`. The caller supplies the time
//! with each event, and the randomness for assigned client ids at construction.
//!
//! [`Session`] is the state that can outlive the connection: the outgoing queue, the in-flight messages in both
//! directions, and the packet identifiers. Its owner lends it to [`Connection::handle`]. It accepts messages while the
//! client is offline.
//!
//! This crate performs no I/O and works on decoded, version-independent packets. Permissions, quotas, subscription
//! matching and cluster state belong to other crates.

#![forbid(unsafe_code)]

mod alias;
mod auth;
mod client_limit;
mod connect_request;
mod connection;
mod delivery;
mod disconnect;
mod event;
mod limits;
mod memory;
mod outgoing;
mod packet;
mod reason;
mod refusal;
mod state;

pub use auth::{Auth, AuthExchangeStart, AuthPurpose, AuthStepResult};
pub use client_limit::ClientLimit;
pub use connect_request::ConnectRequest;
pub use connection::Connection;
pub use connection::keep_alive::KeepAlive;
pub use delivery::{Delivery, OutgoingAlias, OutgoingPublish};
pub use disconnect::{CloseReason, DisconnectCause, DisconnectPacket, DisconnectPlan, Fault, Phase, disconnect_plan};
pub use event::{Effect, Effects, Event, PublishOutcome, Receipt};
pub use limits::{INFLIGHT_V3, Limits};
pub use memory::{ChargedBytes, DeliveryCharge, MessageCharge, QueueMemory, WeakMessageCharge};
pub use outgoing::{ConnAck, Outgoing, SubscribeResult, UnsubscribeResult};
pub use packet::{
    Connect, DecodeFault, Packet, Password, Publish, RequestedSubscription, RetainHandling, Subscribe, UserProperties,
};
pub use reason::ReasonCode;
pub use refusal::ConnectRefusal;
pub use state::inbox::{InboxCursor, InboxProgressReport, InboxStart, ReportDue};
pub use state::queue::{OfferResult, Queue, QueueLimits, QueueUsage};
pub use state::session::{AttachParams, DirectResult, EXPIRY_NEVER_S, Session};
pub use state::window_size::InflightLimit;
