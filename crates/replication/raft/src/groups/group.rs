//! One Raft group on this node: its openraft instance, its replica, and its leadership and membership.

use crate::{
    clock::{GroupClock, boot_time},
    config::{GroupsConfig, READ_ATTEMPT_TIMEOUT, REPLICATION_BACKOFF},
    groups::{
        health::{self, GroupHealth},
        leader_contact::LeaderContact,
        network::{Network, OutboundState},
        quorum::is_quorum_by,
        stores::{SavedTerm, StartRaft},
        violations::Violations,
    },
    opaque::Opaque,
    replica::{
        Replica, ReplicatedState,
        machine::{ReplicaStateMachine, Snapshots},
    },
};
use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, Instant as _, Raft, ServerState, SnapshotPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{Fatal, InitializeError, RaftError},
};
use parking_lot::Mutex;
use rollcall_cluster::{
    health::{COMMIT_WAIT_MS_MAX, WaitTimer},
    tolerance::ReplicaReport,
};
use rollcall_contracts::PeerLinks;
use rollcall_storage::{LogId, TypeConfig, Vote};
use rollcall_types::{GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

/// The part of a group that does not depend on the type of its state machine.
pub struct GroupHandle {
    pub(crate) id: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Opaque<Raft<TypeConfig, ReplicaStateMachine>>,
    pub(crate) log: Arc<dyn SavedTerm>,
    pub(super) snapshots: Arc<dyn Snapshots>,
    pub(crate) outbound: Arc<OutboundState>,
    pub(crate) clock: Arc<GroupClock>,
    pub(crate) violations: Violations,
    pub(crate) commit_wait: Mutex<WaitTimer>,
    pub(super) health: GroupHealth,
    pub(super) contact: LeaderContact,
    /// The last entry of this node's previous replica of the group, if it was erased. See `erased_votes`.
    pub(crate) last_erased: Option<LogId>,
    /// A voter counts as unresponsive if its last acknowledgement is older than this.
    ack_timeout: Duration,
    /// The replica's [`ReplicaActivity`], stored as its discriminant.
    activity: AtomicU8,
    /// When this replica last accepted an append from its leader.
    pub(crate) last_append: Mutex<Option<tokio::time::Instant>>,
}

/// Whether a replica takes part in its group; see [`disk_watch`](super::disk_watch).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaActivity {
    Active,
    /// The replica is paused because a disk write hangs. A leader resumes its term afterwards, unless another leader
    /// has been elected.
    Suspended,
    /// The replica takes no further part in its group, because the disk or a Raft group on this node has failed.
    Failed,
}

/// A Raft group and its local replica.
pub struct Group<S> {
    pub(crate) handle: Arc<GroupHandle>,
    pub(crate) replica: Arc<Replica<S>>,
}

/// Why a group did not start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The heartbeat interval and the election timeouts are inconsistent.
    #[error("invalid Raft timing settings: {0}")]
    Timings(String),
    /// The log, vote or snapshot on disk cannot be used.
    #[error("{group}: {reason}")]
    Storage { group: GroupId, reason: String },
}

impl<S: ReplicatedState> Group<S> {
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
        let heartbeat = config.heartbeat * config.heartbeat_multiple(id);
        let ack_timeout = READ_ATTEMPT_TIMEOUT + heartbeat.saturating_sub(config.heartbeat);
        let config = &GroupsConfig { heartbeat, ..config.clone() };

        let outbound = Arc::new(OutboundState::default());
        let network = Network {
            mesh: Arc::clone(mesh),
            me,
            group: id,
            outbound: Arc::clone(&outbound),
            clock: Arc::clone(&clock),
        };

        let last_erased = store.last_erased_of(id).map_err(|reason| GroupError::Storage { group: id, reason })?;
        let raft_config = openraft::Config { enable_elect: last_erased.is_none(), ..raft_config(config)? };
        let (raft, log, snapshots) = store
            .start(id, me.0, raft_config, network, replica.clone())
            .await
            .map_err(|reason| GroupError::Storage { group: id, reason })?;

        let server = raft.server_metrics();
        clock.follow_leadership(Box::new(move || {
            let server = server.borrow_watched();
            (server.state == ServerState::Leader).then(|| server.vote.leader_id.term)
        }));

