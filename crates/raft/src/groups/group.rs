//! One Raft group on this node: openraft's handle, the replica it feeds, and who leads.

use crate::{
    clock::{GroupClock, boot_time},
    config::{COMMIT_WAIT_MS_MAX, GroupsConfig, READ_TRY, REPLICATION_BACKOFF},
    groups::{
        network::{Network, Outbound},
        stores::{SavedTerm, StartRaft},
        violations::Violations,
    },
    replica::{Replica, Replicated, machine::Machine},
};
use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, Instant as _, Raft, ServerState, SnapshotPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{Fatal, InitializeError, RaftError},
};
use parking_lot::Mutex;
use rollcall_contracts::PeerLinks;
use rollcall_storage::{LogId, TypeConfig};
use rollcall_types::{BootTime, GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

/// What is the same for every group, whatever its state.
pub struct GroupHandle {
    pub(crate) id: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft<TypeConfig, Machine>,
    pub(crate) log: Arc<dyn SavedTerm>,
    pub(crate) outbound: Arc<Outbound>,
    pub(crate) clock: Arc<GroupClock>,
    pub(crate) violations: Violations,
    pub(crate) uncommitted: Mutex<Uncommitted>,
    /// The last entry of an earlier replica here that was erased; see `erasure`.
    pub(crate) last_erased: Option<LogId>,
    /// A voter whose last acknowledgement is older than this answers late.
    late_after: Duration,
    /// An [`Activity`].
    activity: AtomicU8,
}

/// Whether a replica takes part in its group; see [`disk_watch`](super::disk_watch).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Activity {
    Active,
    /// The disk hangs. A leader resumes its term afterwards, unless the others have elected.
    Suspended,
    /// The disk or a group has failed.
    Ended,
}

/// The last entry that was seen in the log before it was committed, and when.
#[derive(Default)]
pub(crate) struct Uncommitted {
    index: u64,
    since: BootTime,
}

impl Uncommitted {
    /// Looks at the log as it stands; for how many milliseconds something in it has waited at least.
    fn look(&mut self, applied: u64, last: u64, now: BootTime) -> u64 {
        if applied >= self.index {
            (self.index, self.since) = (last, now);
        }
        if applied >= last { 0 } else { now.since(self.since) }
    }
}

/// A group with its state.
pub struct Group<S> {
    pub(crate) handle: Arc<GroupHandle>,
    pub(crate) replica: Arc<Replica<S>>,
}

/// Why a group did not start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The timings contradict each other.
    #[error("raft timings: {0}")]
    Timings(String),
    /// The log, vote or snapshot on disk cannot be used.
    #[error("{group}: {reason}")]
    Storage {
        /// Which group.
        group: GroupId,
        /// What is wrong.
        reason: String,
    },
}

impl<S: Replicated> Group<S> {
    /// Opens the group's log and snapshot and starts its Raft instance.
    pub(crate) async fn start(
        id: GroupId,
        me: NodeId,
        state: S,
        clock: Arc<GroupClock>,
        store: &dyn StartRaft,
        mesh: &Arc<dyn PeerLinks>,
        config: &GroupsConfig,
    ) -> Result<Self, GroupError> {
        let replica = Arc::new(Replica::with_clock(state, Arc::clone(&clock)));
        let heartbeat = config.heartbeat_of(id);
        let late_after = READ_TRY + heartbeat.saturating_sub(config.heartbeat);
        let config = &GroupsConfig { heartbeat, ..config.clone() };
        let outbound = Arc::new(Outbound::default());
        let network = Network {
            mesh: Arc::clone(mesh),
            me,
            group: id,
            outbound: Arc::clone(&outbound),
            clock: Arc::clone(&clock),
        };
        let last_erased = store.last_erased_of(id).map_err(|reason| GroupError::Storage { group: id, reason })?;
        let raft_config = openraft::Config { enable_elect: last_erased.is_none(), ..raft_config(config)? };
        let (raft, log) = store
            .start(id, me.0, raft_config, network, replica.clone())
            .await
            .map_err(|reason| GroupError::Storage { group: id, reason })?;
        let server = raft.server_metrics();
        clock.follow_leadership(Box::new(move || {
            let server = server.borrow_watched();
            (server.state == ServerState::Leader).then(|| server.vote.leader_id.term)
        }));
        let (violations, uncommitted) = (Violations::new(id), Mutex::default());
        let activity = AtomicU8::new(Activity::Active as u8);
        let handle = Arc::new(GroupHandle {
            id,
            me,
            raft,
            log,
            outbound,
            clock,
            violations,
            uncommitted,
            last_erased,
            late_after,
            activity,
        });
        Ok(Group { handle, replica })
    }

    /// The group's state on this node, possibly behind.
    #[must_use]
    pub fn replica(&self) -> &Replica<S> {
        &self.replica
    }

