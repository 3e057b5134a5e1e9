//! Obtains an identity for a node with an empty data directory. The node either bootstraps a cluster with its seeds,
//! adopts the bootstrap that its seeds have already completed, or joins a running cluster. It finds that cluster through
//! its seeds, or through a member that dials it.

use crate::{
    errors::StartError,
    membership::{joining::JoinResponse, older_members, second_cluster::SecondClusterGuard},
};
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_cluster::{BootstrapDecision, BootstrapPlan, ClusterBootstrap, Hello, SeedResponse, formation};
use rollcall_config::Config;
use rollcall_contracts::CallError;
use rollcall_mesh::{HelloSource, Mesh};
use rollcall_raft::payload;
use rollcall_storage::{ClusterId, DataDirectory};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

const SEED_POLL_INTERVAL: Duration = Duration::from_millis(100);
const SEED_RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);
/// Timeout for one member's response to a join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(4);
/// While the node waits to bootstrap or join a cluster, it logs the reason once per this many polls of the seeds.
const LOG_INTERVAL_ROUNDS: u32 = 50;

/// The encoded [`Hello`] that this node returns to nodes that query it.
#[derive(Default)]
pub struct AdvertisedHello {
    bytes: ArcSwap<Vec<u8>>,
}

impl AdvertisedHello {
    pub fn set(&self, hello: &Hello) -> Result<(), StartError> {
        // The tail shows other nodes the release; see `older_members.rs`.
        let bytes = payload::encode_with_tail(hello, Some(&payload::CLUSTER_FORMAT_VERSION))
            .map_err(|e| StartError::Internal(e.to_string()))?;
        self.bytes.store(Arc::new(bytes));
        Ok(())
    }
}

impl HelloSource for AdvertisedHello {
    fn hello(&self) -> Vec<u8> {
        self.bytes.load().as_ref().clone()
    }
}

/// Polls the seeds until this node is a member of a cluster, then stores its identity in the data directory.
/// `join_error` holds the reason why the latest request to join has failed.
pub async fn bootstrap_or_join(
    config: &Config,
    join_error: &Mutex<Option<String>>,
    mesh: &Mesh,
    directory: &DataDirectory,
    mine: &Hello,
    guard: &SecondClusterGuard,
    stop: &CancellationToken,
) -> Result<(NodeId, ClusterBootstrap), StartError> {
    let seeds = &config.cluster.seeds;
    let offline_record_keep_s = u32::try_from(config.cluster.offline_record_keep_s).unwrap_or(u32::MAX);

    let mut rounds = 0u32;
    loop {
        let (all_answers, refusals) = query_seeds(seeds, mesh).await;
        let mut answers = select_responses(&all_answers);
        if !answers.iter().any(is_member) {
            answers.extend(query_dialling_member(guard, mesh, mine).await);
        }

        let reason = match formation::decide(mine, &answers) {
            BootstrapDecision::Bootstrap(plan) => {
                match guard.bootstrap_blocker(&plan.cluster_id, plan.members.len()).await {
                    None => return adopt_plan(plan, offline_record_keep_s, directory, mine),
                    Some(reason) => reason,
                }
            }
            BootstrapDecision::JoinExisting { cluster_id, node } => {
                let addresses: Vec<String> = answers.iter().map(|answer| answer.seed.clone()).collect();
                older_members::check(mesh, &cluster_id, &addresses, false).await?;

                // If this node is one of the bootstrap members but the others finished first, it recomputes their
                // bootstrap plan. Otherwise it sends a join request.
                let plan = node.and_then(|_| recompute_bootstrap_plan(mine, &answers, &cluster_id));
                if let Some(plan) = plan {
                    return adopt_plan(plan, offline_record_keep_s, directory, mine);
                }

                let joined = match formation::unsafe_join(mine, &all_answers) {
                    Some(refusal) => Err(refusal),
                    None => join(&answers, mesh, mine).await,
                };
                *join_error.lock() = joined.as_ref().err().cloned();
                match joined {
                    Ok((beginning, initial_format)) if beginning.founding.cluster_id == cluster_id => {
                        directory.set_joining(true)?;
                        store_identity(directory, beginning.node, &beginning.founding, initial_format)?;
                        return Ok((beginning.node, beginning.founding));
                    }
                    Ok(_) => "the seeds belong to different clusters".to_owned(),
                    Err(reason) => format!("cannot join the running cluster {cluster_id} yet: {reason}"),
                }
            }
            BootstrapDecision::Wait(reason) => reason,
            BootstrapDecision::Conflict(sentence) => return Err(StartError::Bootstrap(sentence)),
        };

        if rounds.is_multiple_of(LOG_INTERVAL_ROUNDS) {
            tracing::info!(%reason, "waiting for the cluster");
            for refusal in refusals {
                tracing::warn!(%refusal, "a seed rejected this node");
            }
        }

        rounds = rounds.wrapping_add(1);
        tokio::select! {
            biased;
            () = stop.cancelled() => return Err(StartError::Stopped),
            () = tokio::time::sleep(SEED_POLL_INTERVAL) => {}
        }
    }
}

