//! The replicated state for failure detection: the lease duration, the nodes whose heartbeats have stopped, and the
//! process behind each incarnation. Replication ensures that all nodes agree despite leader changes and different
//! configuration files.

use crate::{ClusterOutcome, ClusterRefusal, ClusterState, DirectoryId, LeaseTerms, NodeAddresses};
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
    lease: Option<ChangedLease>,
    silences: BTreeMap<NodeId, (Incarnation, Silence)>,
    /// The process of each node's last incarnation, if the node reported it.
    processes: BTreeMap<NodeId, ProcessIdentity>,
    /// The id of the cluster from whose backup this one was restored.
    predecessor: Option<String>,
}

/// A lease duration that was set after bootstrap.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
struct ChangedLease {
    granted_ms: u32,
    /// The longest lease that any node may still hold. It is never below `granted_ms`.
    longest_ms: u32,
    changed_at: LogIndex,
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

impl ClusterState {
    /// Attaches the liveness state that was loaded from a snapshot.
    #[must_use]
    pub fn with_liveness(self, liveness: Liveness) -> Self {
        ClusterState { liveness, ..self }
    }

    #[must_use]
    pub fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    /// Returns the lease duration that a node now receives with a heartbeat acknowledgement, or 0 before the cluster is
    /// bootstrapped.
    #[must_use]
    pub fn granted_lease_ms(&self) -> u32 {
        let founded = self.facts.as_ref().map_or(0, |facts| facts.lease_ms);
        self.liveness.lease.map_or(founded, |lease| lease.granted_ms)
    }

    /// Returns the longest lease that a node may still hold. The leader uses it to detect failures.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u32 {
        self.liveness.lease.map_or(self.granted_lease_ms(), |lease| lease.longest_ms)
    }

    /// Returns the log index of the last lease change, as long as some node may still hold a longer lease.
    #[must_use]
    pub fn pending_lease_change(&self) -> Option<LogIndex> {
        self.liveness.lease.filter(|lease| lease.longest_ms > lease.granted_ms).map(|lease| lease.changed_at)
    }

    /// Returns the log's record of the incarnation's periods without heartbeats.
    #[must_use]
    pub fn silence_of(&self, owner: Owner) -> Silence {
        let known = self.liveness.silences.get(&owner.node);
        known.filter(|(incarnation, _)| *incarnation == owner.incarnation).map(|(_, s)| *s).unwrap_or_default()
    }

    /// Returns the process of the node's last incarnation, alive or retired, if the node reported it.
    #[must_use]
    pub fn last_process(&self, node: NodeId) -> Option<ProcessIdentity> {
        self.liveness.processes.get(&node).copied()
    }

    #[must_use]
    pub fn predecessor(&self) -> Option<&str> {
        self.liveness.predecessor.as_deref()
    }

    /// Returns the process of the incarnation, if the incarnation is alive and has reported it.
    #[must_use]
    pub fn process_of(&self, owner: Owner) -> Option<ProcessIdentity> {
        self.liveness.processes.get(&owner.node).copied().filter(|_| self.is_alive(owner))
    }

    pub(crate) fn change_liveness(&mut self, change: LivenessChange) -> Result<ClusterOutcome, ClusterRefusal> {
        match change {
            LivenessChange::SetLease { lease_ms } => Ok(self.set_lease(lease_ms)),
            LivenessChange::SettleLease { changed_at } => {
                let unsettled = self.pending_lease_change() == Some(changed_at);
                let Some(lease) = self.liveness.lease.as_mut().filter(|_| unsettled) else {
                    return Ok(ClusterOutcome::Unchanged);
                };
                lease.longest_ms = lease.granted_ms;
                Ok(ClusterOutcome::Done)
            }
            LivenessChange::Silent { owner, number, silent_ms } => Ok(self.change_silence(owner, |silence| {
                let is_next = silence.noted_ms.is_none() && number == silence.ended + 1;
                is_next.then_some(Silence { ended: silence.ended, noted_ms: Some(silent_ms) })
            })),
            LivenessChange::Heard { owner, number } => Ok(self.change_silence(owner, |silence| {
                (number > silence.ended).then_some(Silence { ended: number, noted_ms: None })
            })),
            LivenessChange::Register(registration) => self.register_process(registration),
            LivenessChange::Identify { owner, process } => {
                if !self.is_alive(owner) || self.process_of(owner).is_some() {
                    return Ok(ClusterOutcome::Unchanged);
                }
                self.liveness.processes.insert(owner.node, process);
                Ok(ClusterOutcome::Done)
            }
            LivenessChange::Succeed { cluster_id } => {
                self.liveness.predecessor = Some(cluster_id);
                Ok(ClusterOutcome::Done)
            }
        }
    }

    fn set_lease(&mut self, lease_ms: u32) -> ClusterOutcome {
        // The proposer validates the duration. An invalid one is ignored, because it would make the state unusable.
        if lease_ms == self.granted_lease_ms() || LeaseTerms::new(lease_ms).is_err() {
            return ClusterOutcome::Unchanged;
        }
        let longest_ms = self.longest_lease_ms().max(lease_ms);
        self.liveness.lease = Some(ChangedLease { granted_ms: lease_ms, longest_ms, changed_at: self.applied });
        ClusterOutcome::Done
    }

    fn change_silence(&mut self, owner: Owner, change: impl FnOnce(Silence) -> Option<Silence>) -> ClusterOutcome {
        match change(self.silence_of(owner)).filter(|_| self.is_alive(owner)) {
            Some(silence) => {
                self.liveness.silences.insert(owner.node, (owner.incarnation, silence));
                ClusterOutcome::Done
            }
            None => ClusterOutcome::Unchanged,
        }
    }

    fn register_process(&mut self, registration: Registration) -> Result<ClusterOutcome, ClusterRefusal> {
        let Registration { node, directory, addresses, after, process } = registration;
        let before = self.liveness.processes.get(&node);
        let may_live = |before: &ProcessIdentity| before.number != process.number && before.place != process.place;
        if let Some(incarnation) = self.members.get(&node).and_then(crate::Member::live_incarnation)
            && before.is_some_and(may_live)
        {
            // The directory was either moved or copied. If it was copied, the original may still be in use.
            return Err(ClusterRefusal::StillAlive { incarnation });
        }
        let outcome = self.register(node, directory, addresses, after)?;
        self.liveness.processes.insert(node, process);
        Ok(outcome)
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
