//! RPC between the nodes of a cluster: links with mutual TLS, multiplexed calls and chunked snapshot transfer.
//!
//! Each node dials every other node and sends its calls on that outbound link, so each pair of nodes has two
//! connections. If one is missing, calls use the other in reverse. If both are missing, a third node relays the calls.
//! A peer that has changed its address is found through the seeds, or reports the address when it dials.
//!
//! A call succeeds, is rejected, or has an unknown outcome. The mesh never retries a call. Each call has an ordering
//! key, called its lane: calls with the same non-zero key are handled in order.
//!
//! [`OutgoingStreams`] and [`IncomingStreams`] use calls to provide one ordered stream per peer and direction. Stream
//! items are retransmitted until they are acknowledged, and delivered exactly once. The crates that use the mesh define
//! the payloads and supply the list of peers.

#![forbid(unsafe_code)]

mod config;
mod guest_call;
mod join;
mod limits;
mod links;
mod local;
mod mesh;
mod metrics;
mod resolve;
mod secret;
mod server;
mod snapshot;
mod streams;
mod tls;
mod transport;

pub use config::{ConfigError, Listen, MeshConfig, MeshTls, NodeIdentity};
pub use limits::{
    BACKOFF_MAX, CALL_DEADLINE_MAX, CALL_QUEUE_MAX_DEFAULT, HELLO_BYTES_MAX, LANE_QUEUE_MAX, LANES_PER_LINK_MAX,
    PAYLOAD_BYTES_MAX, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_HEAD_BYTES_MAX, STREAM_ITEM_BYTES_MAX,
};
pub use links::link::PendingCall;
pub use links::relay::next_hops::NextHop;
pub use local::{ForeignDial, HelloSource};
pub use mesh::{Mesh, MeshError};
pub use resolve::{Resolve, SystemResolver};
pub use streams::incoming::{IncomingStreams, ItemOutcome, StreamItemHandler};
pub use streams::outgoing::{OutgoingStreams, StreamInitializer};
pub use streams::queue::{EnqueueError, PendingReceipt};
pub use streams::transport::{PendingBatch, StreamTransport};
