//! Fetches the other nodes' verifiers of passwords in PostgreSQL, so that their clients need no hash after a failover.
//!
//! These verifiers stay out of the cluster's log: no entry would delete them, because their users are not stored there.

use futures_util::future::join_all;
use rollcall_admission::{VerifierCursor, Verifiers};
use rollcall_proto::Kind;
use rollcall_raft::Groups;
use rollcall_types::NodeId;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a full page, which leaves the link to other calls.
const PAGE_INTERVAL: Duration = Duration::from_millis(50);
const PAGES_PER_POLL_MAX: usize = 32;

pub(super) async fn fetch_verifiers(groups: &Groups, verifiers: &Verifiers) {
    let mut cursors = BTreeMap::<NodeId, VerifierCursor>::new();
    loop {
        let members: Vec<NodeId> = groups.cluster().replica().read().state.members().keys().copied().collect();
        let mut polls = Vec::new();
        for node in members {
            if node != groups.me() {
                polls.push(poll(groups, verifiers, node, cursors.remove(&node).unwrap_or_default()));
            }
        }

        cursors = join_all(polls).await.into_iter().collect();
        sleep(POLL_INTERVAL).await;
    }
}

/// A peer that is down, or runs a release without this call, keeps its cursor for the next poll.
async fn poll(
    groups: &Groups,
    verifiers: &Verifiers,
    node: NodeId,
    mut cursor: VerifierCursor,
) -> (NodeId, VerifierCursor) {
    for _ in 0..PAGES_PER_POLL_MAX {
        let Some(request) = verifiers.peer_request(cursor) else { break };
        let response = groups.mesh().call(node, Kind::LoginVerifiers as u32, 0, 0, request.into(), PEER_TIMEOUT).await;
        if !response.is_ok_and(|response| verifiers.merge_peer_response(&response, &mut cursor)) {
            break;
        }
        sleep(PAGE_INTERVAL).await;
    }

    (node, cursor)
}
