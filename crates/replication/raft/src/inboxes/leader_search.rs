//! Finds an inbox group's leader and sends it a request. An attempt is abandoned as soon as another node becomes the
//! leader.

use crate::{
    config::{READ_ATTEMPT_TIMEOUT, RETRY_DELAY},
    groups::{Groups, inbox_proposer::LeaderCallError},
    reads::{
        read_point::{ReadPointQuery, ReadPointResult},
        wire,
    },
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::async_runtime::watch::WatchReceiver as _;
use prost::Message as _;
use rollcall_proto::{Kind, ReadPointReply};
use rollcall_types::{GroupId, InboxGroup, NodeId};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

/// Retries `try_at` until a leader responds; the caller must apply a timeout. `hold_time` is how long the leader may
/// deliberately hold back its response (long polling).
pub(crate) async fn call_leader<T, F: Future<Output = Result<T, LeaderCallError>>>(
    groups: &Groups,
    group: InboxGroup,
    hold_time: Duration,
    try_at: impl Fn(NodeId) -> F,
) -> T {
    let group_id = GroupId::inbox_group(group);
    let mut reported_leader = None;

    loop {
        // An attempt is abandoned if the local replica or a probe of the other replicas finds another leader.
        let target = reported_leader.or_else(|| groups.request_target(group_id));
        let result = match target {
            None => Err(LeaderCallError::Unavailable),
            Some(target) => tokio::select! {
                biased;
                result = try_at(target) => result,
                leader = wait_for_new_leader(groups, group, Some(target)) => Err(LeaderCallError::Redirect(leader)),
                leader = find_successor(groups, group, target, hold_time) => Err(LeaderCallError::Redirect(leader)),
            },
        };

        reported_leader = match result {
            Ok(response) => {
                groups.set_leader_hint(group_id, target);
                return response;
            }
            Err(LeaderCallError::Redirect(leader)) => {
                // Pause after a repeated redirect, because two nodes may briefly name each other as the leader.
                if reported_leader.is_some() {
                    sleep(RETRY_DELAY).await;
                }
                Some(leader)
            }
            // Before the next attempt, wait for the local replica to learn of a new leader, or for one probe to finish.
            Err(LeaderCallError::Unavailable) => tokio::select! {
                biased;
                leader = wait_for_new_leader(groups, group, target) => Some(leader),
                leader = probe_for_leader(groups, group, target, RETRY_DELAY) => leader,
            },
        };
        groups.set_leader_hint(group_id, reported_leader);
    }
}

/// Waits until the local replica learns of a new leader other than `target`. The leader that it knows now is ignored,
/// because it may be stale. Without a local replica, this never returns.
async fn wait_for_new_leader(groups: &Groups, group: InboxGroup, target: Option<NodeId>) -> NodeId {
    if let Some(handle) = groups.handle(GroupId::inbox_group(group)) {
        let mut changes = handle.raft.server_metrics();
        let known_leader = handle.leader();
        while changes.changed().await.is_ok() {
            if let Some(leader) = handle.leader()
                && Some(leader) != known_leader
                && Some(leader) != target
            {
                return leader;
            }
        }
    }

    std::future::pending().await
}

/// Once the response from `target` is overdue, polls the other replicas until one of them is the leader, and returns
/// that node.
async fn find_successor(groups: &Groups, group: InboxGroup, target: NodeId, hold_time: Duration) -> NodeId {
    let mut pause = hold_time + READ_ATTEMPT_TIMEOUT;
    loop {
        if let Some(leader) = probe_for_leader(groups, group, Some(target), pause).await {
            return leader;
        }
        pause = groups.config().heartbeat;
    }
}

/// Waits for `pause`, then finds the leader by requesting a read point from the other replicas. Only a leader with a
/// quorum returns one.
async fn probe_for_leader(
    groups: &Groups,
    group: InboxGroup,
    excluded: Option<NodeId>,
    pause: Duration,
) -> Option<NodeId> {
    sleep(pause).await;

    // While the group moves, a former replica may still be its leader.
    let topology = groups.topology();
    let partition = group.placement_partition();
    let mut peers: BTreeSet<NodeId> = topology.former_replicas.get(&partition).cloned().unwrap_or_default();
    peers.extend(topology.placement.get(&partition).into_iter().flatten());
    peers.retain(|peer| *peer != groups.me() && Some(*peer) != excluded);

    let queries = &[ReadPointQuery { group: GroupId::inbox_group(group), saved_term: None }];
    let probe = |peer| async move {
        let request = wire::read_point_request(queries).encode_to_vec().into();
        let reply = groups.mesh().call(peer, Kind::ReadPoint as u32, 0, 0, request, READ_ATTEMPT_TIMEOUT).await.ok()?;
        let results = wire::read_point_results(queries, &ReadPointReply::decode(reply).ok()?);
        match results[..] {
            [ReadPointResult::Point { .. }] => Some(peer),
            _ => None,
        }
    };

    let mut probes: FuturesUnordered<_> = peers.into_iter().map(probe).collect();
    while let Some(leader) = probes.next().await {
        if leader.is_some() {
            return leader;
        }
    }
    None
}
