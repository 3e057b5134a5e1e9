//! Decides whether a node without data bootstraps a cluster, joins one, or waits.
//!
//! Each bootstrap node decides on its own, from the `Hello` messages of all configured seeds. All of them compute the
//! same plan without further negotiation, because node ids, cluster id and placement derive from the sorted names and
//! data directories. A node that already has data skips this step.

use crate::{BootstrapMember, DirectoryId, NodeAddresses, planner};
use rollcall_types::{NodeId, NodeName, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A node's identity and bootstrap settings, and the cluster that it belongs to, if any.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    pub name: NodeName,
    pub directory: DirectoryId,
    pub addresses: NodeAddresses,
    /// The [`seeds_hash`] of the node's configured seeds.
    pub seeds_hash: u64,
    /// The number of nodes that bootstrap the cluster.
    pub expect_nodes: u16,
    /// The name of the cluster that the node belongs to or wants to bootstrap.
    pub cluster_name: String,
    pub partitions: u16,
    pub replicas: u8,
    pub lease_ms: u32,
    /// The cluster that the node is a member of, or `None` if the node has no data.
    pub formed: Option<FormedCluster>,
}

/// An existing cluster, as its members describe it to new nodes ([`crate::ClusterState::formed_cluster`]).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FormedCluster {
    /// The cluster id, as 32 hexadecimal digits.
    pub cluster_id: String,
    pub cluster_name: String,
    /// The current members, which are initially the bootstrap nodes.
    pub members: Vec<KnownMember>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KnownMember {
    pub id: NodeId,
    pub name: NodeName,
    pub directory: DirectoryId,
}

/// The result of contacting one configured seed. A node that is a seed itself also receives its own `Hello`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeedResponse {
    pub seed: String,
    /// `None` if the seed has not responded yet.
    pub hello: Option<Hello>,
}

/// The initial cluster layout, which every bootstrap node computes identically.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BootstrapPlan {
    /// The cluster id, as 32 hexadecimal digits.
    pub cluster_id: String,
    pub name: String,
    pub partitions: u16,
    /// The replication factor. The placement has fewer replicas if there are fewer bootstrap nodes.
    pub replicas: u8,
    pub lease_ms: u32,
    /// The bootstrap nodes, with ids 1 to n in the order of their sorted names.
    pub members: Vec<BootstrapMember>,
    pub placement: BTreeMap<PartitionId, Vec<NodeId>>,
}

impl BootstrapPlan {
    /// Returns the node id that the plan assigns to this data directory.
    #[must_use]
    pub fn id_of(&self, directory: DirectoryId) -> Option<NodeId> {
        self.members.iter().find(|member| member.directory == directory).map(|member| member.id)
    }
}

/// What a node without data does next: bootstrap a cluster, join one, wait, or report a conflict.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BootstrapDecision {
    /// Query all seeds again after a delay. The text says what is missing.
    Wait(String),
    Bootstrap(BootstrapPlan),
    JoinExisting {
        cluster_id: String,
        /// This node's id if its name and directory match a member, or `None` if it must be added first. If only the
        /// name matches, that member has lost its directory and is replaced once its incarnation is retired.
        node: Option<NodeId>,
    },
    /// An operator must fix the configuration. The text describes the conflict.
    Conflict(String),
}

/// Decides whether a node without data bootstraps a cluster, joins one, or waits. `mine` is its own `Hello`; `answers`
/// has one entry per configured seed.
#[must_use]
pub fn decide(mine: &Hello, answers: &[SeedResponse]) -> BootstrapDecision {
    match check_existing_cluster(mine, answers).and_then(|()| try_bootstrap(mine, answers)) {
        Ok(plan) => BootstrapDecision::Bootstrap(plan),
        Err(decision) => decision,
    }
}

/// Bootstrap nodes are safe from this number on, because they do not lose their disks in one ordinary accident.
pub const SAFE_BOOTSTRAP_NODES: usize = 3;

/// Returns true if so few nodes bootstrap a cluster that [`second_cluster_nodes`] can find any.
#[must_use]
pub fn has_few_bootstrap_nodes(mine: &Hello, members: usize) -> bool {
    usize::from(mine.expect_nodes) < members.min(SAFE_BOOTSTRAP_NODES)
}

