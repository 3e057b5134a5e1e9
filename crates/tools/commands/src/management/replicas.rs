//! Implements `rollcall replicas`, which shows or changes the number of replicas of each partition.

use super::{
    Api, Method,
    arguments::{ManagementArguments, WaitArguments},
    membership::waiting_for_down_members,
    polling::poll_until_done,
};
use clap::Args;
use rollcall_api_model::{Cluster, Partition, Partitions, ReplicaCount};
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;

const PATH: &str = "replicas";

#[derive(Args, Debug)]
pub struct ReplicasArguments {
    /// The new number of replicas, 1 to 7. Without it, the current number is shown.
    #[arg(value_name = "NUMBER")]
    replicas: Option<u8>,
    /// Change nothing; report what the change would tolerate, need or delete.
    #[arg(long, requires = "replicas", conflicts_with = "until_placed")]
    dry_run: bool,
    /// Wait until all replicas are in place.
    #[arg(long = "wait")]
    until_placed: bool,
    #[command(flatten)]
    wait: WaitArguments,
    #[command(flatten)]
    api: ManagementArguments,
}

/// The replicas that a cluster has, compared with the number that it should have.
struct Progress {
    cluster: Cluster,
    partitions: Vec<Partition>,
    wanted: u8,
}

pub fn run(arguments: &ReplicasArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;

    if let Some(replicas) = arguments.replicas {
        let body = json!(ReplicaCount { replicas }).to_string();
        if arguments.dry_run {
            return api.dry_run_put(&arguments.api, PATH, &[], &body);
        }
        api.send(Method::Put, PATH, &[], &body)?;
    }

    if arguments.until_placed {
        poll_until_done(&arguments.wait, || Ok(Progress::read(&api, arguments.replicas)?.pending_step()))?;
    }

    let progress = Progress::read(&api, arguments.replicas)?;
    let result = json!({
        "replicas": progress.wanted,
        "nodes": progress.nodes(),
        "partitions": progress.partitions.len(),
        "pending_partitions": progress.pending_partitions(),
    });

    output::print_result(arguments.api.json, &result, progress.summary())
}

impl Progress {
    /// Behind a load balancer, the responding node may not know yet of the number that was `requested`.
    fn read(api: &Api, requested: Option<u8>) -> Result<Progress, Failure> {
        let cluster: Cluster = api.read("cluster")?;
        let Partitions { partitions } = api.read("partitions")?;
        let wanted = requested.unwrap_or(cluster.replicas);
        Ok(Progress { cluster, partitions, wanted })
    }

    fn nodes(&self) -> usize {
        self.cluster.members.iter().filter(|member| !member.leaving).count()
    }

    /// A node holds at most one replica of a partition.
    fn reachable_count(&self) -> usize {
        self.nodes().min(usize::from(self.wanted))
    }

    fn pending_partitions(&self) -> usize {
        let is_pending =
            |partition: &&Partition| partition.moving || partition.replicas.len() != self.reachable_count();
        self.partitions.iter().filter(is_pending).count()
    }

    /// Describes what the change is still waiting for. Returns `None` once all replicas are in place.
    fn pending_step(&self) -> Option<String> {
        if let Some(problem) = &self.cluster.missing_quorum {
            return Some(problem.clone());
        }

        if self.cluster.replicas != self.wanted {
            return Some(format!("{} reports that the number is set to {}", self.cluster.node, self.cluster.replicas));
        }

        let pending = self.pending_partitions();
        if pending == 0 {
            return None;
        }

        let mut parts =
            vec![format!("replicas are still moving for {pending} of {} partitions", self.partitions.len())];
        parts.extend(waiting_for_down_members(&self.cluster));
        parts.extend(self.waiting_for_drained_members());
        Some(parts.join("; "))
    }

    fn waiting_for_drained_members(&self) -> Option<String> {
        let drained = self.cluster.members.iter().filter(|member| member.draining && !member.leaving);
        let names: Vec<&str> = drained.map(|member| member.name.as_str()).collect();

        let are_needed = self.nodes() - names.len() < self.reachable_count();
        are_needed.then(|| {
            format!("drained members receive no replicas ({}); run `rollcall drain NAME --undo`", names.join(", "))
        })
    }

    fn summary(&self) -> String {
        let mut lines = vec![format!("replicas per partition: {}", self.wanted)];
        if self.reachable_count() < usize::from(self.wanted) {
            lines.push(format!("each partition has at most {} until more nodes join", self.nodes()));
        }

        lines.push(self.pending_step().unwrap_or_else(|| "all replicas are in place".to_owned()));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_api_model::Node;

    /// Returns a cluster that wants five replicas, with one partition for each of the `placed` counts.
    fn progress(nodes: u64, placed: &[u64]) -> Progress {
        let node = |id| Node { id, name: format!("n{id}"), alive: true, ..Node::default() };
        let partition = |count: &u64| Partition { replicas: (1..=*count).collect(), ..Partition::default() };

        let cluster = Cluster { replicas: 5, members: (1..=nodes).map(node).collect(), ..Cluster::default() };
        Progress { cluster, partitions: placed.iter().map(partition).collect(), wanted: 5 }
    }

    #[test]
    fn the_wait_ends_when_every_partition_has_the_number_and_none_moves() {
        assert_eq!(progress(7, &[5, 5]).pending_step(), None);
        assert_eq!(progress(7, &[4, 5, 6]).pending_partitions(), 2);

        let mut unconfirmed = progress(7, &[5, 5]);
        unconfirmed.partitions[0].moving = true;
        assert!(unconfirmed.pending_step().unwrap().contains("1 of 2 partitions"));
    }

    #[test]
    fn the_wait_does_not_trust_a_node_that_has_another_number_or_no_quorum() {
        let mut stale = progress(5, &[5]);
        stale.cluster.replicas = 3;
        assert!(stale.pending_step().unwrap().contains("set to 3"));

        let mut isolated = progress(5, &[5]);
        isolated.cluster.missing_quorum = Some("no quorum".to_owned());
        assert_eq!(isolated.pending_step().unwrap(), "no quorum");
    }

    #[test]
    fn a_small_cluster_is_done_with_one_replica_per_node_and_says_so() {
        let small = progress(3, &[3]);
        assert_eq!(small.pending_step(), None);
        assert!(small.summary().contains("at most 3 until more nodes join"));
    }

    #[test]
    fn members_that_delay_the_change_are_named() {
        let mut blocked = progress(5, &[3]);
        blocked.cluster.members[3].alive = false;
        blocked.cluster.members[4].draining = true;

        let step = blocked.pending_step().unwrap();
        assert!(step.contains("down (n4)") && step.contains("no replicas (n5)"), "{step}");
    }
}
