//! The replicated state for failure detection: the lease duration, the nodes whose heartbeats have stopped, and the
//! process behind each incarnation. Replication ensures that all nodes agree despite leader changes and different
//! configuration files.

use crate::{DirectoryId, NodeAddresses};
use rollcall_types::{Incarnation, LogIndex, NodeId, Owner};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// A change to [`Liveness`]. This type is stored: add variants and fields only at the end, and with a new format
/// version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LivenessChange {
    /// Sets the lease duration. Until [`LivenessChange::SettleLease`], leaders use the longer of the old and new
    /// durations to detect failures.
    SetLease { lease_ms: u32 },
    /// Records that no node holds a lease with the old duration. The leader proposes it one lease duration plus the
    /// safety margin after the new duration was applied, and never forwards it.
    SettleLease {
        /// The log index at which the lease duration changed, so that a delayed command cannot mark a later change as
        /// complete.
        changed_at: LogIndex,
    },
    /// Records the start of a period in which the leader received and acknowledged no heartbeat from the incarnation.
    /// The leader must propose this in the same Raft term in which it detected the missing heartbeats, and must not
    /// forward it.
    Silent {
        owner: Owner,
        /// The sequence number of this period without heartbeats. It must be one more than the number of ended periods,
        /// so that a delayed proposal has no effect.
        number: u64,
        /// How long heartbeats had been missing when this change was proposed. It is a duration because nodes never
        /// compare clocks; each node keeps counting from when it applies the entry.
        silent_ms: u32,
    },
    /// Ends a recorded period without heartbeats, because a heartbeat arrived again.
    Heard { owner: Owner, number: u64 },
    /// Requests the node's next incarnation like [`crate::ClusterChange::RegisterIncarnation`], and also identifies the
    /// process.
    Register(Registration),
    /// Records which server process runs an incarnation that was registered without this information.
    Identify { owner: Owner, process: ProcessIdentity },
    /// Records that this cluster is restored from another cluster's backup, so that returning nodes of the old cluster
    /// can be notified.
    Succeed {
        /// The id of the old cluster.
        cluster_id: String,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeId,
    pub directory: DirectoryId,
    /// The node's addresses from now on.
    pub addresses: NodeAddresses,
    /// The node's last incarnation known to the proposer, or zero if there is none.
    pub after: Incarnation,
    pub process: ProcessIdentity,
}

/// Identifies one run of the server in one data directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ProcessIdentity {
    /// A random number chosen at startup.
    pub number: u64,
    /// A hash of the machine, the boot and the lock file. A process that holds the same lock knows that the previous
    /// process has exited. A copy of the directory has a different hash.
    pub place: u64,
    /// How many times the server has started in this directory. An older copy of the directory has a lower count.
    pub starts: u64,
}

/// The log's record of the periods in which an incarnation sent no heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Silence {
    /// The number of periods without heartbeats that have ended.
    pub ended: u64,
    /// How long heartbeats had been missing when the log recorded it, or `None` if the log records no ongoing period
    /// without heartbeats.
    pub noted_ms: Option<u32>,
}

impl ProcessIdentity {
    /// Creates an identity from a random number, a text that identifies the machine, boot and lock file, and the start
    /// count.
    #[must_use]
    pub fn new(number: u64, place: &str, starts: u64) -> Self {
        // The process number must be at least 1, because 0 means "not reported".
        ProcessIdentity { number: number.max(1), place: xxhash_rust::xxh3::xxh3_64(place.as_bytes()), starts }
    }
}

impl Silence {
    /// Returns the sequence number of the ongoing period without heartbeats, or of the last one if none is ongoing.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.ended + u64::from(self.noted_ms.is_some())
    }
}

/// The replicated failure detection state. A snapshot stores it after the base state, unless it is unused.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Liveness {
    /// `None` if the cluster still uses the lease duration from bootstrap.
    pub(crate) lease: Option<ChangedLease>,
    pub(crate) silences: BTreeMap<NodeId, (Incarnation, Silence)>,
    /// The process of each node's last incarnation, if the node reported it.
    pub(crate) processes: BTreeMap<NodeId, ProcessIdentity>,
    /// The id of the cluster from whose backup this one was restored.
    pub(crate) predecessor: Option<String>,
}

/// A lease duration that was set after bootstrap.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct ChangedLease {
    pub(crate) granted_ms: u32,
    /// The longest lease that any node may still hold. It is never below `granted_ms`.
    pub(crate) longest_ms: u32,
    pub(crate) changed_at: LogIndex,
}

impl Liveness {
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Liveness::default()
    }

    /// Removes the state of a node's earlier incarnations when the node registers again or is removed.
    pub(crate) fn clear_node(&mut self, node: NodeId) {
        self.silences.remove(&node);
        self.processes.remove(&node);
    }
}

impl fmt::Display for LivenessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LivenessChange::SetLease { lease_ms } => write!(f, "set the lease to {lease_ms} ms"),
            LivenessChange::SettleLease { changed_at } => {
                write!(f, "settle the lease change from entry {}", changed_at.0)
            }
            LivenessChange::Silent { owner, .. } => write!(f, "mark {owner} as unresponsive"),
            LivenessChange::Heard { owner, .. } => write!(f, "mark {owner} as responsive again"),
            LivenessChange::Register(Registration { node, after, .. }) => {
                write!(f, "register node {node} after incarnation {after}")
            }
            LivenessChange::Identify { owner, .. } => write!(f, "record which process runs {owner}"),
            LivenessChange::Succeed { cluster_id } => {
                write!(f, "record that this cluster replaces cluster {cluster_id}")
            }
        }
    }
}