/// Sends a join request to each seed that is a member until one accepts, and returns its response and the cluster's
/// initial format. Otherwise returns the last error.
async fn join(answers: &[SeedResponse], mesh: &Mesh, mine: &Hello) -> Result<(JoinResponse, Option<u8>), String> {
    let request = Bytes::from(payload::encode(mine).map_err(|e| e.to_string())?);
    let mut reason = "no reachable seed is a cluster member".to_owned();
    for member in answers.iter().filter(|answer| is_member(answer)) {
        match mesh.join(&member.seed, request.clone(), JOIN_TIMEOUT).await {
            Ok(bytes) => return payload::decode_with_tail(&bytes).map_err(|e| e.to_string()),
            Err(error) => reason = error.to_string(),
        }
    }

    Err(reason)
}

/// Returns the error messages of the seeds that reject this node.
pub async fn seed_rejections(seeds: &[String], mesh: &Mesh) -> Vec<String> {
    query_seeds(seeds, mesh).await.1
}

/// Queries every address of every seed. Returns their responses and the messages of those that reject this node, e.g.
/// for a different secret or cluster.
pub(crate) async fn query_seeds(seeds: &[String], mesh: &Mesh) -> (Vec<SeedResponse>, Vec<String>) {
    let results = join_all(seeds.iter().map(|seed| mesh.hello_each(seed, SEED_RESPONSE_TIMEOUT))).await;

    let mut answers = Vec::new();
    let mut refusals = Vec::new();
    for (seed, results) in seeds.iter().zip(results) {
        for result in results {
            if let Err(CallError::Refused(sentence)) = &result {
                refusals.push(format!("{seed}: {sentence}"));
            }

            let hello = result.ok().and_then(|bytes| payload::decode::<Hello>(&bytes).ok());
            answers.push(SeedResponse { seed: seed.clone(), hello });
        }
    }

    (answers, refusals)
}

fn is_member(answer: &SeedResponse) -> bool {
    answer.hello.as_ref().is_some_and(|hello| hello.formed.is_some())
}

/// Lets a seed with several addresses stand for the members among them, or else for the first node that responded.
fn select_responses(answers: &[SeedResponse]) -> Vec<SeedResponse> {
    let mut selected = Vec::new();
    for of_seed in answers.chunk_by(|one, next| one.seed == next.seed) {
        if of_seed.len() == 1 || !of_seed.iter().any(is_member) {
            let first = of_seed.iter().find(|answer| answer.hello.is_some());
            selected.extend(first.or(of_seed.first()).cloned());
            continue;
        }

        // A join request to the seed's name could reach any of its nodes.
        for hello in of_seed.iter().filter(|answer| is_member(answer)).filter_map(|answer| answer.hello.clone()) {
            selected.push(SeedResponse { seed: hello.addresses.mesh.clone(), hello: Some(hello) });
        }
    }

    selected
}

/// Queries the member that dials this node, if its cluster has a member with this node's name. Any other node has only
/// inherited a member's address, and must not join uninvited.
async fn query_dialling_member(guard: &SecondClusterGuard, mesh: &Mesh, mine: &Hello) -> Option<SeedResponse> {
    let dial = guard.recent_dial()?;
    let address = dial.address?;
    let bytes = mesh.hello(&address, SEED_RESPONSE_TIMEOUT).await.ok()?;
    let hello: Hello = payload::decode(&bytes).ok()?;

    let cluster = hello.formed.as_ref()?;
    let is_expected = cluster.cluster_id == dial.cluster_id && cluster.members.iter().any(|m| m.name == mine.name);
    is_expected.then_some(SeedResponse { seed: address, hello: Some(hello) })
}