    /// The part that does not depend on the state.
    #[must_use]
    pub fn handle(&self) -> &GroupHandle {
        &self.handle
    }
}

impl GroupHandle {
    /// Which group.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// False while this node cannot write.
    pub(crate) fn is_active(&self) -> bool {
        self.activity.load(Ordering::Relaxed) == Activity::Active as u8
    }

    /// Called periodically, which also lets an erased replica campaign once it has caught up.
    pub(crate) fn set_activity(&self, activity: Activity) {
        self.activity.store(activity as u8, Ordering::Relaxed);
        self.outbound.suspend(activity != Activity::Active);
        self.raft.runtime_config().elect(activity == Activity::Active && self.may_campaign());
    }

    /// The term in which this node leads, by its own belief. A term that has ended never comes back, so it lasts while the disk
    /// hangs; see [`Self::is_leader`].
    #[must_use]
    pub fn leading_term(&self) -> Option<u64> {
        // A Raft instance that stops leaves its last server metrics as they are.
        if self.activity.load(Ordering::Relaxed) == Activity::Ended as u8 {
            return None;
        }
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then(|| metrics.vote.leader_id.term)
    }

    /// The highest term this node ever saved, or is saving, a vote of.
    #[must_use]
    pub fn saved_term(&self) -> u64 {
        self.log.saved_term()
    }

    /// Whether this node believes that it leads, and can write.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.is_active() && self.leading_term().is_some()
    }

    /// Who leads, by this node's belief. Unknown while it cannot write.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let metrics = self.raft.server_metrics();
        let leader = metrics.borrow_watched().current_leader;
        leader.filter(|_| self.is_active()).map(NodeId)
    }

    /// The voters of the present configuration, one set per half of a joint one.
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .get_joint_config()
            .iter()
            .map(|set| set.iter().copied().map(NodeId).collect())
            .collect()
    }

    /// Whether this node votes in the present configuration.
    #[must_use]
    pub fn votes(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().any(|id| id == self.me.0)
    }

    /// All members, learners included.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.nodes().map(|(id, _)| NodeId(*id)).collect()
    }

    /// Whether the group has been made, by whomever.
    pub async fn is_initialized(&self) -> bool {
        self.last_erased.is_some() || self.raft.is_initialized().await.unwrap_or(false)
    }

    /// Makes these nodes the group's first voters. Does nothing when the group has a log already.
    ///
    /// # Errors
    /// When openraft cannot.
    pub fn initialize<'a>(&'a self, voters: &'a BTreeSet<NodeId>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if self.last_erased.is_some() || self.raft.is_initialized().await.map_err(|e| e.to_string())? {
                return Ok(());
            }
            let nodes: BTreeMap<u64, openraft::EmptyNode> =
                voters.iter().map(|id| (id.0, openraft::EmptyNode::default())).collect();
            match self.raft.initialize(nodes).await {
                Ok(()) => Ok(()),
                // Another founder's entry arrived in between: as good as our own.
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    /// Adds a member that receives the log but does not vote.
    ///
    /// # Errors
    /// When this node does not lead, or a change is under way.
    pub fn add_learner(&self, node: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.raft
                .add_learner(node.0, openraft::EmptyNode::default(), false)
                .await
                .map(|_| ())
                .map_err(|e| e.to_string())
        })
    }

    /// Makes these members the voters, through a joint configuration. Former voters go on as learners or are no members
    /// any more. Ends a joint configuration that an earlier leader left behind, too.
    ///
    /// # Errors
    /// When this node does not lead, one of them is no member yet, or a change is under way.
    pub fn set_voters<'a>(
        &'a self,
        voters: &'a BTreeSet<NodeId>,
        former_stay_learners: bool,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let ids: BTreeSet<u64> = voters.iter().map(|node| node.0).collect();
            self.raft.change_membership(ids, former_stay_learners).await.map(|_| ()).map_err(|e| e.to_string())
        })
    }

    /// Removes members that do not vote.
    ///
    /// # Errors
    /// When this node does not lead, or one of them votes.
    pub fn remove_learners<'a>(&'a self, nodes: &'a BTreeSet<NodeId>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let ids: BTreeSet<u64> = nodes.iter().map(|node| node.0).collect();
            self.raft
                .change_membership(ChangeMembers::RemoveNodes(ids), false)
                .await
                .map(|_| ())
                .map_err(|e| e.to_string())
        })
    }

    /// How many entries a member is known to lack; `None` when nothing is known, or this node does not lead.
    #[must_use]
    pub fn lag_of(&self, node: NodeId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let matched = metrics.replication.as_ref()?.get(&node.0)?.as_ref()?.index;
        Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched))
    }

    /// The last entry that a member is known to have had; `None` when this node does not lead, or has not heard.
    pub(crate) fn matched_by(&self, node: NodeId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        metrics.replication.as_ref()?.get(&node.0)?.as_ref().map(|matched| matched.index)
    }

    /// Whether the present configuration is committed and applied here.
    #[must_use]
    pub fn configuration_is_committed(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let configured = metrics.membership_config.log_id().as_ref().map(|id| id.index);
        let applied = metrics.last_applied.as_ref().map(|id| id.index);
        configured.is_some() && applied >= configured
    }

    /// Stops the Raft instance.
    pub(crate) async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(group = %self.id, %error, "raft did not end in order");
        }
    }

    /// Asks the group to be led by `to`. `false` when that replica lacks more than `lag_max` entries or answers late, or this
    /// node does not lead.
    pub async fn transfer_leadership(&self, to: NodeId, lag_max: u64) -> bool {
        let answers = {
            let metrics = self.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let sent = metrics.heartbeat.as_ref().and_then(|acknowledged| *acknowledged.get(&to.0)?);
            sent.is_some_and(|sent| sent.elapsed() <= self.late_after)
        };
        answers
            && self.lag_of(to).is_some_and(|lag| lag <= lag_max)
            && self.raft.trigger().transfer_leader(to.0).await.is_ok()
    }

    /// Whether a quorum has acknowledged something that this leader sent lately.
    pub(crate) fn is_acknowledged_by_quorum(&self) -> bool {
        let metrics = self.raft.data_metrics();
        let sent = metrics.borrow_watched().last_quorum_acked;
        sent.is_some_and(|sent| sent.elapsed() <= self.late_after)
    }

    /// How many committed entries are not applied here, as far as the leader has reported; `None` while it has reported nothing,
    /// since this replica was opened.
    #[must_use]
    pub fn behind(&self) -> Option<u64> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.as_ref().map_or(0, |l| l.index);
        metrics.cluster_committed.as_ref().map(|committed| committed.index.saturating_sub(applied))
    }

    /// Whether what is written gets committed: nothing has waited for longer than [`COMMIT_WAIT_MS_MAX`]. Look often, since only
    /// what was seen waiting counts.
    pub(crate) fn commits(&self) -> bool {
        let (applied, last) = self.progress();
        self.uncommitted.lock().look(applied, last, boot_time()) <= COMMIT_WAIT_MS_MAX
    }

    /// Applied and last log index on this node, for metrics.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_applied.as_ref().map_or(0, |l| l.index), metrics.last_log.as_ref().map_or(0, |l| l.index))
    }

    /// The error on which the Raft instance has stopped, if it has.
    pub(crate) fn fatal_error(&self) -> Option<String> {
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) | Err(Fatal::Stopped) => None,
            Err(error) => Some(format!("{} has stopped: {error}", self.id)),
        }
    }

    /// A failure that ended the group on this node, or the invariants that were seen not to hold, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.running_state.as_ref().err().map(ToString::to_string).or_else(|| self.violations.sentence())
    }
}

