//! Bootstraps a new cluster: initializes its Raft groups and proposes the first command.

use crate::error::ServeError;
use rollcall_cluster::{ClusterBootstrap, ClusterChange, ClusterOutcome, planner};
use rollcall_raft::{AdoptionBlocked, GroupHandle, Replication, Topology};
use rollcall_types::{GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long a bootstrap node waits for a group's preferred leader before it initializes the group itself.
const INITIALIZE_DELAY: Duration = Duration::from_millis(1500);
/// How long a bootstrap proposal may take before it is retried.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum time between checks of whether the bootstrap is complete.
const BOOTSTRAP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Initializes the groups that are not initialized yet, and proposes the bootstrap command until the cluster is formed.
/// A node that joined later initializes nothing and only waits for the cluster state. Every node then waits for the
/// minimum serving format.
///
/// `with_accounts` returns the bootstrap data including users and policies. Password hashing is expensive, so only a
/// proposing node awaits it.
///
/// # Errors
/// Fails if `with_accounts` fails, the cluster group rejects the command, or an earlier upgrade is unfinished.
pub async fn bootstrap_cluster<E: From<ServeError>>(
    replication: &Replication,
    founding: &ClusterBootstrap,
    with_accounts: impl Future<Output = Result<ClusterBootstrap, E>>,
) -> Result<(), E> {
    let me = replication.groups().me();
    let topology = &topology(founding);
    let founder = is_bootstrap_node(founding, me);
    let groups = replication.groups();

    let initialize = async |mine_only: bool| {
        for handle in bootstrap_groups(replication) {
            let replicas = replicas_of(topology, handle.id());
            let first = match handle.id().as_partition() {
                None => topology.cluster_voters.first().copied(),
                Some(partition) => {
                    let own = topology.placement.get(&partition).map_or(&[][..], Vec::as_slice);
                    planner::leader_order(&topology.placement, own).first().copied()
                }
            };

            if replicas.contains(&me)
                && (!mine_only || first == Some(me))
                && let Err(error) = handle.initialize(&replicas).await
            {
                tracing::warn!(group = %handle.id(), %error, "failed to initialize the group; retrying");
            }
        }
    };

    // The preferred leader initializes a group first; the other replicas do so only after a delay.
    if founder {
        initialize(true).await;
    }

    let late = tokio::time::Instant::now() + INITIALIZE_DELAY;
    let mut with_accounts = std::pin::pin!(with_accounts);
    let mut form = None;
    while !is_bootstrapped(me, founder, topology, replication).await {
        if founder && tokio::time::Instant::now() >= late {
            initialize(false).await;
        }

        let unformed = groups.cluster().replica().read().state.settings().is_none();
        if unformed && groups.cluster().handle().is_leader() {
            let change = match &mut form {
                Some(change) => change,
                none => none.insert(ClusterChange::Form(Box::new(with_accounts.as_mut().await?))),
            };

            match replication.cluster().propose_change(change, PROPOSAL_TIMEOUT).await {
                Ok(ClusterOutcome::Formed | ClusterOutcome::AlreadyFormed { .. }) => {}
                Ok(other) => {
                    return Err(ServeError::BootstrapFailed(format!("cluster bootstrap failed: {other:?}")).into());
                }
                Err(error) => tracing::info!(%error, "the bootstrap command is not committed yet"),
            }
        }

        let mut watch = groups.cluster().replica().watch();
        let _ = tokio::time::timeout(BOOTSTRAP_CHECK_INTERVAL, watch.changed()).await;
    }

    // A new cluster and one with the data of an older release both get their inbox groups here.
    replication.adopt_serving_format().await.map_err(|AdoptionBlocked(node)| ServeError::UnfinishedUpgrade(node))?;

    Ok(())
}

/// Returns the local groups that the bootstrap nodes initialize. Inbox groups are excluded because they have their own
/// initial voters.
fn bootstrap_groups(replication: &Replication) -> Vec<Arc<GroupHandle>> {
    replication.groups().handles().into_iter().filter(|handle| handle.id().as_inbox_group().is_none()).collect()
}

/// Returns true if the cluster is formed and every group in which this node is an initial voter is initialized.
async fn is_bootstrapped(me: NodeId, founder: bool, topology: &Topology, replication: &Replication) -> bool {
    if replication.groups().cluster().replica().read().state.settings().is_none() {
        return false;
    }

    for handle in bootstrap_groups(replication) {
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

/// Returns true if this node is one of the cluster's initial members, and false if it joined later.
fn is_bootstrap_node(founding: &ClusterBootstrap, me: NodeId) -> bool {
    founding.members.iter().any(|member| member.id == me)
}

/// Returns the initial replica placement, which is used until the cluster state is available.
#[must_use]
pub fn topology(founding: &ClusterBootstrap) -> Topology {
    let ids: Vec<NodeId> = founding.members.iter().map(|m| m.id).collect();
    Topology {
        partitions: founding.partitions,
        cluster_voters: planner::initial_voters(&ids),
        placement: founding.placement.clone(),
        former_replicas: BTreeMap::new(),
        names: founding.members.iter().map(|m| (m.id, m.name.clone())).collect(),
    }
}