/// Recomputes the bootstrap plan from the seeds' self-descriptions. This is needed if the other members bootstrapped
/// the cluster before this node had reached all of them. Returns the plan only if it yields the existing cluster's id.
fn recompute_bootstrap_plan(mine: &Hello, answers: &[SeedResponse], cluster_id: &str) -> Option<BootstrapPlan> {
    let before: Vec<SeedResponse> = answers
        .iter()
        .map(|answer| SeedResponse {
            seed: answer.seed.clone(),
            hello: answer.hello.clone().map(|hello| Hello { formed: None, ..hello }),
        })
        .collect();

    match formation::decide(mine, &before) {
        BootstrapDecision::Bootstrap(plan) if plan.cluster_id == cluster_id => Some(plan),
        _ => None,
    }
}

fn adopt_plan(
    plan: BootstrapPlan,
    offline_record_keep_s: u32,
    directory: &DataDirectory,
    mine: &Hello,
) -> Result<(NodeId, ClusterBootstrap), StartError> {
    let me = plan
        .id_of(mine.directory)
        .ok_or_else(|| StartError::Internal("this node is not in the bootstrap plan".to_owned()))?;
    // Users are not stored in the directory's header. The first command of the cluster group creates them.
    let founding = ClusterBootstrap::new(plan, Vec::new(), Vec::new(), offline_record_keep_s);
    store_identity(directory, me, &founding, Some(payload::CLUSTER_FORMAT_VERSION))?;
    Ok((me, founding))
}

/// Writes the identity to the data directory, which binds the directory to this node and cluster.
fn store_identity(
    directory: &DataDirectory,
    me: NodeId,
    founding: &ClusterBootstrap,
    initial_format: Option<u8>,
) -> Result<(), StartError> {
    let cluster = parse_cluster_id(&founding.cluster_id)?;
    let bytes = payload::encode(founding).map_err(|e| StartError::Internal(e.to_string()))?;
    // Written first, so that a crash cannot leave a member of a new cluster that looks upgraded.
    directory.set_initial_format(initial_format)?;
    Ok(directory.set_identity(cluster, me, bytes)?)
}

/// Parses a hexadecimal cluster id into the form that the data directory stores.
pub(crate) fn parse_cluster_id(cluster_id: &str) -> Result<ClusterId, StartError> {
    u128::from_str_radix(cluster_id, 16)
        .map(ClusterId)
        .map_err(|_| StartError::Internal(format!("invalid cluster id {cluster_id:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::{DirectoryId, FormedCluster, NodeAddresses};
    use rollcall_types::NodeName;

    fn response(seed: &str, name: &str, is_member: bool) -> SeedResponse {
        let cluster =
            FormedCluster { cluster_id: "c1".to_owned(), cluster_name: "lab".to_owned(), members: Vec::new() };
        let hello = Hello {
            name: NodeName(name.to_owned()),
            directory: DirectoryId([0; 16]),
            addresses: NodeAddresses { mesh: format!("{name}:7400"), ..NodeAddresses::default() },
            seeds_hash: 0,
            expect_nodes: 1,
            cluster_name: "lab".to_owned(),
            partitions: 6,
            replicas: 3,
            lease_ms: 5_000,
            formed: is_member.then_some(cluster),
        };

        SeedResponse { seed: seed.to_owned(), hello: Some(hello) }
    }

    fn silent(seed: &str) -> SeedResponse {
        SeedResponse { seed: seed.to_owned(), hello: None }
    }

    #[test]
    fn a_name_with_several_addresses_stands_for_its_members() {
        let answers = [response("all", "n1", false), silent("all"), response("all", "n2", true)];
        assert_eq!(select_responses(&answers), [response("n2:7400", "n2", true)]);
    }

    #[test]
    fn any_other_seed_stands_for_one_node() {
        let empty = [silent("all"), response("all", "n1", false), response("all", "n2", false)];
        assert_eq!(select_responses(&empty), [response("all", "n1", false)]);

        let answers = [silent("a"), silent("a"), response("b", "n2", true)];
        assert_eq!(select_responses(&answers), answers[1..]);
    }
}
