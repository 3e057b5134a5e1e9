//! Finds an inbox group's leader and sends it a request. An attempt is abandoned as soon as another node becomes the
//! leader.

use crate::{
    config::{READ_TRY, RETRY_PAUSE},
    groups::Groups,
    inboxes::proposer::TurnedAway,
    reads::read_point::{Ask, PointAnswer},
    wire,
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
pub(crate) async fn ask_leader<T, F: Future<Output = Result<T, TurnedAway>>>(
    groups: &Groups,
    group: InboxGroup,
    waits: Duration,
    try_at: impl Fn(NodeId) -> F,
) -> T {
    let id = GroupId::inboxes(group);
    let mut named = None;
    loop {
        let to = named.or_else(|| groups.whom_to_ask(id));
        let tried = match to {
            None => Err(TurnedAway::Unavailable),
            Some(to) => tokio::select! {
                biased;
                tried = try_at(to) => tried,
                leader = elected(groups, group, Some(to)) => Err(TurnedAway::Elsewhere(leader)),
                leader = successor(groups, group, to, waits) => Err(TurnedAway::Elsewhere(leader)),
            },
        };
        named = match tried {
            Ok(answer) => {
                groups.note_leader(id, to);
                return answer;
            }
            Err(TurnedAway::Elsewhere(leader)) => {
                // Two nodes may briefly redirect to each other.
                if named.is_some() {
                    sleep(RETRY_PAUSE).await;
                }
                Some(leader)
            }
            Err(TurnedAway::Unavailable) => tokio::select! {
                biased;
                leader = elected(groups, group, to) => Some(leader),
                leader = search(groups, group, to, RETRY_PAUSE) => leader,
            },
        };
        groups.note_leader(id, named);
    }
}

/// Waits until the local replica learns of a new leader other than `asked`. The leader that it knows now is ignored,
/// because it may be stale.
async fn elected(groups: &Groups, group: InboxGroup, asked: Option<NodeId>) -> NodeId {
    if let Some(handle) = groups.handle(GroupId::inboxes(group)) {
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
async fn successor(groups: &Groups, group: InboxGroup, asked: NodeId, waits: Duration) -> NodeId {
    let mut pause = waits + READ_TRY;
    loop {
        if let Some(leader) = search(groups, group, Some(asked), pause).await {
            return leader;
        }
        pause = groups.config().heartbeat;
    }
}

/// Waits for `pause`, then finds the leader by requesting a read point from the other replicas. Only a leader with a
/// quorum returns one.
async fn search(groups: &Groups, group: InboxGroup, asked: Option<NodeId>, pause: Duration) -> Option<NodeId> {
    sleep(pause).await;
    let (topology, partition) = (groups.topology(), group.placed_with());
    let mut peers: BTreeSet<NodeId> = topology.former.get(&partition).cloned().unwrap_or_default();
    peers.extend(topology.placement.get(&partition).into_iter().flatten());
    peers.retain(|peer| *peer != groups.me() && Some(*peer) != asked);
    let asks = &[Ask { group: GroupId::inboxes(group), saved_term: None }];
    let if_leader = |peer| async move {
        let request = wire::read_point_request(asks).encode_to_vec().into();
        let reply = groups.mesh().call(peer, Kind::ReadPoint as u32, 0, 0, request, READ_TRY).await.ok()?;
        let answers = wire::point_answers(asks, &ReadPointReply::decode(reply).ok()?);
        matches!(answers[..], [PointAnswer::Point { .. }]).then_some(peer)
    };
    let mut answers: FuturesUnordered<_> = peers.into_iter().map(if_leader).collect();
    loop {
        if let Some(leader) = answers.next().await? {
            return Some(leader);
        }
    }
}
