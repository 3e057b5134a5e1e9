//! Commits each new storage format once the members have agreed to write it, and holds a starting node until its cluster
//! has the minimum serving format.
//!
//! Members are queried directly. Heartbeats are not sufficient, because a node that is drained, waiting for a restore,
//! or has just bootstrapped its cluster sends none but still holds replicas.

use crate::{
    backup::state_reads::GroupStateReader,
    config::{PROPOSE_ATTEMPT_TIMEOUT, RETRY_DELAY},
    groups::{Groups, term_check},
    payload::CLUSTER_FORMAT_VERSION,
    writes::cluster_client::ClusterClient,
};
use futures_util::future::join_all;
use rollcall_cluster::{ClusterChange, ClusterOutcome, Member};
use rollcall_types::{
    Incarnation, NodeId,
    formats::{self, MIN_SERVING_FORMAT},
};
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long a change of storage format waits for the response of a member that has never served clients. Such a member
/// has no earlier release to roll back to, and must not prevent a new cluster from serving.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leader waits for a member that is down, before it adopts the minimum serving format without it. Until
/// then no node serves, so waiting longer would turn the loss of one node into an outage. The member catches up later.
const MISSING_MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a node that waits for the minimum serving format logs the reason.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between two attempts by the cluster group's leader to switch to a new storage format.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// The format versions that need the agreement of all members, in the order of adoption.
const VERSIONS: RangeInclusive<u8> = formats::INBOXES..=CLUSTER_FORMAT_VERSION;

/// The reason why a format could not be adopted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
enum AdoptionError {
    #[error("node {0} runs an earlier release, or has cluster.keep_way_back set; upgrade it, and remove that key")]
    FormatNotSupported(NodeId),
    #[error("node {0} does not respond; start it, or remove it from the cluster")]
    Unreachable(NodeId),
    #[error("the cluster group has not committed the change")]
    Uncommitted,
}

/// The cluster will not get the minimum serving format without the operator: this member is down, and running members
/// of the previous release wait for it without a time limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AdoptionBlocked(pub NodeId);

/// How an adoption treats a member that has served clients and does not respond.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MissingMembers {
    Await,
    Skip,
}

/// Tries to adopt each format while this node leads the cluster group. Returns once the newest format is adopted.
pub(crate) async fn run(groups: Arc<Groups>, cluster: Arc<ClusterClient>) {
    let mut leading_since = None;
    for version in VERSIONS {
        tokio::select! {
            biased;
            () = groups.until_format_adopted(version) => {}
            () = propose_while_leader(&groups, &cluster, version, &mut leading_since) => {}
        }
    }

    tracing::info!(version = CLUSTER_FORMAT_VERSION, "the cluster uses the newest stored format");
}

/// Returns once the cluster has the minimum serving format, and this node has tried once to adopt the newer ones. A new
/// cluster therefore accepts every change as soon as it is ready.
pub(crate) async fn adopt_serving_format(
    groups: &Groups,
    cluster: &ClusterClient,
    reads: &GroupStateReader,
) -> Result<(), AdoptionBlocked> {
    wait_for_serving_format(groups, cluster, reads).await?;

    // This fails while a member is down or not upgraded. The leader then keeps trying, and logs the reason.
    let _ = attempt_up_to(groups, cluster, CLUSTER_FORMAT_VERSION).await;
    Ok(())
}

/// While this waits, the reason is in the log and in [`Groups::format_blocker`].
async fn wait_for_serving_format(
    groups: &Groups,
    cluster: &ClusterClient,
    reads: &GroupStateReader,
) -> Result<(), AdoptionBlocked> {
    let mut logged_at: Option<Instant> = None;
    loop {
        let Err(why) = attempt_up_to(groups, cluster, MIN_SERVING_FORMAT).await else { return Ok(()) };

        // The local replica may only lag behind an adoption, so this node judges a state that is known to be current.
        let is_current = reads.catch_up_with_cluster().await.is_ok();
        if groups.cluster().replica.read().state.format_version_in_use() >= MIN_SERVING_FORMAT {
            continue;
        }

        // Members of the previous release keep serving meanwhile, but need this node for their majorities.
        if is_current
            && let AdoptionError::Unreachable(missing) = why
            && is_previous_release_running(groups).await
        {
            return Err(AdoptionBlocked(missing));
        }

        let mut reason = format!("waiting for the cluster to adopt stored format {MIN_SERVING_FORMAT}: {why}");
        if !is_current {
            reason.push_str("; the cluster group has no quorum, so start a majority of the members");
        }
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!(%reason, "this node serves no clients yet");
            logged_at = Some(Instant::now());
        }
        groups.set_format_blocker(reason);

        let _ = tokio::time::timeout(ATTEMPT_INTERVAL, groups.until_serving_format()).await;
    }
}

async fn is_previous_release_running(groups: &Groups) -> bool {
    let mut others: Vec<NodeId> = groups.cluster().replica.read().state.members().keys().copied().collect();
    others.retain(|node| *node != groups.me());

    let no_terms = BTreeMap::new();
    let replies = join_all(others.iter().map(|node| term_check::request_saved_terms(groups, *node, &no_terms))).await;

    replies.into_iter().filter_map(|(_, reply)| reply).any(|reply| reply.writes == u32::from(MIN_SERVING_FORMAT))
}

