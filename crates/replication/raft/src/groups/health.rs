//! Samples the progress of a group, and applies the rules of [`rollcall_cluster::health`] to it.

use crate::{
    clock::boot_time,
    groups::{Groups, group::GroupHandle, quorum::is_quorum_by},
};
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use rollcall_cluster::{
    ProcessIdentity,
    health::{
        COMMIT_WAIT_MS_MAX, CommitSample, CommitWatch, Followers, KnownCommit, Probation, SyncWatch, Unreachable,
    },
};
use rollcall_types::NodeId;
use std::time::Duration;

/// What this node has observed of one group's progress.
#[derive(Default)]
pub(crate) struct GroupHealth {
    /// The commit index in the leader's latest append.
    reported_commit: Mutex<Option<KnownCommit>>,
    sync: Mutex<SyncWatch>,
    commits: Mutex<CommitWatch>,
    probation: Mutex<Probation>,
}

impl GroupHealth {
    pub(crate) fn record_commit(&self, commit: KnownCommit) {
        *self.reported_commit.lock() = Some(commit);
    }

    /// Records that the leader of `term` has begun a planned transfer.
    pub(crate) fn record_transfer(&self, term: u64, to: NodeId) {
        self.probation.lock().record_transfer(term, to);
    }
}

/// Returns true if the local replica has applied all but the latest commits. Call it often, because each call is a
/// sample.
pub(crate) fn is_in_sync(handle: &GroupHandle) -> bool {
    let now = boot_time();
    let reported = match handle.leading_term() {
        Some(_) => Some(KnownCommit { index: 0, at: now }),
        None => *handle.health.reported_commit.lock(),
    };

    let mut sync = handle.health.sync.lock();
    if let Some(reported) = reported
        && let Some(committed) = handle.commit_index()
    {
        // Appends can overtake each other, and Raft publishes its commit index after it has responded.
        let latest = KnownCommit { index: reported.index.max(committed), ..reported };
        let (applied, _) = handle.progress();
        sync.observe(applied, latest);
    }

    handle.is_active() && sync.is_in_sync(now)
}

/// Returns true if this node is giving up a group because its links lose packets.
pub(crate) fn has_lossy_links(groups: &Groups) -> bool {
    let now = boot_time();
    groups.handles().iter().any(|handle| handle.health.commits.lock().has_lossy_links(now))
}

/// Returns true if this leader has just asked for an election.
pub(crate) fn is_leaving(handle: &GroupHandle) -> bool {
    handle.health.commits.lock().is_leaving(boot_time())
}

/// Samples the commits of a group that this node leads in `term`. Returns true if it should hand over.
pub(crate) fn should_hand_over(
    groups: &Groups,
    handle: &GroupHandle,
    term: u64,
    has_probe_failed: bool,
    has_lossy_links: bool,
) -> bool {
    let committed = handle.commit_index().unwrap_or(0);
    let (_, last) = handle.progress();
    let followers = if has_probe_failed || has_lossy_links || committed < last || is_leaving(handle) {
        classify_followers(groups, handle, has_probe_failed)
    } else {
        Followers::Prompt
    };

    let sample = CommitSample { term, committed, last, followers, has_lossy_links };
    handle.health.commits.lock().observe(sample, boot_time())
}

fn classify_followers(groups: &Groups, handle: &GroupHandle, has_probe_failed: bool) -> Followers {
    let voters = handle.voter_sets();
    if !is_quorum_by(&voters, |voter| *voter != handle.me && groups.mesh().is_reachable(*voter)) {
        return Followers::TooFew;
    }
    if has_probe_failed {
        return Followers::Unresponsive;
    }

    let are_prompt = is_quorum_by(&voters, |voter| *voter != handle.me && handle.is_responsive(*voter));
    if are_prompt { Followers::Prompt } else { Followers::Busy }
}

/// Notices a failed leader, and checks whether the nodes on probation keep up.
pub(crate) fn update_probation(groups: &Groups, handle: &GroupHandle) {
    let now = boot_time();
    let mut probation = handle.health.probation.lock();

    let (term, leader) = {
        let metrics = handle.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.vote.leader_id.term, metrics.current_leader)
    };
    let Some(leader) = leader.map(NodeId) else { return };
    if let Some((failed, process)) = probation.observe_leader(term, leader, |node| process_of(groups, node)) {
        probation.begin(failed, process, now);
    }

    if leader == handle.me {
        let timeout = Duration::from_millis(COMMIT_WAIT_MS_MAX);
        let matched = |node| handle.match_index(node).filter(|_| handle.has_acknowledged_within(node, timeout));
        let (_, last) = handle.progress();
        probation.observe_followers(last, matched, now);
    }
}

/// Returns true if the node has failed as this group's leader, and has not kept up for long enough since.
pub(crate) fn is_on_probation(groups: &Groups, handle: &GroupHandle, node: NodeId) -> bool {
    // This node may have been elected since the last periodic check.
    update_probation(groups, handle);

    let process = process_of(groups, node);
    handle.health.probation.lock().applies_to(node, process, boot_time())
}

/// The part of a group's probation that depends on whether its replicas reach the targets of sinks and sources.
pub struct EgressProbation<'a> {
    pub(super) groups: &'a Groups,
    pub(super) handle: &'a GroupHandle,
}

impl EgressProbation<'_> {
    /// Records that the leader of `term` is about to hand over for lack of egress.
    pub fn record_handover(&self, term: u64, leader: NodeId) {
        // A leader's election ends its probation for egress, so it must be observed first.
        update_probation(self.groups, self.handle);

        let process = process_of(self.groups, leader);
        self.handle.health.probation.lock().record_egress_handover(term, leader, process, boot_time());
    }

    /// Records a round of probes, in which the other nodes are compared with `leader`.
    pub fn observe(&self, leader: NodeId, probed: &Unreachable) {
        self.handle.health.probation.lock().observe_egress(leader, probed, boot_time());
    }

    /// Returns the nodes that are on probation for their egress, each with the targets that it has yet to reach.
    #[must_use]
    pub fn unreachable(&self) -> Unreachable {
        self.handle.health.probation.lock().unreachable().clone()
    }

    /// Returns true if the node must not take over yet, even if it reaches more targets than the leader.
    #[must_use]
    pub fn has_failed_recently(&self, node: NodeId) -> bool {
        let process = process_of(self.groups, node);
        self.handle.health.probation.lock().has_failed_recently(node, process, boot_time())
    }
}

fn process_of(groups: &Groups, node: NodeId) -> Option<ProcessIdentity> {
    groups.cluster().replica().read().state.last_process(node)
}
