//! Runs the sessions of one node: who is connected here, the way of a CONNECT to its claim, endings, and messages.
//!
//! [`Broker`] is the shell around the rules of `session` and `routing`. It asks the mechanisms of `contracts` (presence
//! store, lease, admission, other nodes) and never a socket: a listener hands it a valid CONNECT with
//! [`Broker::connect`], gets a [`HeldClaim`] with the [`Connection`] behind it, writes only while
//! [`Connection::may_send`] says so, and at the end closes its socket and then calls [`HeldClaim::release`]; or the
//! reverse with [`HeldClaim::release_before_close`], where the client has left by itself.
//!
//! What does not belong here: bytes, codecs, sockets, Raft, the mesh, accounts.
//!
//! A session that outlives its connection has an inbox in a replicated log (`inboxes/mod.rs`). Until the cluster has founded
//! those, it waits in this node's memory, and a CONNECT on another node brings it there (`handover/fetch.rs`). A message of a
//! shared subscription goes to one member in the cluster: the publisher's node chooses a node, that node a member.
//!
//! Start reading at `connect/mod.rs`, the way of a CONNECT; `connect/registry.rs` has the one slot per client id,
//! `client_session.rs` what outlives a connection.

#![forbid(unsafe_code)]

mod access;
mod away;
mod broker;
mod client_control;
mod client_session;
mod config;
mod connect;
mod data_plane;
mod dependencies;
mod drain;
mod events;
mod handover;
mod inboxes;
mod instance_limits;
mod keep_alive;
mod metrics;
mod publish;
mod reconcile;
mod refusals;
mod retained;
mod sessions;
mod subscriptions;

pub use broker::Broker;
pub use config::BrokerConfig;
pub use connect::connection::{Connection, ToConnection};
pub use connect::enhanced::{Authenticated, Exchange, Proved};
pub use connect::held_claim::HeldClaim;
pub use connect::peer::Peer;
pub use connect::sockets::{ClosingSignal, OpenSocket};
pub use dependencies::{Connections, Dependencies, Extensions};
pub use drain::DrainReport;
pub use events::SubscribersEased;
pub use metrics::describe_metrics;
pub use publish::verdict::{BeforeDelivery, LaterVerdict, Published};
pub use reconcile::Reconciled;
pub use refusals::Refused;
pub use sessions::in_memory::MemorySessions;
pub use sessions::store::{DetachedSession, NotKept, SessionStore, SessionsUnavailable};
pub use subscriptions::announce::{LaterAnswers, Subscribed};
pub use subscriptions::subscribe::OverRate;
