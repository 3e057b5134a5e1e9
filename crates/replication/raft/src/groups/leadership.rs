//! Gives up leadership before a planned stop, and while no majority responds.
//!
//! Followers start no election while the leader's appends arrive, even if none of their responses reaches the leader in
//! time. Such a leader therefore stops sending appends, until the followers either elect a new leader or respond again.
//! openraft's own check is not enough: it stops only heartbeats, and it mistakes a slow disk for an unreachable node.

use crate::{
    config::{GROUP_CHECK_INTERVAL, READ_ATTEMPT_TIMEOUT, RESIGN_LAG_MAX, RESIGN_TIMEOUT, RETRY_DELAY},
    groups::{Groups, group::GroupHandle, quorum::is_quorum, term_check},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use openraft::{async_runtime::watch::WatchReceiver as _, raft::TransferLeaderRequest};
use rollcall_proto::Kind;
use rollcall_storage::{TypeConfig, next_tick};
use rollcall_types::{GroupId, NodeId};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Pauses the appends of each group that this node leads while no majority responds. Runs forever.
pub(crate) async fn check_quorums(groups: Arc<Groups>) {
    loop {
        next_tick(GROUP_CHECK_INTERVAL).await;
        join_all(groups.handles().iter().map(|handle| check_quorum(&groups, handle))).await;
    }
}

async fn check_quorum(groups: &Groups, handle: &GroupHandle) {
    // Keeps the value current, because readiness probes are too rare to do so.
    handle.recent_lag();
    let muted = match handle.leading_term() {
        Some(term) if !handle.is_acknowledged_by_quorum() && !is_quorum_reachable(groups, handle).await => Some(term),
        _ => None,
    };
    let is_change = handle.outbound.mute(muted);
    if is_change && muted.is_some() {
        tracing::info!(group = %handle.id, "no majority responds to this leader in time; pausing appends to allow an election");
    }
    if !is_change && muted.is_some() && handle.id == GroupId::CLUSTER {
        request_election(groups, handle).await;
    }
}

async fn request_election(groups: &Groups, handle: &GroupHandle) {
    // Request the cluster group's election explicitly: all leases depend on this group, and appends still buffered in
    // the socket would delay the followers' election timeout. openraft's own leadership transfer would wait for entries
    // that this leader has stopped sending.
    let voters = other_voters(handle);
    let Some(successor) = voters.iter().max_by_key(|voter| handle.lag_of(**voter).map(Reverse)) else { return };
    let vote = handle.raft.server_metrics().borrow_watched().vote;
    if handle.leading_term() != Some(vote.leader_id.term) {
        return;
    }
    let request = TransferLeaderRequest::<TypeConfig>::new(vote, successor.0, None);
    let Ok(request) = handle.clock.encode_message(&request).map(Bytes::from) else { return };
    let kind = Kind::RaftTransferLeader as u32;
    join_all(
        voters
            .iter()
            .map(|voter| groups.mesh().call(*voter, kind, handle.id.0, 0, request.clone(), READ_ATTEMPT_TIMEOUT)),
    )
    .await;
}

/// Returns true if a quorum responds to a probe: a request for the Raft terms of no groups, which needs no disk access.
/// Even a voter with a later term counts, because it can depose this leader only if appends keep being sent to it.
async fn is_quorum_reachable(groups: &Groups, handle: &GroupHandle) -> bool {
    if handle.forms_quorum_with(None) {
        return true;
    }
    let (voters, no_terms) = (handle.voter_sets(), BTreeMap::new());
    let mut answers: FuturesUnordered<_> =
        other_voters(handle).into_iter().map(|peer| term_check::request_saved_terms(groups, peer, &no_terms)).collect();
    let mut heard = BTreeSet::from([groups.me()]);
    while !is_quorum(&voters, &heard) {
        let Some((peer, reply)) = answers.next().await else { return false };
        heard.extend(reply.map(|_| peer));
    }
    true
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
        successors.sort_by_cached_key(|peer| !groups.is_serving(*peer));
        for peer in successors {
            requested = requested || handle.transfer_leadership(peer, RESIGN_LAG_MAX).await;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn other_voters(handle: &GroupHandle) -> BTreeSet<NodeId> {
    handle.voter_sets().into_iter().flatten().filter(|voter| *voter != handle.me).collect()
}
