//! Manages the connections, sessions and messages of one node.
//!
//! The broker applies the logic of the `session` and `routing` crates through the traits in `contracts`, and does no
//! socket I/O. A listener passes a valid CONNECT to [`Connector::connect`] and gets a [`HeldClaim`] with its
//! [`Connection`]. The listener writes only while [`Connection::may_send`] is true. At the end it closes the socket and
//! then calls [`HeldClaim::release`], or, if the client sent DISCONNECT, calls [`HeldClaim::release_before_close`]
//! first.
//!
//! [`Broker`] only holds the components. Each component owns its state, and a module uses only modules in earlier rows:
//!
//! | modules | responsibility |
//! |---|---|
//! | `batch`, `pause_timeout`, `recent_set`, `rounds` | the clock, quota, counters and wake-ups that the packets of one read share; timeouts that outlast a pause; the duplicate filter; shared requests |
//! | `client_session`, `connection`, `subscriptions`, `conditions`, `peers` | session, connection and subscription state; expensive conditions; peer requests |
//! | `session_events`, `inboxes`, `instance_limits`, `session_limits`, `overload`, `enrichment`, `traces`, `diagnostics` | the session event queue, access to the inbox groups, limits, overload control, enhancement rules, message traces, denials and packet traces |
//! | `locations`, `delivery`, `sessions`, `retained` | client lookups for pattern routes, delivery to queues, the session life cycle, retained messages |
//! | `publish`, `calls`, `export_flush`, `wills`, `events`, `access`, `subscribe` | PUBLISH, device calls, moves of sinks, wills, client events, access changes, SUBSCRIBE |
//! | `inbox_tasks`, `member_loads`, `connect` | inbox readers and maintenance, the loads of shared subscriptions, CONNECT |
//! | `data_plane`, `local_admin`, `drain`, `reconcile`, `activity_watch` | HTTP callers, this node's part of operator requests, shutdown, reconciliation, device activity |
//! | `peer_server` | the requests of other nodes |
//!
//! Start reading at `connect/mod.rs` and `publish/mod.rs`.

#![forbid(unsafe_code)]

mod access;
mod activity_watch;
mod batch;
mod broker;
mod calls;
mod client_session;
mod conditions;
mod config;
mod connect;
mod connection;
mod data_plane;
mod delivery;
mod dependencies;
mod diagnostics;
mod drain;
mod enrichment;
mod events;
mod export_flush;
mod inbox_tasks;
mod inboxes;
mod instance_limits;
mod local_admin;
mod locations;
mod member_loads;
mod metrics;
mod modifiers;
mod order_timeouts;
mod overload;
mod pause_timeout;
mod peer_server;
mod peers;
mod permissions;
mod publish;
mod recent_set;
mod reconcile;
mod record_fields;
mod resources;
mod retained;
mod rounds;
mod session_events;
mod session_limits;
mod sessions;
mod subscribe;
mod subscriptions;
mod system_topics;
mod topic_counters;
mod traces;
mod wills;

pub use access::AccessEnforcer;
pub use activity_watch::{ActivityWatch, WatchedConnection};
pub use broker::Broker;
pub use client_session::unsent_retained::RetainedWait;
pub use config::BrokerConfig;
pub use connect::{
    Connector,
    authorize::{
        ConnectAuthorizer,
        enhanced::{AuthExchange, AuthExchangeOutcome, VerifiedAccount},
    },
    held_claim::HeldClaim,
};
pub use connection::last_publish::QuietPeriod;
pub use connection::recent_activity::{ActivityChanges, ClosedConnection};
pub use connection::{
    Connection, ConnectionCommand,
    peer::Peer,
    signals::ConnectionSignal,
    sockets::{ClosingSignal, OpenSocket, Sockets},
    traffic::{ByteCounters, PacketCounters, TrafficCounters},
    waiting_packets::WaitingPackets,
};
pub use data_plane::HttpDataPlane;
pub use delivery::{
    LocalDelivery,
    batch_scope::Batch,
    large_messages::LargeMessages,
    outcome::{PreDispatchFuture, PublishOutcomeFuture, PublishProgress},
    shared::SharedDispatcher,
};
pub use dependencies::{Connections, Dependencies, Extensions};
pub use diagnostics::{
    denials::Denial,
    packet_traces::PacketTraces,
    refusals::{DeniedClient, RefusalLog},
};
pub use drain::{
    Drain, DrainReport, Drainer,
    reconnects::ReconnectTracker,
    shedding::{Shed, Shedder},
};
pub use events::{EventBackpressure, Events};
pub use export_flush::ExportFlush;
pub use inbox_tasks::shared_lag::SharedLag;
pub use inboxes::Inboxes;
pub use instance_limits::InstanceLimits;
pub use local_admin::LocalAdmin;
pub use metrics::describe_metrics;
pub use order_timeouts::OrderWait;
pub use overload::{MemoryProbe, OverloadControl};
pub use peer_server::PeerServer;
pub use peers::{
    PeerCallResult,
    wire::{LocalInterest, LocalMember, PeerReply, PeerRequest, SessionChangeResult},
};
pub use publish::{
    Publisher,
    export::SourceIdentity,
    point_to_point::PointToPoint,
    republish::{AdmitError, AdmittedMessage, RepublishMode, Republisher, RoutedMessage},
    slow_subscribers::SlowSubscribers,
};
pub use reconcile::{ReconcileReport, Reconciler};
pub use retained::Retained;
pub use rollcall_export::ViaKey;
pub use rollcall_resources::integration::TraceEvent;
pub use session_events::{SessionEvents, event_message};
pub use session_limits::SessionLimits;
pub use sessions::{Sessions, claim_updates::ClaimTracker};
pub use subscribe::request::PreparedSubscribe;
pub use subscribe::{
    SubscribeHandler, UnsubscribeRateLimited,
    announce::{PendingSubscribeResults, SubscribeProgress},
};
pub use system_topics::SystemTopics;
pub use traces::TraceLog;
pub use wills::{Wills, salvage::SalvagedFeedMessages};
