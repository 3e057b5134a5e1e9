//! Gives up leadership before a planned stop, while no majority responds, and when entries do not commit.
//!
//! Followers start no election while the leader's appends arrive, even if none of their responses reaches the leader in
//! time. Such a leader therefore stops sending appends, until the followers either elect a new leader or respond again.
//! openraft's own check is not enough: it stops only heartbeats, and it mistakes a slow disk for an unreachable node.

use crate::{
    config::{GROUP_CHECK_INTERVAL, READ_ATTEMPT_TIMEOUT, RESIGN_LAG_MAX, RESIGN_TIMEOUT, RETRY_DELAY},
    groups::{Groups, group::GroupHandle, health, leader_contact, link_probes::LinkProbes, network::Network},
};
use futures_util::future::join_all;
use openraft::{async_runtime::watch::WatchReceiver as _, raft::TransferLeaderRequest};
use rollcall_proto::Kind;
use rollcall_storage::{TypeConfig, next_tick};
use rollcall_types::{GroupId, NodeId};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

/// Checks the health of each group, and gives up the leadership of those that this node fails to lead. Runs forever.
pub(crate) async fn check_quorums(groups: Arc<Groups>) {
    loop {
        next_tick(GROUP_CHECK_INTERVAL).await;
        let probes = LinkProbes::new(&groups);
        let has_lossy_links = health::has_lossy_links(&groups);
        join_all(groups.handles().iter().map(|handle| check_quorum(&groups, handle, &probes, has_lossy_links))).await;
    }
}

async fn check_quorum(groups: &Groups, handle: &GroupHandle, probes: &LinkProbes<'_>, has_lossy_links: bool) {
    // Takes a sample, because readiness probes are too rare to do so.
    health::is_in_sync(handle);
    health::update_probation(groups, handle);
    leader_contact::check(groups, handle);

    let Some(term) = handle.leading_term() else {
        handle.outbound.mute(None);
        return;
    };

    let was_acknowledged = handle.is_acknowledged_by_quorum();
    let are_all_responsive = handle.are_all_voters_responsive();
    if was_acknowledged || are_all_responsive {
        handle.contact.record();
    }

    // One late follower is reason enough to probe the others. If this node's link is at fault, the lost probe holds up
    // their connections too, and the next check finds no quorum.
    let has_probe_failed = !are_all_responsive && !probes.reach_quorum(&handle.voter_sets()).await;
    let is_unheard = has_probe_failed && !was_acknowledged;
    let is_stalled = health::should_hand_over(groups, handle, term, is_unheard, has_lossy_links);

    let is_change = handle.outbound.mute((is_unheard || health::is_leaving(handle)).then_some(term));
    if is_change && is_unheard {
        tracing::info!(group = %handle.id, "no majority responds to this leader in time; pausing appends to allow an election");
    }

    if is_stalled {
        tracing::warn!(group = %handle.id, "this leader's entries do not commit; requesting an election");
    }

    // All leases depend on the cluster group, and appends still buffered in the socket would delay the followers'
    // election timeout.
    let endangers_leases = handle.id == GroupId::CLUSTER && is_unheard && !is_change;
    if is_stalled || endangers_leases {
        request_election(groups, handle).await;
    }
}

/// Makes the most advanced follower campaign at once. openraft's own leadership transfer would wait for entries that
/// this leader cannot deliver.
async fn request_election(groups: &Groups, handle: &GroupHandle) {
    let voters = other_voters(handle);
    let fitness = |voter: &&NodeId| (groups.mesh().is_reachable(**voter), handle.lag_of(**voter).map(Reverse));
    let Some(successor) = voters.iter().max_by_key(fitness) else { return };

    let vote = handle.raft.server_metrics().borrow_watched().vote;
    if handle.leading_term() != Some(vote.leader_id.term) {
        return;
    }

    let request = TransferLeaderRequest::<TypeConfig>::new(vote, successor.0, None);
    let network = Network {
        mesh: Arc::clone(groups.mesh()),
        me: handle.me,
        group: handle.id,
        outbound: Arc::clone(&handle.outbound),
        clock: Arc::clone(&handle.clock),
    };

    let clients: Vec<_> = voters.iter().map(|voter| network.client(*voter)).collect();
    join_all(clients.iter().map(|client| client.send(Kind::RaftTransferLeader, 0, &request, READ_ATTEMPT_TIMEOUT)))
        .await;
}

/// Transfers the leadership of all groups that this node leads. Waits for the new leaders, because the requests must be
/// sent and this node's vote may be needed.
pub(crate) async fn resign(groups: &Groups) {
    let handles = groups.handles();
    let all =
        join_all(handles.iter().filter(|handle| handle.is_leader()).map(|handle| resign_from_group(groups, handle)));
    if tokio::time::timeout(RESIGN_TIMEOUT, all).await.is_err() {
        tracing::info!("leadership transfer timed out for some groups; the remaining nodes will elect new leaders");
    }
}

async fn resign_from_group(groups: &Groups, handle: &GroupHandle) {
    let mut requested = false;
    while handle.leader().is_none_or(|leader| leader == groups.me()) {
        let mut successors: Vec<NodeId> =
            other_voters(handle).into_iter().filter(|peer| groups.mesh().is_reachable(*peer)).collect();
        if successors.is_empty() {
            return;
        }

        // Prefer nodes that serve clients, because the others may be stopping too.
        successors.sort_by_cached_key(|peer| (!groups.is_serving(*peer), groups.is_on_probation(handle, *peer)));
        for peer in successors {
            requested = requested || handle.transfer_leadership(peer, RESIGN_LAG_MAX).await;
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn other_voters(handle: &GroupHandle) -> BTreeSet<NodeId> {
    handle.voter_sets().into_iter().flatten().filter(|voter| *voter != handle.me).collect()
}