/// Returns the one or two nodes, including this one, that would bootstrap a second cluster if they lost their disks.
/// `answers` has an entry for each address of each seed, and `members` is the size of the existing cluster.
#[must_use]
pub fn second_cluster_nodes(mine: &Hello, answers: &[SeedResponse], members: usize) -> Option<Vec<NodeName>> {
    if !has_few_bootstrap_nodes(mine, members) {
        return None;
    }

    let emptied = |hello: &Hello| Hello { formed: None, ..hello.clone() };
    let seeds: BTreeSet<&String> = answers.iter().map(|answer| &answer.seed).collect();
    let responders = answers.iter().filter_map(|answer| answer.hello.as_ref());

    for partner in std::iter::once(mine).chain(responders) {
        // In the worst case, these two reach no other node.
        let is_lost = |hello: &&Hello| [mine.directory, partner.directory].contains(&hello.directory);
        let response = |seed: &&String| {
            let hellos = answers.iter().filter(|answer| answer.seed == **seed);
            let hello = hellos.filter_map(|answer| answer.hello.as_ref()).find(is_lost);
            SeedResponse { seed: (*seed).clone(), hello: hello.map(emptied) }
        };

        let responses: Vec<SeedResponse> = seeds.iter().map(response).collect();
        if let BootstrapDecision::Bootstrap(plan) = decide(&emptied(mine), &responses) {
            return Some(plan.members.into_iter().map(|member| member.name).collect());
        }
    }

    None
}

/// Returns why an empty node must not join its seeds' cluster as an additional member, if its own settings are unsafe.
/// `answers` has an entry for each address of each seed.
#[must_use]
pub fn unsafe_join(mine: &Hello, answers: &[SeedResponse]) -> Option<String> {
    let cluster = answers.iter().find_map(|answer| answer.hello.as_ref()?.formed.as_ref())?;
    if cluster.members.iter().any(|member| member.name == mine.name) {
        return None;
    }

    second_cluster_nodes(mine, answers, cluster.members.len() + 1)?;
    Some(format!(
        "after a loss of data, {} could bootstrap a second, empty cluster; set cluster.expect_nodes = \
         {SAFE_BOOTSTRAP_NODES} on it",
        mine.name
    ))
}

/// Returns a decision as `Err` if any node reports an existing cluster, even if other seeds have not responded.
fn check_existing_cluster(mine: &Hello, answers: &[SeedResponse]) -> Result<(), BootstrapDecision> {
    let hellos = answers.iter().filter_map(|answer| answer.hello.as_ref());
    let formed: Vec<(&NodeName, &FormedCluster)> =
        std::iter::once(mine).chain(hellos).filter_map(|h| Some((&h.name, h.formed.as_ref()?))).collect();
    let Some((_, cluster)) = formed.first() else { return Ok(()) };
    if let Some((name, other)) = formed.iter().find(|(_, other)| other.cluster_id != cluster.cluster_id) {
        return conflict(format!(
            "the seeds belong to different clusters: {name} belongs to {}, other seeds to {}",
            other.cluster_id, cluster.cluster_id
        ));
    }

    if cluster.cluster_name != mine.cluster_name {
        return conflict(format!(
            "the seeds belong to cluster {:?}, but this node is configured for {:?}",
            cluster.cluster_name, mine.cluster_name
        ));
    }

    // The membership may change between two responses. It is enough that one of them lists this node.
    let known = || formed.iter().flat_map(|(_, cluster)| &cluster.members);
    let me = known().find(|member| member.name == mine.name && member.directory == mine.directory);
    if let Some(me) = me {
        return Err(BootstrapDecision::JoinExisting { cluster_id: cluster.cluster_id.clone(), node: Some(me.id) });
    }

    if let Some(member) = known().find(|member| member.directory == mine.directory) {
        return conflict(format!(
            "the data directory belongs to member {}, but this node is named {}",
            member.name, mine.name
        ));
    }

    Err(BootstrapDecision::JoinExisting { cluster_id: cluster.cluster_id.clone(), node: None })
}

