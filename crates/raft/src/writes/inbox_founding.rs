//! Founding the inbox groups, once every member has said that it writes their format.
//!
//! Members are asked directly. Heartbeats would not do: a node that is drained, awaits a backup or has just founded its cluster
//! sends none, and holds replicas all the same.

use crate::{
    config::{PROPOSE_TRY, RETRY_PAUSE},
    groups::Groups,
    payload::INBOX_FORMAT_VERSION,
    reads::term_check,
    writes::cluster_client::ClusterClient,
};
use futures_util::future::join_all;
use rollcall_cluster::{ClusterChange, ClusterOutcome, Member};
use rollcall_types::{Incarnation, NodeId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Longest wait for a member that has never served. It has no way back to lose, and must not keep a new cluster from serving.
const NEWCOMER_AWAITED: Duration = Duration::from_secs(2);
/// Longest time for one try.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
/// Pause between two tries of the cluster group's leader.
const FOUND_EVERY: Duration = Duration::from_millis(500);

/// Why the groups are not founded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum NotFounded {
    #[error("node {0} runs an earlier release, or has cluster.keep_way_back set")]
    Unwilling(NodeId),
    #[error("node {0} does not answer; start it, or let it leave")]
    Absent(NodeId),
    #[error("the cluster group has not committed the founding")]
    Uncommitted,
}

/// Tries again and again while this node leads the cluster group. Ends when they are founded.
pub(crate) async fn run(groups: Arc<Groups>, cluster: Arc<ClusterClient>) {
    let mut logged = None;
    while !groups.inboxes_founded() {
        tokio::time::sleep(FOUND_EVERY).await;
        let is_formed = groups.cluster().replica.read().state.facts().is_some();
        if is_formed
            && groups.cluster().handle.is_leader()
            && let Err(why) = found(&groups, &cluster).await
            && logged.as_ref() != Some(&why)
        {
            tracing::info!(%why, "persistent sessions are not replicated yet");
            logged = Some(why);
        }
    }
}

/// One try. It succeeds when this node knows of the founding, whoever proposed it.
pub(crate) async fn found(groups: &Groups, cluster: &ClusterClient) -> Result<(), NotFounded> {
    tokio::select! {
        biased;
        () = groups.until_inboxes_founded() => Ok(()),
        why = propose(groups, cluster) => Err(why),
        () = tokio::time::sleep(FOUND_WITHIN) => Err(NotFounded::Uncommitted),
    }
}

/// Asks and proposes until something stands in the way.
async fn propose(groups: &Groups, cluster: &ClusterClient) -> NotFounded {
    if groups.format_version_max() < INBOX_FORMAT_VERSION {
        return NotFounded::Unwilling(groups.me());
    }
    let (begun, no_terms) = (Instant::now(), BTreeMap::new());
    loop {
        let members = groups.cluster().replica.read().state.members().clone();
        let others = || members.iter().filter(|(node, _)| **node != groups.me());
        let replies = join_all(others().map(|(node, _)| term_check::ask(groups, *node, &no_terms))).await;
        let mut is_complete = true;
        for ((_, member), (node, reply)) in others().zip(replies) {
            match agrees(node, member, reply.map(|reply| reply.writes)) {
                Ok(agrees) => is_complete &= agrees,
                Err(why) => return why,
            }
        }
        if is_complete || begun.elapsed() >= NEWCOMER_AWAITED {
            let change = ClusterChange::FoundInboxes { asked: members.keys().copied().collect() };
            match cluster.change(&change, PROPOSE_TRY).await {
                Ok(ClusterOutcome::Refused(_)) => return NotFounded::Uncommitted,
                // Time for the entry to come here, which ends the try.
                Ok(_) | Err(_) => tokio::time::sleep(FOUND_EVERY).await,
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Judges a member by the format that it writes, `None` without an answer. `false`: it may be starting.
fn agrees(node: NodeId, member: &Member, writes: Option<u32>) -> Result<bool, NotFounded> {
    match writes {
        Some(version) if version < INBOX_FORMAT_VERSION.into() => Err(NotFounded::Unwilling(node)),
        Some(_) => Ok(true),
        None if member.leaving => Ok(true),
        None if member.incarnation == Incarnation(0) => Ok(false),
        None => Err(NotFounded::Absent(node)),
    }
}
