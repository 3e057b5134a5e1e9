//! Finds members whose settings would bootstrap a second cluster after the loss of their disks.
//!
//! A cluster does not grow while it has such a member. The alarm `second_cluster_risk` reports that refusal, and also
//! settings that have become unsafe in a cluster of an unchanged size.

use crate::{membership::formation::query_seeds, peers::Peers};
use bytes::Bytes;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use rollcall_cluster::{
    ClusterState, Hello,
    formation::{SAFE_BOOTSTRAP_NODES, has_few_bootstrap_nodes, second_cluster_nodes},
};
use rollcall_config::ClusterConfig;
use rollcall_contracts::{Alarm, AlarmKind};
use rollcall_mesh::Mesh;
use rollcall_proto::Kind;
use rollcall_raft::Replication;
use rollcall_types::{Incarnation, NodeId, NodeName};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The minimum delay before the check is repeated because a seed did not respond.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// How long a refused join is reported. The new node retries more often.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5);

/// Queries whether a member's settings stay safe with one more member. The response is the refusal, or `null`.
#[derive(Serialize, Deserialize)]
struct GrowthRequest {
    name: String,
    /// The mesh addresses of all members, ending with the new one.
    members: Vec<String>,
    /// `cluster.expect_nodes` of the new member.
    expect_nodes: u16,
}

pub struct SeedCheck {
    mesh: Arc<Mesh>,
    replication: Arc<Replication>,
    seeds: Vec<String>,
    has_shared_seeds: bool,
    hello: Hello,
    risk: Mutex<Option<String>>,
    refusal: Mutex<Option<(String, Instant)>>,
}

impl SeedCheck {
    pub fn new(mesh: Arc<Mesh>, replication: Arc<Replication>, config: &ClusterConfig, hello: Hello) -> Self {
        SeedCheck {
            mesh,
            replication,
            seeds: config.seeds.clone(),
            has_shared_seeds: config.shared_seeds,
            hello,
            risk: Mutex::default(),
            refusal: Mutex::default(),
        }
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        let refusal = self.refusal.lock().clone().filter(|(_, at)| at.elapsed() < REFUSAL_AGE_MAX);
        let message = refusal.map(|(message, _)| message).or_else(|| self.risk.lock().clone())?;
        Some(Alarm::new(AlarmKind::SecondClusterRisk, message))
    }