/// Returns the bootstrap plan if all seeds have responded and their settings agree. Call it only if no seed has
/// reported an existing cluster.
fn try_bootstrap(mine: &Hello, answers: &[SeedResponse]) -> Result<BootstrapPlan, BootstrapDecision> {
    if mine.partitions == 0 || mine.replicas == 0 || mine.expect_nodes == 0 {
        return conflict("partitions, replicas and expect_nodes must be at least 1".to_owned());
    }

    if answers.is_empty() && mine.expect_nodes > 1 {
        return conflict(format!("expect_nodes is {}, but no seeds are configured", mine.expect_nodes));
    }

    let mut founders: BTreeMap<DirectoryId, &Hello> = BTreeMap::new();
    if answers.is_empty() {
        founders.insert(mine.directory, mine);
    }

    for hello in answers.iter().filter_map(|answer| answer.hello.as_ref()) {
        check_same_settings(mine, hello)?;
        if founders.insert(hello.directory, hello).is_some_and(|other| other.name != hello.name) {
            return conflict(format!("{} and another node report the same data directory", hello.name));
        }
    }

    let names: BTreeSet<&NodeName> = founders.values().map(|hello| &hello.name).collect();
    if names.len() < founders.len() {
        let twice = names.iter().find(|name| founders.values().filter(|hello| hello.name == ***name).count() > 1);
        let name = twice.map_or("", |name| name.0.as_str());
        return conflict(format!("two nodes are named {name}; node names must be unique"));
    }

    let silent: Vec<&str> = answers.iter().filter(|a| a.hello.is_none()).map(|a| a.seed.as_str()).collect();
    if !silent.is_empty() {
        return Err(BootstrapDecision::Wait(format!("no response yet from {}", silent.join(", "))));
    }

    if !founders.contains_key(&mine.directory) {
        return Err(BootstrapDecision::Wait(
            "this node is not a seed; the seeds must bootstrap the cluster first".to_owned(),
        ));
    }

    let expected = usize::from(mine.expect_nodes);
    if founders.len() < expected {
        return Err(BootstrapDecision::Wait(format!("{} of {expected} expected nodes have responded", founders.len())));
    }

    if founders.len() > expected.min(crate::MEMBERS_MAX) {
        return conflict(format!("{} empty nodes responded, but expect_nodes is {expected}", founders.len()));
    }

    Ok(build_plan(mine, founders.into_values().collect()))
}

fn conflict<T>(sentence: String) -> Result<T, BootstrapDecision> {
    Err(BootstrapDecision::Conflict(sentence))
}

/// Checks the settings that must be equal on all bootstrap nodes.
fn check_same_settings(mine: &Hello, other: &Hello) -> Result<(), BootstrapDecision> {
    let differs = |what: &str, theirs: &dyn std::fmt::Display, ours: &dyn std::fmt::Display| {
        conflict(format!("{} is configured with {what} {theirs}, this node with {ours}", other.name))
    };
    if other.cluster_name != mine.cluster_name {
        return differs("cluster name", &other.cluster_name, &mine.cluster_name);
    }

    if other.expect_nodes != mine.expect_nodes {
        return differs("expect_nodes", &other.expect_nodes, &mine.expect_nodes);
    }

    if other.partitions != mine.partitions {
        return differs("partitions", &other.partitions, &mine.partitions);
    }

    if other.replicas != mine.replicas {
        return differs("replicas", &other.replicas, &mine.replicas);
    }

    if other.lease_ms != mine.lease_ms {
        return differs("lease_ms", &other.lease_ms, &mine.lease_ms);
    }

    if other.seeds_hash != mine.seeds_hash {
        return conflict(format!("{} is configured with different seeds than this node", other.name));
    }

    Ok(())
}

fn build_plan(mine: &Hello, mut founders: Vec<&Hello>) -> BootstrapPlan {
    founders.sort_by(|a, b| a.name.cmp(&b.name));

    let members: Vec<BootstrapMember> = (1..)
        .zip(&founders)
        .map(|(id, hello)| BootstrapMember {
            id: NodeId(id),
            name: hello.name.clone(),
            directory: hello.directory,
            addresses: hello.addresses.clone(),
        })
        .collect();

    let ids: Vec<NodeId> = members.iter().map(|member| member.id).collect();
    BootstrapPlan {
        cluster_id: cluster_id(founders.iter().map(|hello| (hello.name.0.as_str(), hello.directory))),
        name: mine.cluster_name.clone(),
        partitions: mine.partitions,
        replicas: mine.replicas,
        lease_ms: mine.lease_ms,
        placement: planner::initial_placement(&ids, mine.partitions, mine.replicas),
        members,
    }
}

/// Computes the cluster id: the XXH3-128 hash of the bootstrap nodes' names and directories, sorted by name.
fn cluster_id<'a>(founders: impl Iterator<Item = (&'a str, DirectoryId)>) -> String {
    let mut sorted: Vec<(&str, DirectoryId)> = founders.collect();
    sorted.sort_unstable();

    let mut bytes = Vec::new();
    for (name, directory) in sorted {
        bytes.extend_from_slice(&(name.len() as u64).to_le_bytes());
        bytes.extend_from_slice(name.as_bytes());
        bytes.extend_from_slice(&directory.0);
    }

    format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes))
}

/// Hashes a set of seeds, ignoring order, letter case and duplicates.
#[must_use]
pub fn seeds_hash(seeds: &[String]) -> u64 {
    let set: BTreeSet<String> = seeds.iter().map(|seed| seed.trim().to_ascii_lowercase()).collect();
    let text: Vec<String> = set.into_iter().collect();
    xxhash_rust::xxh3::xxh3_64(text.join("\n").as_bytes())
}
