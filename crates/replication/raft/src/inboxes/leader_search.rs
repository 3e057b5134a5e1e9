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

/// Retries `try_at` until a leader responds; the caller must apply a timeout. `waits` is how long the leader may
/// deliberately hold back its response (long polling).
pub(crate) async fn call_leader<T, F: Future<Output = Result<T, LeaderCallError>>>(
    groups: &Groups,
    group: InboxGroup,
    waits: Duration,
    try_at: impl Fn(NodeId) -> F,
) -> T {
    let id = GroupId::inbox_group(group);
    let mut named = None;
    loop {
        let to = named.or_else(|| groups.request_target(id));
        let tried = match to {
            None => Err(LeaderCallError::Unavailable),
            Some(to) => tokio::select! {
                biased;
                tried = try_at(to) => tried,
                leader = wait_for_new_leader(groups, group, Some(to)) => Err(LeaderCallError::Redirect(leader)),
                leader = find_successor(groups, group, to, waits) => Err(LeaderCallError::Redirect(leader)),
            },
        };
        named = match tried {
            Ok(answer) => {
                groups.set_leader_hint(id, to);
                return answer;
            }
            Err(LeaderCallError::Redirect(leader)) => {
                // Pause after a repeated redirect, because two nodes may briefly name each other as the leader.
                if named.is_some() {
                    sleep(RETRY_DELAY).await;
                }
                Some(leader)
            }
            Err(LeaderCallError::Unavailable) => tokio::select! {
                biased;
                leader = wait_for_new_leader(groups, group, to) => Some(leader),
                leader = probe_for_leader(groups, group, to, RETRY_DELAY) => leader,
            },
        };
        groups.set_leader_hint(id, named);
    }
}

/// Waits until the local replica learns of a new leader other than `asked`. The leader that it knows now is ignored,
/// because it may be stale.
async fn wait_for_new_leader(groups: &Groups, group: InboxGroup, asked: Option<NodeId>) -> NodeId {
    if let Some(handle) = groups.handle(GroupId::inbox_group(group)) {
        let mut changes = handle.raft.server_metrics();
        let before = handle.leader();
        while changes.changed().await.is_ok() {
            if let Some(leader) = handle.leader().filter(|leader| ![before, asked].contains(&Some(*leader))) {
                return leader;
            }
        }
    }
    std::future::pending().await
}

/// Once the response from `asked` is overdue, polls the other replicas until one of them is the leader, and returns
/// that node.
async fn find_successor(groups: &Groups, group: InboxGroup, asked: NodeId, waits: Duration) -> NodeId {
    let mut pause = waits + READ_ATTEMPT_TIMEOUT;
    loop {
        if let Some(leader) = probe_for_leader(groups, group, Some(asked), pause).await {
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
    asked: Option<NodeId>,
    pause: Duration,
) -> Option<NodeId> {
    sleep(pause).await;
    let (topology, partition) = (groups.topology(), group.placement_partition());
    let mut peers: BTreeSet<NodeId> = topology.former_replicas.get(&partition).cloned().unwrap_or_default();
    peers.extend(topology.placement.get(&partition).into_iter().flatten());
    peers.retain(|peer| *peer != groups.me() && Some(*peer) != asked);
    let asks = &[ReadPointQuery { group: GroupId::inbox_group(group), saved_term: None }];
    let if_leader = |peer| async move {
        let request = wire::read_point_request(asks).encode_to_vec().into();
        let reply = groups.mesh().call(peer, Kind::ReadPoint as u32, 0, 0, request, READ_ATTEMPT_TIMEOUT).await.ok()?;
        let answers = wire::read_point_results(asks, &ReadPointReply::decode(reply).ok()?);
        matches!(answers[..], [ReadPointResult::Point { .. }]).then_some(peer)
    };
    let mut answers: FuturesUnordered<_> = peers.into_iter().map(if_leader).collect();
    loop {
        if let Some(leader) = answers.next().await? {
            return Some(leader);
        }
    }
}
