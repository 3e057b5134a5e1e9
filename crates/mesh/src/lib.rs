//! Calls between the nodes of one cluster: authenticated links, many calls on each, snapshots in pieces.
//!
//! Each node dials every other one and sends its calls on the link it dialled, so a pair of nodes has two connections, one for
//! each direction. Where one is missing, calls go back on the other; where both are, over a node that both reach. A call is answered, refused, or its
//! outcome is unknown; no call is ever sent twice here. On top of
//! them [`OutgoingStreams`] and [`IncomingStreams`] are one ordered stream for each direction of a pair, whose items are
//! sent again until they are taken, and taken once. What the
//! payloads mean belongs to the shells above, and they also supply the peers.

#![forbid(unsafe_code)]

mod config;
mod join;
mod limits;
mod links;
mod local;
mod mesh;
mod metrics;
mod relay;
mod snapshot;
mod streams;
mod transport;

pub use config::{ConfigError, Listen, MeshConfig, MeshTls, NodeIdentity};
pub use limits::{
    BACKOFF_MAX, CALL_DEADLINE_MAX, CALL_QUEUE_MAX_DEFAULT, HELLO_BYTES_MAX, LANE_QUEUE_MAX, LANES_PER_LINK_MAX,
    PAYLOAD_BYTES_MAX, SNAPSHOT_BYTES_MAX, SNAPSHOT_HEAD_BYTES_MAX, SNAPSHOT_PIECE_BYTES_MAX, STREAM_ITEM_BYTES_MAX,
};
pub use links::link::Answer;
pub use local::{ForeignDial, HelloSource};
pub use mesh::{Mesh, MeshError};
pub use relay::next_hops::NextHop;
pub use streams::incoming::{IncomingStreams, StreamTarget, Taken};
pub use streams::outgoing::{OutgoingStreams, StreamOpening};
pub use streams::queue::{NotQueued, Sent};
pub use transport::resolve::{Resolve, SystemResolver};
