//! What nodes report about their clients, because the partition's log does not show it.
//!
//! In the log, the clients of a killed or drained node look like takeovers, and a CONNECT that timed out looks like a
//! lost connection. Only the node that served a connection knows how it ended, and when it last published.

use rollcall_types::{ClientId, Epoch, Owner};
use serde::{Deserialize, Serialize};

/// All times are on the reporting node's clock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActivityBatch {
    pub owner: Owner,
    /// Increases with each batch of the owner. A retry keeps its number, and is applied at most once.
    pub number: u64,
    /// The revision of the definitions by which the node watches its connections.
    pub revision: u64,
    pub sent_at_ms: u64,
    pub reports: Vec<ActivityReport>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActivityReport {
    pub client_id: ClientId,
    /// The time of the last publish if `has_published` is set, and otherwise since when the node has seen none.
    pub since_ms: u64,
    pub has_published: bool,
    pub activity: Activity,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Activity {
    /// The node will report when this connection stops publishing.
    Publishing(Epoch),
    /// The node will report this connection's next publish.
    Quiet(Epoch),
    Closed {
        epoch: Epoch,
        at_ms: u64,
        is_by_cluster: bool,
    },
    HttpPublish,
}
