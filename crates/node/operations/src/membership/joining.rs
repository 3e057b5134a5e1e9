//! Handles the requests of new nodes to join a running cluster.

use crate::membership::seed_check::SeedCheck;
use bytes::Bytes;
use rollcall_cluster::{
    BootstrapMember, ClusterBootstrap, ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, Hello,
};
use rollcall_raft::{Replication, payload};
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Timeout for the cluster group to commit the new member.
const ADD_MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

const NO_QUORUM_REMEDY: &str = "an empty node cannot join or restore a majority; start those nodes with their original \
                                data, or else run `rollcall backup --from-data DIR...` on the remaining data \
                                directories, and restore the backup into a new cluster";

/// The identity and cluster description that a new member receives.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct JoinResponse {
    /// The id assigned to the new member.
    pub(crate) node: NodeId,
    /// A description of the current cluster. Its member list omits the new node, as a permanent record that the node
    /// joined later and did not bootstrap the cluster.
    pub(crate) founding: ClusterBootstrap,
}

/// Adds a member. The response ends with the cluster's `initial_format`, which earlier releases ignore.
pub async fn handle_join_request(
    replication: &Replication,
    seed_check: &SeedCheck,
    initial_format: Option<u8>,
    request: &[u8],
) -> Result<Bytes, String> {
    let hello: Hello = payload::decode(request).map_err(|e| e.to_string())?;
    seed_check.check_join(&hello).await?;

    let response = add_member(replication, hello).await?;
    payload::encode_with_tail(&response, initial_format.as_ref()).map(Bytes::from).map_err(|e| e.to_string())
}

async fn add_member(replication: &Replication, hello: Hello) -> Result<JoinResponse, String> {
    let name = hello.name.clone();
    let change = ClusterChange::AddMember { name: hello.name, directory: hello.directory, addresses: hello.addresses };
    match replication.cluster().propose_change(&change, ADD_MEMBER_TIMEOUT).await {
        Ok(ClusterOutcome::MemberAdded { node }) => {
            tracing::info!(%node, %name, "added a member to the cluster");
            let applied = replication.groups().cluster().replica().read();
            let founding = describe_cluster(&applied.state, node).ok_or("the cluster is not bootstrapped yet")?;
            Ok(JoinResponse { node, founding })
        }
        Ok(ClusterOutcome::Refused(ClusterRefusal::StillAlive { .. })) => Err(format!(
            "a node named {name} with a different data directory is still alive; stop it, or wait until its \
             lease expires"
        )),
        Ok(ClusterOutcome::Refused(refusal)) => Err(refusal.to_string()),
        Ok(other) => Err(format!("unexpected response from the cluster group: {other:?}")),
        Err(error) => match replication.groups().missing_quorum() {
            Some(cause) => Err(format!("{cause}; {NO_QUORUM_REMEDY}")),
            None => Err(error.to_string()),
        },
    }
}

/// Describes the current cluster for a new member. Users and policies are omitted, because the cluster group's log
/// replicates them.
fn describe_cluster(state: &ClusterState, newcomer: NodeId) -> Option<ClusterBootstrap> {
    let facts = state.settings()?;
    let members = state.members().iter().filter(|(id, _)| **id != newcomer).map(|(id, member)| BootstrapMember {
        id: *id,
        name: member.name.clone(),
        directory: member.directory,
        addresses: member.addresses.clone(),
    });

    Some(ClusterBootstrap {
        cluster_id: facts.cluster_id.clone(),
        name: facts.name.clone(),
        partitions: facts.partitions,
        replicas: facts.replicas,
        lease_ms: state.granted_lease_ms(),
        members: members.collect(),
        placement: state.placement().clone(),
        users: Vec::new(),
        policies: Vec::new(),
        offline_record_keep_s: facts.offline_record_keep_s,
    })
}
