//! Keeps a cluster free of members whose settings would bootstrap a second cluster after the loss of their disks.
//!
//! Such a member does not start, and a cluster does not grow if that would make one. The alarm `second_cluster_risk`
//! reports a refused join.

use crate::{errors::StartError, membership::formation::query_seeds};
use parking_lot::Mutex;
use rollcall_cluster::{
    ClusterState, Hello,
    formation::{SAFE_BOOTSTRAP_NODES, has_few_bootstrap_nodes, second_cluster_nodes},
};
use rollcall_config::ClusterConfig;
use rollcall_contracts::{Alarm, AlarmKind};
use rollcall_mesh::Mesh;
use rollcall_raft::Replication;
use rollcall_types::NodeName;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long a refused join is reported. The new node retries more often.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5);

pub struct SeedCheck {
    mesh: Arc<Mesh>,
    replication: Arc<Replication>,
    seeds: Vec<String>,
    has_shared_seeds: bool,
    hello: Hello,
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
            refusal: Mutex::default(),
        }
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        let (message, _) = self.refusal.lock().clone().filter(|(_, at)| at.elapsed() < REFUSAL_AGE_MAX)?;
        Some(Alarm::new(AlarmKind::SecondClusterRisk, message))
    }

    /// Fails if this member must not serve with its settings. It may wait for a quorum, which serving needs too.
    pub async fn check_start(&self) -> Result<(), StartError> {
        // A StatefulSet is about to replace the settings, and a pod that exits would stall that rollout.
        if self.has_shared_seeds || usize::from(self.hello.expect_nodes) >= SAFE_BOOTSTRAP_NODES {
            return Ok(());
        }

        // The local replica may have missed joins and leaves.
        self.replication.catch_up_cluster_state().await;

        let members = staying_members(&self.replication.groups().cluster().replica().read().state);
        match self.find_risk(&self.hello, &members).await {
            Some(risk) => Err(StartError::UnsafeSeeds(risk)),
            None => Ok(()),
        }
    }

    /// Fails if the cluster must not grow by this node. A replacement always passes, so that a cluster that has lost a
    /// node can get another.
    ///
    /// Every member has passed [`Self::check_start`]. Only the members of a cluster of one or two can become unsafe by
    /// growth, and they do so together, so no other member needs to be queried.
    pub(crate) async fn check_join(&self, newcomer: &Hello) -> Result<(), String> {
        let mut members = {
            let applied = self.replication.groups().cluster().replica().read();
            if applied.state.members().values().any(|member| !member.leaving && member.name == newcomer.name) {
                return Ok(());
            }

            staying_members(&applied.state)
        };
        members.push(newcomer.addresses.mesh.clone());

        // A StatefulSet gives this node the new node's settings, but only after that node is ready.
        let mut next = self.hello.clone();
        if self.has_shared_seeds {
            next.expect_nodes = next.expect_nodes.max(newcomer.expect_nodes);
        }

        let Some(risk) = self.find_risk(&next, &members).await else { return Ok(()) };
        let refusal = format!("{} cannot join: {risk}", newcomer.name);
        *self.refusal.lock() = Some((refusal.clone(), Instant::now()));
        Err(refusal)
    }

    /// Describes the risk in a cluster whose members have these mesh addresses.
    async fn find_risk(&self, mine: &Hello, members: &[String]) -> Option<String> {
        if !has_few_bootstrap_nodes(mine, members.len()) {
            return None;
        }

        let (answers, _) = query_seeds(&self.seeds, &self.mesh).await;
        let nodes = second_cluster_nodes(mine, &answers, members.len())?;
        Some(describe(&nodes, members, self.has_shared_seeds))
    }
}

/// Returns the mesh address of each member that is not leaving, oldest member first.
fn staying_members(state: &ClusterState) -> Vec<String> {
    let staying = state.members().values().filter(|member| !member.leaving);
    staying.map(|member| member.addresses.mesh.clone()).collect()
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
