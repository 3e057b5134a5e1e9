//! What all nodes go by when they judge who is alive: how long leases are, of whom nothing is heard, and which process an
//! incarnation is. Replicated with the cluster's state, so that neither a change of leader nor another configuration file
//! makes two nodes reckon differently.

use crate::{ClusterOutcome, ClusterRefusal, ClusterState, DirectoryId, LeaseTerms, NodeAddresses};
use rollcall_types::{Incarnation, LogIndex, NodeId, Owner};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// A change of [`Liveness`]. Stored: variants and fields are only ever added at the end, under a new format version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LivenessChange {
    /// Leases are so long from now on. Leaders judge by the longer of this and the one before until
    /// [`LivenessChange::SettleLease`].
    SetLease {
        /// In milliseconds.
        lease_ms: u32,
    },
    /// No lease of the length before is held any more. Proposed by the leader a lease and its margin after the change was
    /// applied, and never forwarded.
    SettleLease {
        /// Where the change stands in the log: a later one is not meant.
        changed_at: LogIndex,
    },
    /// Nothing was heard of the incarnation for a while, and so nothing was acknowledged. Proposed by the leader whose lease
    /// table said so, in the same term, and never forwarded.
    Silent {
        /// The incarnation.
        owner: Owner,
        /// One more than the silences that have ended: a proposal that comes late changes nothing.
        number: u64,
        /// For how long, in milliseconds, when this was proposed. A duration, since no two clocks are compared: whoever applies
        /// the entry counts on from there.
        silent_ms: u32,
    },
    /// It was heard again.
    Heard {
        /// The incarnation.
        owner: Owner,
        /// The silence that has ended.
        number: u64,
    },
    /// Asks for the node's next incarnation, as [`crate::ClusterChange::RegisterIncarnation`], and says which process asks.
    Register(Registration),
    /// An incarnation that was registered without saying so is of this process.
    Identify {
        /// The incarnation.
        owner: Owner,
        /// Its process.
        process: Process,
    },
    /// The cluster takes over the backup of this one: nodes of it that come back are notified.
    Succeed {
        /// The cluster that is no more.
        cluster_id: String,
    },
}

/// What a process says of itself when it asks for an incarnation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registration {
    /// The node.
    pub node: NodeId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Where it is reached from now on.
    pub addresses: NodeAddresses,
    /// The last incarnation of the node that the proposer knows of; zero for none.
    pub after: Incarnation,
    /// Which process asks.
    pub process: Process,
}

/// One start of the program in one place.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Process {
    /// Drawn at its start.
    pub number: u64,
    /// Identifies its machine, boot and lock file. Who holds the lock there knows that
    /// the process before it has ended; a copy of the directory lies in another place.
    pub place: u64,
    /// How often the program was started in its directory: an older copy of it counts less.
    pub starts: u64,
}

/// What the log says of the times in which nothing was heard of an incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Silence {
    /// How many have ended.
    pub ended: u64,
    /// While one lasts: how long it had lasted when it was noted, in milliseconds.
    pub noted_ms: Option<u32>,
}

impl Process {
    /// A process with its random number, in a place that this text identifies.
    #[must_use]
    pub fn new(number: u64, place: &str, starts: u64) -> Self {
        // 0 is reserved for "not reported".
        Process { number: number.max(1), place: xxhash_rust::xxh3::xxh3_64(place.as_bytes()), starts }
    }
}

impl Silence {
    /// Number of the one that lasts, or else of the last one.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.ended + u64::from(self.noted_ms.is_some())
    }
}

/// See the module. Stored behind the rest of the state, where there ever was something in it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Liveness {
    /// `None`: the lease that the cluster was founded with.
    lease: Option<ChangedLease>,
    silences: BTreeMap<NodeId, (Incarnation, Silence)>,
    /// Of the last incarnation of each node that reported one.
    processes: BTreeMap<NodeId, Process>,
    /// The cluster whose backup this one has taken over.
    predecessor: Option<String>,
}