fn raft_config(config: &GroupsConfig) -> Result<openraft::Config, GroupError> {
    let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    let snapshot_every = config.snapshot_every;
    // A process that is to die at a snapshot must come to one soon.
    #[cfg(feature = "mutants")]
    let snapshot_every =
        if rollcall_contracts::crash_points::is_chosen() { snapshot_every.min(200) } else { snapshot_every };
    let raft = openraft::Config {
        cluster_name: "rollcall".to_owned(),
        heartbeat_interval: ms(config.heartbeat),
        election_timeout_min: ms(config.election_min),
        election_timeout_max: ms(config.election_max),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
        max_in_snapshot_log_to_keep: snapshot_every / 10,
        backoff: REPLICATION_BACKOFF.to_owned(),
        purge_batch_size: 1024,
        enable_pre_vote: Some(true),
        // A leader sends entries before its own disk has them. Back from a crash without them it would give their
        // positions to others in the same term, and followers could not detect it; its read points would not know what it
        // had sent, either. So it has to be elected, in a new term.
        enable_leader_restore: Some(false),
        // A committed position is saved, so a restarted replica recovers by itself up to it.
        ..openraft::Config::default()
    };
    raft.validate().map_err(|e| GroupError::Timings(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_in_the_log_is_timed_from_when_it_was_first_seen() {
        let mut uncommitted = Uncommitted::default();
        assert_eq!(uncommitted.look(5, 5, BootTime(900)), 0);
        assert_eq!(uncommitted.look(5, 7, BootTime(1000)), 0, "seen now");
        assert_eq!(uncommitted.look(5, 9, BootTime(1600)), 600);
        assert_eq!(uncommitted.look(7, 9, BootTime(1700)), 0, "the log goes on");
        assert_eq!(uncommitted.look(8, 9, BootTime(2900)), 1200);
        assert_eq!(uncommitted.look(9, 9, BootTime(3000)), 0);
    }

    #[test]
    fn a_leader_that_restarts_is_a_follower() {
        let config = raft_config(&GroupsConfig::default()).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(config.enable_leader_restore, Some(false), "openraft's default would have it lead on at once");
    }
}