    /// Fails if the cluster must not grow by this node. A replacement always passes, and a member that does not respond
    /// refuses nothing: a cluster that has lost a node must be able to get another.
    pub(crate) async fn check_join(&self, newcomer: &Hello) -> Result<(), String> {
        let groups = self.replication.groups();
        let mut members = Vec::new();
        let mut others: Vec<NodeId> = Vec::new();
        for (id, member) in groups.cluster().replica().read().state.members().iter().filter(|(_, m)| !m.leaving) {
            if member.name == newcomer.name {
                return Ok(());
            }

            members.push(member.addresses.mesh.clone());
            if *id != groups.me() && member.live_incarnation().is_some() {
                others.push(*id);
            }
        }

        members.push(newcomer.addresses.mesh.clone());
        let request = GrowthRequest { name: newcomer.name.0.clone(), members, expect_nodes: newcomer.expect_nodes };
        let encoded = serde_json::to_vec(&request).map_err(|e| e.to_string())?;

        let peers = Peers(Arc::clone(&self.replication));
        let calls = others.into_iter().map(|node| peers.call(node, Kind::SeedCheck, encoded.clone()));
        let (own, replies) = join(self.refuse_growth(&request), join_all(calls)).await;

        let decode = |reply: Bytes| serde_json::from_slice::<Option<String>>(&reply).ok().flatten();
        match own.or_else(|| replies.into_iter().flatten().find_map(decode)) {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    pub async fn handle_peer_request(&self, request: &[u8]) -> Result<Bytes, String> {
        let request = serde_json::from_slice(request).map_err(|e| e.to_string())?;
        let refusal = self.refuse_growth(&request).await;
        serde_json::to_vec(&refusal).map(Bytes::from).map_err(|e| e.to_string())
    }

    async fn refuse_growth(&self, request: &GrowthRequest) -> Option<String> {
        // A StatefulSet gives this node the new node's settings, but only after that node is ready.
        let mut next = self.hello.clone();
        if self.has_shared_seeds {
            next.expect_nodes = next.expect_nodes.max(request.expect_nodes);
        }

        let (risk, _) = self.find_risk(&next, &request.members).await;
        let refusal = format!("{} cannot join: {}", request.name, risk?);
        *self.refusal.lock() = Some((refusal.clone(), Instant::now()));
        Some(refusal)
    }

    /// Checks again when a member joins, leaves or restarts, because settings change only with a restart.
    pub(crate) async fn run(&self) {
        if usize::from(self.hello.expect_nodes) >= SAFE_BOOTSTRAP_NODES {
            return;
        }

        let groups = self.replication.groups();
        let mut changes = groups.cluster().replica().watch();
        changes.mark_changed();

        let mut checked = Vec::new();
        let mut retry_at = None;
        while changes.changed().await.is_ok() {
            let members = staying_members(&groups.cluster().replica().read().state);
            if members == checked && retry_at.is_none_or(|at| Instant::now() < at) {
                continue;
            }

            let addresses: Vec<String> = members.iter().map(|(address, _)| address.clone()).collect();
            let (risk, is_conclusive) = self.find_risk(&self.hello, &addresses).await;
            *self.risk.lock() = risk;

            retry_at = (!is_conclusive).then(|| Instant::now() + RETRY_DELAY);
            checked = members;
        }
    }

    /// Describes the risk in a cluster of these members. Also returns false if a seed that did not respond may hide one.
    async fn find_risk(&self, mine: &Hello, members: &[String]) -> (Option<String>, bool) {
        if !has_few_bootstrap_nodes(mine, members.len()) {
            return (None, true);
        }

        let (answers, _) = query_seeds(&self.seeds, &self.mesh).await;
        let nodes = second_cluster_nodes(mine, &answers, members.len());

        let has_responded = |seed: &String| answers.iter().any(|one| one.seed == *seed && one.hello.is_some());
        let is_conclusive = nodes.is_some() || self.seeds.iter().all(has_responded);
        (nodes.map(|nodes| describe(&nodes, members, self.has_shared_seeds)), is_conclusive)
    }
}

/// Returns the mesh address and the incarnation of each member that is not leaving, oldest member first.
fn staying_members(state: &ClusterState) -> Vec<(String, Incarnation)> {
    let staying = state.members().values().filter(|member| !member.leaving);
    staying.map(|member| (member.addresses.mesh.clone(), member.incarnation)).collect()
}

fn describe(nodes: &[NodeName], members: &[String], is_chart: bool) -> String {
    let names = nodes.iter().map(|name| name.0.as_str()).collect::<Vec<_>>().join(" and ");
    let seeds = &members[..members.len().min(SAFE_BOOTSTRAP_NODES)];

    let remedy = if is_chart {
        format!("set replicas={} or more with `helm upgrade`, and let its rollout finish", members.len())
    } else {
        format!(
            "set cluster.seeds = {seeds:?} and cluster.expect_nodes = {} on {names}, then restart one node at a time",
            seeds.len()
        )
    };

    format!("after a loss of data, {names} would bootstrap a second, empty cluster; {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_names_the_settings_of_at_most_three_bootstrap_nodes() {
        let nodes = [NodeName("n1".to_owned())];
        let members = ["a:1", "b:1", "c:1", "d:1"].map(str::to_owned);

        let two = describe(&nodes, &members[..2], false);
        assert!(two.contains(r#"cluster.seeds = ["a:1", "b:1"] and cluster.expect_nodes = 2 on n1,"#), "{two}");

        let four = describe(&nodes, &members, false);
        assert!(four.contains(r#"["a:1", "b:1", "c:1"] and cluster.expect_nodes = 3"#), "{four}");

        let chart = describe(&nodes, &members, true);
        assert!(chart.contains("replicas=4") && !chart.contains("cluster.seeds"), "{chart}");
    }
}