/// A lease that was changed after the founding.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
struct ChangedLease {
    granted_ms: u32,
    /// Nobody holds a longer one; never below `granted_ms`.
    longest_ms: u32,
    changed_at: LogIndex,
}

impl Liveness {
    /// Whether there never was anything in it.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Liveness::default()
    }

    /// The incarnations of the node are over up to now: a new one begins, or none.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.silences.remove(&node);
        self.processes.remove(&node);
    }
}

impl ClusterState {
    /// The state with this beside the rest, as it was stored.
    #[must_use]
    pub fn with_liveness(self, liveness: Liveness) -> Self {
        ClusterState { liveness, ..self }
    }

    /// What is agreed on about who is alive.
    #[must_use]
    pub fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    /// The lease that an acknowledgement grants now, in milliseconds; 0 before the cluster is formed.
    #[must_use]
    pub fn granted_lease_ms(&self) -> u32 {
        let founded = self.facts.as_ref().map_or(0, |facts| facts.lease_ms);
        self.liveness.lease.map_or(founded, |lease| lease.granted_ms)
    }

    /// The longest lease that a node may still hold, in milliseconds: what a leader judges by.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u32 {
        self.liveness.lease.map_or(self.granted_lease_ms(), |lease| lease.longest_ms)
    }

    /// Where the last change of the lease stands in the log, while some node may hold a longer one.
    #[must_use]
    pub fn unsettled_lease(&self) -> Option<LogIndex> {
        self.liveness.lease.filter(|lease| lease.longest_ms > lease.granted_ms).map(|lease| lease.changed_at)
    }

    /// What the log says of the incarnation's silences.
    #[must_use]
    pub fn silence_of(&self, owner: Owner) -> Silence {
        let known = self.liveness.silences.get(&owner.node);
        known.filter(|(incarnation, _)| *incarnation == owner.incarnation).map(|(_, s)| *s).unwrap_or_default()
    }

    /// The process that the node's last incarnation is or was, if it has reported it.
    #[must_use]
    pub fn last_process(&self, node: NodeId) -> Option<Process> {
        self.liveness.processes.get(&node).copied()
    }

    /// The cluster whose backup this one has taken over.
    #[must_use]
    pub fn predecessor(&self) -> Option<&str> {
        self.liveness.predecessor.as_deref()
    }

    /// The process that the incarnation is, if it is alive and has reported it.
    #[must_use]
    pub fn process_of(&self, owner: Owner) -> Option<Process> {
        self.liveness.processes.get(&owner.node).copied().filter(|_| self.is_alive(owner))
    }

    pub(crate) fn change_liveness(&mut self, change: LivenessChange) -> Result<ClusterOutcome, ClusterRefusal> {
        match change {
            LivenessChange::SetLease { lease_ms } => Ok(self.set_lease(lease_ms)),
            LivenessChange::SettleLease { changed_at } => {
                let unsettled = self.unsettled_lease() == Some(changed_at);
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
        // Whoever proposes has checked it; a state with another could not be gone by.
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
        let may_live = |before: &Process| before.number != process.number && before.place != process.place;
        if let Some(incarnation) = self.members.get(&node).and_then(crate::Member::alive)
            && before.is_some_and(may_live)
        {
            // Perhaps the same directory, moved here; perhaps a copy of one that is in use.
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
            LivenessChange::SetLease { lease_ms } => write!(f, "leases last {lease_ms} ms"),
            LivenessChange::SettleLease { changed_at } => {
                write!(f, "nobody holds the lease of before entry {}", changed_at.0)
            }
            LivenessChange::Silent { owner, .. } => write!(f, "nothing is heard of {owner}"),
            LivenessChange::Heard { owner, .. } => write!(f, "{owner} is heard again"),
            LivenessChange::Register(Registration { node, after, .. }) => {
                write!(f, "register node {node} after incarnation {after}")
            }
            LivenessChange::Identify { owner, .. } => write!(f, "{owner} says which process it is"),
            LivenessChange::Succeed { cluster_id } => write!(f, "this cluster goes on for {cluster_id}"),
        }
    }
}