/// Any node may try this, so that a new cluster need not wait for its leader's next attempt.
async fn attempt_up_to(groups: &Groups, cluster: &ClusterClient, newest: u8) -> Result<(), AdoptionError> {
    for version in formats::INBOXES..=newest {
        attempt(groups, cluster, version, MissingMembers::Await).await?;
    }
    Ok(())
}

async fn propose_while_leader(
    groups: &Groups,
    cluster: &ClusterClient,
    version: u8,
    leading_since: &mut Option<Instant>,
) {
    let mut logged = None;
    loop {
        tokio::time::sleep(ATTEMPT_INTERVAL).await;

        let is_formed = groups.cluster().replica.read().state.settings().is_some();
        if !is_formed || !groups.cluster().handle.is_leader() {
            *leading_since = None;
            continue;
        }

        let missing = MissingMembers::after(leading_since.get_or_insert_with(Instant::now).elapsed(), version);
        if let Err(why) = attempt(groups, cluster, version, missing).await
            && logged.as_ref() != Some(&why)
        {
            tracing::info!(%why, version, "the newest stored format is not in use yet");
            logged = Some(why);
        }
    }
}

impl MissingMembers {
    /// Decides for a node that has led the cluster group for this long. A leader has a majority of running members, so
    /// a member that is only cut off has lost its lease. A newer format is optional, and waits for every member.
    fn after(leading_for: Duration, version: u8) -> Self {
        if version <= MIN_SERVING_FORMAT && leading_for >= MISSING_MEMBER_TIMEOUT {
            MissingMembers::Skip
        } else {
            MissingMembers::Await
        }
    }
}

/// Makes one attempt to adopt a format. Succeeds once this node has applied the change, regardless of which node
/// proposed it.
async fn attempt(
    groups: &Groups,
    cluster: &ClusterClient,
    version: u8,
    missing: MissingMembers,
) -> Result<(), AdoptionError> {
    tokio::select! {
        biased;
        () = groups.until_format_adopted(version) => Ok(()),
        why = propose(groups, cluster, version, missing) => Err(why),
        () = tokio::time::sleep(ATTEMPT_TIMEOUT) => Err(AdoptionError::Uncommitted),
    }
}

/// Repeatedly queries the members for their agreement and proposes the new format. Returns only when the agreement
/// check or the proposal fails.
async fn propose(groups: &Groups, cluster: &ClusterClient, version: u8, missing: MissingMembers) -> AdoptionError {
    if groups.format_version_max() < version {
        return AdoptionError::FormatNotSupported(groups.me());
    }

    let begun = Instant::now();
    let no_terms = BTreeMap::new();
    loop {
        let members = groups.cluster().replica.read().state.members().clone();
        let others = || members.iter().filter(|(node, _)| **node != groups.me());
        let replies =
            join_all(others().map(|(node, _)| term_check::request_saved_terms(groups, *node, &no_terms))).await;
        let mut is_complete = true;
        for ((_, member), (node, reply)) in others().zip(replies) {
            match check_agreement(node, member, version, reply.map(|reply| reply.writes), missing) {
                Ok(agrees) => is_complete &= agrees,
                Err(why) => return why,
            }
        }

        if is_complete || begun.elapsed() >= NEW_MEMBER_TIMEOUT {
            let asked = members.keys().copied().collect();
            let change = match version {
                formats::INBOXES => ClusterChange::FoundInboxes { asked },
                formats::CONFINING_POLICIES if groups.config().predates_confinement => {
                    ClusterChange::AdoptConfinement { kept: groups.config().kept_access, asked }
                }
                _ => ClusterChange::AdoptFormat { version, asked },
            };

            match cluster.propose_change(&change, PROPOSE_ATTEMPT_TIMEOUT).await {
                Ok(ClusterOutcome::Refused(_)) => return AdoptionError::Uncommitted,
                // Wait for the entry to be applied on this node, which ends the attempt.
                Ok(_) | Err(_) => tokio::time::sleep(ATTEMPT_INTERVAL).await,
            }
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Checks whether a member agrees to `version`. `writes` is the newest format that it can write, or `None` if it did
/// not respond. Returns `Ok(false)` for a member that may still be starting.
fn check_agreement(
    node: NodeId,
    member: &Member,
    version: u8,
    writes: Option<u32>,
    missing: MissingMembers,
) -> Result<bool, AdoptionError> {
    match writes {
        Some(writes) if writes < version.into() => Err(AdoptionError::FormatNotSupported(node)),
        Some(_) => Ok(true),
        None if member.leaving || missing == MissingMembers::Skip => Ok(true),
        None if member.incarnation == Incarnation(0) => Ok(false),
        None => Err(AdoptionError::Unreachable(node)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_skips_missing_members_only_after_a_wait_and_only_for_formats_that_serving_needs() {
        let early = MISSING_MEMBER_TIMEOUT / 2;

        assert_eq!(MissingMembers::after(early, MIN_SERVING_FORMAT), MissingMembers::Await);
        assert_eq!(MissingMembers::after(MISSING_MEMBER_TIMEOUT, formats::INBOXES), MissingMembers::Skip);
        assert_eq!(MissingMembers::after(MISSING_MEMBER_TIMEOUT, MIN_SERVING_FORMAT), MissingMembers::Skip);
        assert_eq!(MissingMembers::after(Duration::MAX, MIN_SERVING_FORMAT + 1), MissingMembers::Await);
    }
}