        let violations = Violations::new(id);
        let commit_wait = Mutex::default();
        let activity = AtomicU8::new(ReplicaActivity::Active as u8);
        let handle = Arc::new(GroupHandle {
            id,
            me,
            raft: Opaque::new(raft),
            log,
            snapshots,
            outbound,
            clock,
            violations,
            commit_wait,
            health: GroupHealth::default(),
            contact: LeaderContact::default(),
            last_erased,
            ack_timeout,
            activity,
            last_append: Mutex::default(),
        });

        Ok(Group { handle, replica })
    }

    /// Returns the local replica, which may lag behind the leader.
    #[must_use]
    pub fn replica(&self) -> &Replica<S> {
        &self.replica
    }

    #[must_use]
    pub fn handle(&self) -> &GroupHandle {
        &self.handle
    }
}

impl GroupHandle {
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// Returns false while this node cannot write to disk.
    pub(crate) fn is_active(&self) -> bool {
        self.activity.load(Ordering::Relaxed) == ReplicaActivity::Active as u8
    }

    /// Suspends or resumes the replica. It is called periodically, so it also lets an erased replica campaign once it
    /// has caught up.
    pub(crate) fn set_activity(&self, activity: ReplicaActivity) {
        self.activity.store(activity as u8, Ordering::Relaxed);
        self.outbound.suspend(activity != ReplicaActivity::Active);

        // Setting the switch wakes the Raft core, even if its value is the same.
        let switches = self.raft.runtime_config();
        let may_elect = activity == ReplicaActivity::Active && self.may_campaign();
        if switches.is_elect_enabled() != may_elect {
            switches.elect(may_elect);
        }
    }

    /// Returns the term in which this node considers itself the leader. Unlike [`Self::is_leader`], it ignores a hung
    /// disk: once this method stops returning a term, it must never return that term again.
    #[must_use]
    pub fn leading_term(&self) -> Option<u64> {
        // A stopped Raft instance no longer updates its server metrics.
        if self.activity.load(Ordering::Relaxed) == ReplicaActivity::Failed as u8 {
            return None;
        }
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then(|| metrics.vote.leader_id.term)
    }

    /// Waits until [`Self::leading_term`] differs from `term`. Returns `None` if Raft has stopped.
    pub async fn until_leading_term_changes(&self, term: Option<u64>) -> Option<()> {
        let mut changes = self.raft.server_metrics();
        let mut votes = self.raft.watch_vote_progress();
        let is_own = |vote: &Option<Vote>| vote.is_some_and(|vote| vote.leader_id.voted_for == self.me.0);

        while self.leading_term() == term {
            // A follower's server metrics change with every append, but it cannot lead before it has voted for itself.
            if term.is_none() {
                votes.wait_until(is_own).await.ok()?;
            }
            changes.changed().await.ok()?;
        }

        Some(())
    }

    /// Returns the highest term of a vote that this node has saved or is saving.
    #[must_use]
    pub fn saved_term(&self) -> u64 {
        self.log.saved_term()
    }

