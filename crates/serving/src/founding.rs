//! Making the groups of a new cluster, and its first command.

use crate::error::ServeError;
use rollcall_cluster::{ClusterChange, ClusterOutcome, Founding, planner};
use rollcall_raft::{GroupHandle, Replication, Topology};
use rollcall_types::{GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long other founders are left the first word on a group before this node makes it, too.
const INITIALIZE_AFTER: Duration = Duration::from_millis(1500);
/// Longest wait for one proposal of the founding before it is made again.
const FORM_WITHIN: Duration = Duration::from_secs(2);
/// Longest wait between two looks at whether the cluster is founded.
const FOUNDED_EVERY: Duration = Duration::from_millis(50);

/// Makes the groups, where nobody has yet, and proposes the founding until the cluster is formed. A node that joined
/// makes nothing: it waits until it knows the cluster.
///
/// `with_accounts` gives the founding with its users and policies. Hashes are dear, so only a node that proposes awaits it.
///
/// # Errors
/// Those of `with_accounts`, and a refusal by the cluster.
pub async fn found<E: From<ServeError>>(
    replication: &Replication,
    founding: &Founding,
    with_accounts: impl Future<Output = Result<Founding, E>>,
) -> Result<(), E> {
    let me = replication.groups().me();
    let topology = &topology(founding);
    let founder = is_founder(founding, me);
    let groups = replication.groups();
    let initialize = async |mine_only: bool| {
        for handle in first_groups(replication) {
            let replicas = replicas_of(topology, handle.id());
            let first = match handle.id().as_partition() {
                None => topology.cluster_voters.first().copied(),
                Some(p) => topology.placement.get(&p).and_then(|r| r.first().copied()),
            };
            if replicas.contains(&me)
                && (!mine_only || first == Some(me))
                && let Err(error) = handle.initialize(&replicas).await
            {
                tracing::warn!(group = %handle.id(), %error, "the group is not made yet");
            }
        }
    };
    // Its preferred leader makes a group first; the others only if that takes too long.
    if founder {
        initialize(true).await;
    }
    let late = tokio::time::Instant::now() + INITIALIZE_AFTER;
    let (mut with_accounts, mut form) = (std::pin::pin!(with_accounts), None);
    while !is_founded(me, founder, topology, replication).await {
        if founder && tokio::time::Instant::now() >= late {
            initialize(false).await;
        }
        let unformed = groups.cluster().replica().read().state.facts().is_none();
        if unformed && groups.cluster().handle().is_leader() {
            let change = match &mut form {
                Some(change) => change,
                none => none.insert(ClusterChange::Form(Box::new(with_accounts.as_mut().await?))),
            };
            match replication.cluster().change(change, FORM_WITHIN).await {
                Ok(ClusterOutcome::Formed | ClusterOutcome::AlreadyFormed { .. }) => {}
                Ok(other) => return Err(ServeError::NotFormed(format!("the cluster was not formed: {other:?}")).into()),
                Err(error) => tracing::info!(%error, "the founding is not committed yet"),
            }
        }
        let mut watch = groups.cluster().replica().watch();
        let _ = tokio::time::timeout(FOUNDED_EVERY, watch.changed()).await;
    }
    // Before this node serves, so that the first session of a new cluster has an inbox.
    replication.found_inboxes().await;
    Ok(())
}

/// The groups here that are made by the founders of the cluster. Inbox groups have first voters of their own.
fn first_groups(replication: &Replication) -> Vec<Arc<GroupHandle>> {
    replication.groups().handles().into_iter().filter(|handle| handle.id().as_inboxes().is_none()).collect()
}

/// Whether the cluster is formed and every group that this node votes in has been made.
async fn is_founded(me: NodeId, founder: bool, topology: &Topology, replication: &Replication) -> bool {
    if replication.groups().cluster().replica().read().state.facts().is_none() {
        return false;
    }
    for handle in first_groups(replication) {
        if founder && replicas_of(topology, handle.id()).contains(&me) && !handle.is_initialized().await {
            return false;
        }
    }
    true
}

fn replicas_of(topology: &Topology, group: GroupId) -> BTreeSet<NodeId> {
    match group.as_partition() {
        None => topology.cluster_voters.clone(),
        Some(partition) => topology.placement.get(&partition).into_iter().flatten().copied().collect(),
    }
}

/// Whether the node was there when the cluster was founded, or joined later: then it is not among the members that
/// its beginning names.
fn is_founder(founding: &Founding, me: NodeId) -> bool {
    founding.members.iter().any(|member| member.id == me)
}

/// What is known of the replicas before the cluster state says it.
#[must_use]
pub fn topology(founding: &Founding) -> Topology {
    let ids: Vec<NodeId> = founding.members.iter().map(|m| m.id).collect();
    Topology {
        partitions: founding.partitions,
        cluster_voters: planner::cluster_group_voters(&ids, &[]),
        placement: founding.placement.clone(),
        former: BTreeMap::new(),
        names: founding.members.iter().map(|m| (m.id, m.name.clone())).collect(),
    }
}
