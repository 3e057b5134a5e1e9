//! The protocol machine of one MQTT connection, and the state of the session behind it.
//!
//! [`Connection::handle`] takes what happened and when, and returns what the shell must do. Every way a connection can
//! end leaves by one door, [`Effect::End`], whose content comes from one table ([`ending()`]). Time arrives as an
//! argument; randomness (for assigned client ids) is given at the start.
//!
//! [`Session`] is what may outlive the connection: the queue towards the client, the messages under way both ways, and
//! the packet identifiers. It is lent to [`Connection::handle`] by whoever keeps it, takes messages while no connection
//! is there, and can be exported and imported ([`SessionState`]).
//!
//! What does not belong here: bytes and codecs (packets arrive decoded and neutral of the version), sockets, tasks,
//! clocks, permissions, quotas, the subscription trie, the registry of connections, and what is known of other nodes.
//!
//! Start reading at [`Connection`] and [`Session`]; `ending.rs` is the table of endings.

#![forbid(unsafe_code)]

mod client_limit;
mod connection;
mod ending;
mod event;
mod limits;
mod outgoing;
mod packet;
mod reason;
mod refusal;
mod state;

pub use client_limit::ClientLimit;
pub use connection::Connection;
pub use connection::authentication::{Auth, AuthAnswer, AuthPurpose, Authenticating};
pub use connection::connect::ConnectRequest;
pub use connection::keep_alive::KeepAlive;
pub use ending::{Cause, Ending, Farewell, Fault, Phase, ending};
pub use event::{Effect, Event, Order, PublishVerdict, Receipt, SubscribeAnswer, UnsubscribeAnswer};
pub use limits::{INFLIGHT_V3, Limits};
pub use outgoing::{ConnAck, Outgoing};
pub use packet::{
    Connect, DecodeFault, Packet, Password, Publish, RequestedSubscription, RetainHandling, Subscribe, UserProperties,
};
pub use reason::ReasonCode;
pub use refusal::ConnectRefusal;
pub use state::delivery::{Delivery, OutgoingAlias, OutgoingPublish};
pub use state::inbox::{InboxCursor, InboxStart, Report, ReportDue};
pub use state::memory::{Kept, QueueMemory, Weighed};
pub use state::queue::{Filled, Offered, Queue, QueueLimits};
pub use state::session::{EXPIRY_NEVER_S, LinkTerms, Session};
pub use state::stored::{DeliveryMark, SessionMarks, SessionState, StoredDelivery, StoredUnderWay};