    /// Returns true if this node considers itself the leader and can write to disk.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.is_active() && self.leading_term().is_some()
    }

    /// Returns the leader known to this node. Returns `None` if nothing has arrived from that leader for a while, or
    /// while this node cannot write to disk.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.last_leader().filter(|leader| *leader == self.me || !self.contact.is_lost())
    }

    /// Returns true if this replica receives a leader's appends, or leads and is acknowledged by a majority.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.contact.is_recent() && self.last_leader().is_some()
    }

    /// Returns true if this replica leads, and a majority still acknowledges it.
    pub(crate) fn leads_majority(&self) -> bool {
        self.is_leader() && self.has_leader()
    }

    /// Returns true if the group has no leader because too many of its voters are down, while the cluster group works.
    #[must_use]
    pub fn lacks_majority(&self) -> bool {
        self.contact.lacks_majority()
    }

    /// Returns the leader of this replica's term, which may be dead. Requests still go to it: the replica knows no
    /// better target, and the leader may only be failing to reach this node.
    pub(crate) fn last_leader(&self) -> Option<NodeId> {
        let metrics = self.raft.server_metrics();
        let leader = metrics.borrow_watched().current_leader;
        leader.filter(|_| self.is_active()).map(NodeId)
    }

    /// Returns the current voters: one set, or two in a joint configuration.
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

    #[must_use]
    pub fn is_voter(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().iter().any(|set| set.contains(&self.me.0))
    }

    /// Returns true if this node and `other` are a quorum of the current voters.
    pub(crate) fn forms_quorum_with(&self, other: Option<NodeId>) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voter_sets = metrics.membership_config.membership().get_joint_config();
        is_quorum_by(voter_sets, |id: &u64| *id == self.me.0 || Some(NodeId(*id)) == other)
    }

    /// Returns all members, including learners.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.nodes().map(|(id, _)| NodeId(*id)).collect()
    }

    /// Returns true if any node has initialized the group.
    pub async fn is_initialized(&self) -> bool {
        self.last_erased.is_some() || self.raft.is_initialized().await.unwrap_or(false)
    }

    /// Initializes the group with these voters. Does nothing if the group already has a log.
    pub fn initialize<'a>(&'a self, voters: &'a BTreeSet<NodeId>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if self.last_erased.is_some() || self.raft.is_initialized().await.map_err(|e| e.to_string())? {
                return Ok(());
            }

            let nodes: BTreeMap<u64, openraft::EmptyNode> =
                voters.iter().map(|id| (id.0, openraft::EmptyNode::default())).collect();
            match self.raft.initialize(nodes).await {
                Ok(()) => Ok(()),
                // Another bootstrap node's first entry arrived in the meantime, which has the same effect.
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    /// Adds a member that receives the log but does not vote.
    ///
    /// # Errors
    /// If this node is not the leader, or a membership change is in progress.
    pub fn add_learner(&self, node: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.raft
                .add_learner(node.0, openraft::EmptyNode::default(), false)
                .await
                .map(|_| ())
                .map_err(|e| e.to_string())
        })
    }

    /// Makes these members the voters, through a joint configuration if the old and new majorities need not overlap.
    /// Former voters either become learners or leave the group. Also completes a joint configuration that an earlier
    /// leader left unfinished.
    ///
    /// # Errors
    /// If this node is not the leader, a new voter is not yet a member, or a membership change is in progress.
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

    /// Removes learners from the group.
    ///
    /// # Errors
    /// If this node is not the leader, or one of the nodes is a voter.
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

    /// Returns the number of entries by which a member lags. Returns `None` if that is unknown or this node is not the
    /// leader.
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

    /// Returns a member's match index. Returns `None` if that is unknown or this node is not the leader.
    pub(crate) fn match_index(&self, node: NodeId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        metrics.replication.as_ref()?.get(&node.0)?.as_ref().map(|matched| matched.index)
    }

    /// Returns true if the current membership configuration is committed and applied on this node.
    #[must_use]
    pub fn configuration_is_committed(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let configured = metrics.membership_config.log_id().as_ref().map(|id| id.index);
        let applied = metrics.last_applied.as_ref().map(|id| id.index);
        configured.is_some() && applied >= configured
    }

    /// Returns this replica's view of its group.
    #[must_use]
    pub fn report(&self) -> ReplicaReport {
        let has_leader = self.has_leader();
        let is_in_sync = self.is_in_sync() && self.failure().is_none();

        // One borrow keeps the voters and their log index consistent.
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let configuration = &metrics.membership_config;
        let configured = configuration.log_id().as_ref().map(|id| id.index);
        let applied = metrics.last_applied.as_ref().map(|id| id.index);
        let voter_sets = configuration.membership().get_joint_config().iter();

        ReplicaReport {
            group: self.id,
            voter_sets: voter_sets.map(|set| set.iter().copied().map(NodeId).collect()).collect(),
            configuration_index: configured.unwrap_or(0),
            is_configuration_committed: configured.is_some() && applied >= configured,
            has_leader,
            is_in_sync,
        }
    }

    /// Stops the Raft instance.
    pub(crate) async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(group = %self.id, %error, "Raft did not shut down cleanly");
        }
    }

    /// Requests a leadership transfer to `to`. Returns `false` if that replica is unresponsive or lags by more than
    /// `lag_max` entries, or if this node is not the leader.
    pub async fn transfer_leadership(&self, to: NodeId, lag_max: u64) -> bool {
        let Some(term) = self.leading_term() else { return false };
        if !self.is_responsive(to) || self.lag_of(to).is_none_or(|lag| lag > lag_max) {
            return false;
        }

        self.health.record_transfer(term, to);
        self.raft.trigger().transfer_leader(to.0).await.is_ok()
    }

    /// Returns true if a member has acknowledged a recent message from this leader.
    pub(crate) fn is_responsive(&self, node: NodeId) -> bool {
        self.has_acknowledged_within(node, self.ack_timeout)
    }

    pub(crate) fn are_all_voters_responsive(&self) -> bool {
        self.voter_sets().iter().flatten().all(|voter| *voter == self.me || self.is_responsive(*voter))
    }

    pub(crate) fn has_acknowledged_within(&self, node: NodeId, time: Duration) -> bool {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let sent = metrics.heartbeat.as_ref().and_then(|acknowledged| *acknowledged.get(&node.0)?);
        sent.is_some_and(|sent| sent.elapsed() <= time)
    }

    /// Returns true if a quorum has acknowledged a recent message from this leader.
    pub(crate) fn is_acknowledged_by_quorum(&self) -> bool {
        let metrics = self.raft.data_metrics();
        let sent = metrics.borrow_watched().last_quorum_acked;
        sent.is_some_and(|sent| sent.elapsed() <= self.ack_timeout)
    }

    /// Returns the number of committed entries that this replica has not applied. Returns `None` if no leader has
    /// reported a commit index since the replica was opened.
    #[must_use]
    pub fn apply_lag(&self) -> Option<u64> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.as_ref().map_or(0, |l| l.index);
        metrics.cluster_committed.as_ref().map(|committed| committed.index.saturating_sub(applied))
    }

    /// Returns the group's commit index, if a leader has reported one since the replica was opened.
    pub(crate) fn commit_index(&self) -> Option<u64> {
        self.raft.data_metrics().borrow_watched().cluster_committed.as_ref().map(|committed| committed.index)
    }

    /// Returns true if this replica could replace another in a quorum without a stall.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        health::is_in_sync(self)
    }

    /// Returns true unless an entry has been uncommitted for longer than [`COMMIT_WAIT_MS_MAX`]. Call it often, because
    /// an entry's wait is measured from the first call that sees it.
    pub(crate) fn check_commit_progress(&self) -> bool {
        let (applied, last) = self.progress();
        self.commit_wait.lock().observe(applied, last, boot_time()) <= COMMIT_WAIT_MS_MAX
    }

    /// Returns this node's applied index and last log index.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_applied.as_ref().map_or(0, |l| l.index), metrics.last_log.as_ref().map_or(0, |l| l.index))
    }

    /// Returns the error that stopped the Raft instance, if any.
    pub(crate) fn fatal_error(&self) -> Option<String> {
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) | Err(Fatal::Stopped) => None,
            Err(error) => Some(format!("{} has stopped: {error}", self.id)),
        }
    }

    #[must_use]
    pub fn has_violated_invariants(&self) -> bool {
        self.violations.describe().is_some()
    }

    /// Describes the error that stopped the group on this node, or else its violated invariants, if any.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.running_state.as_ref().err().map(ToString::to_string).or_else(|| self.violations.describe())
    }
}

fn raft_config(config: &GroupsConfig) -> Result<openraft::Config, GroupError> {
    let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    let raft = openraft::Config {
        cluster_name: "rollcall".to_owned(),
        heartbeat_interval: ms(config.heartbeat),
        election_timeout_min: ms(config.election_min),
        election_timeout_max: ms(config.election_max),
        // The `snapshot_policy` module triggers snapshots and purges.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        backoff: Some(REPLICATION_BACKOFF.to_owned()),
        // The `heartbeats` module sends the heartbeats. Elections have a timer of their own.
        enable_tick: false,
        enable_pre_vote: Some(true),
        // By default a restarted leader campaigns at once, without a pre-vote. Its higher term could depose the leader
        // that the others have elected in the meantime.
        enable_leader_restore: Some(false),
        // The commit index is saved, so a restarted replica replays its log up to that index without a leader.
        ..openraft::Config::default()
    };

    raft.validate().map_err(|e| GroupError::Timings(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_restarts_is_a_follower() {
        let config = raft_config(&GroupsConfig::default()).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(config.enable_leader_restore, Some(false), "openraft's default would have it campaign at once");
    }
}
