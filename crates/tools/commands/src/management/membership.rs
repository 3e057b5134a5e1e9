//! Implements `rollcall join` and `rollcall leave`. A node joins automatically by contacting its seed nodes, so `join`
//! waits until it has joined, or reports why it is refused. `leave` requests a node's removal and can wait for it.

use super::{Api, fault_tolerance, polling::poll_until_done};
use crate::management::arguments::{JoinArguments, LeaveArguments};
use rollcall_api_model::{Alarms, Cluster, Node, Partition, Partitions};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::cell::OnceCell;

/// Describes why replicas may be unable to move, if a member that stays in the cluster is down.
pub(super) fn waiting_for_down_members(cluster: &Cluster) -> Option<String> {
    let down = cluster.members.iter().filter(|member| !member.alive && !member.leaving && !member.draining);
    let names: Vec<&str> = down.map(|member| member.name.as_str()).collect();
    (!names.is_empty())
        .then(|| format!("moves wait for the members that are down ({}); start or remove them", names.join(", ")))
}

/// Waits until a node is a member, serves clients and has its share of the partitions.
pub fn join(arguments: &JoinArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let refusal = OnceCell::new();
    poll_until_done(&arguments.wait, || {
        let cluster = api.read("cluster")?;
        if let Some(risk) = second_cluster_risk(&api) {
            refusal.get_or_init(|| risk);
            return Ok(None);
        }

        let Partitions { partitions } = api.read("partitions")?;
        let Some(step) = pending_join_step(&arguments.name, &cluster, &partitions) else { return Ok(None) };

        Ok(Some(match fault_tolerance::outage(&api) {
            Some(outage) => format!("{step}; the join cannot finish, because {outage}"),
            None => step,
        }))
    })?;

    if let Some(refusal) = refusal.get() {
        return Err(Failure::new(printable(refusal)));
    }

    let name = &arguments.name;
    output::print_result(
        arguments.api.json,
        &json!({ "name": name, "state": "joined" }),
        format_args!("{name} is a member, serves clients and has its share of the partitions"),
    )
}

/// Returns the settings to change before the cluster may grow. Waiting cannot fix them.
fn second_cluster_risk(api: &Api) -> Option<String> {
    let Alarms { alarms, .. } = api.read("alarms").ok()?;
    alarms.into_iter().find(|alarm| alarm.name == "second_cluster_risk").map(|alarm| alarm.message)
}

pub fn leave(arguments: &LeaveArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let name = &arguments.name;
    super::capacity::warn_of_shortfall(&api, name);
    api.delete(&format!("nodes/{name}"))?;

    if let Ok(cluster) = api.read("cluster") {
        leave_warnings(name, &cluster)
            .iter()
            .for_each(|warning| output::print_stderr(format_args!("warning: {warning}")));
    }

    if let Some(outage) = fault_tolerance::outage(&api) {
        output::print_stderr(format_args!("warning: keep the data directory of {name}, because {outage}"));
    }

    if !arguments.until_gone {
        return output::print_result(
            arguments.api.json,
            &json!({ "name": name, "state": "leaving" }),
            format_args!("{name} is leaving: it disconnects its clients, transfers its replicas and then exits"),
        );
    }

    poll_until_done(&arguments.wait, || Ok(pending_leave_step(name, &api.read("cluster")?)))?;
    let gone = json!({ "name": name, "state": "left" });
    output::print_result(arguments.api.json, &gone, format_args!("{name} has left the cluster"))
}

fn leave_warnings(name: &str, cluster: &Cluster) -> Vec<String> {
    let staying = cluster.members.iter().filter(|member| !member.leaving && member.name != name).count();
    let too_few = (staying < usize::from(cluster.replicas)).then(|| {
        format!(
            "the cluster keeps {} replicas, but only {staying} of the nodes will remain; with fewer than three, it \
             does not survive the loss of a node",
            cluster.replicas
        )
    });

    let blocked = cluster.members.iter().any(|member| member.leaving).then(|| waiting_for_down_members(cluster));
    too_few.into_iter().chain(blocked.flatten()).collect()
}

/// Describes what the join is still waiting for. Returns `None` once the node has joined.
fn pending_join_step(name: &str, cluster: &Cluster, partitions: &[Partition]) -> Option<String> {
    if let Some(problem) = &cluster.missing_quorum {
        return Some(problem.clone());
    }

    // A replaced member with the same name may still be leaving.
    let named = cluster.members.iter().filter(|member| member.name == name);
    let Some(member) = named.min_by_key(|member| member.leaving) else {
        return Some(format!(
            "{name} is not a member yet: start it with this cluster's seeds and an empty data directory"
        ));
    };
    if member.leaving {
        return Some(format!("{name} is leaving the cluster"));
    }

    if member.draining {
        return Some(format!("{name} is drained: run `rollcall drain {name} --undo` to let it serve clients"));
    }

    if !member.alive {
        return Some(format!("{name} is a member but does not serve clients yet"));
    }

    let with_cause = |step: String| match waiting_for_down_members(cluster) {
        Some(cause) => format!("{step}; {cause}"),
        None => step,
    };

    let coming = partitions.iter().filter(|partition| partition.moving && partition.replicas.contains(&member.id));
    let coming = coming.count();
    if coming > 0 {
        return Some(with_cause(format!("{name} is serving; {coming} partitions are being moved to it")));
    }

    if let Some(missing) = cluster.missing_redundancy.as_ref().and_then(|missing| missing.get(&member.id.to_string())) {
        return Some(with_cause(format!("{name} is serving; {missing}")));
    }

    let members = u16::try_from(cluster.members.len()).unwrap_or(u16::MAX).max(1);
    let share =
        u32::from(cluster.partitions) * u32::from(members.min(u16::from(cluster.replicas))) / u32::from(members);

    // Partitions are not rebalanced evenly while a member is drained or leaving, so there is no share to wait for.
    let is_balanced = cluster.members.iter().all(|member| !member.leaving && !member.draining);
    let held = member.partitions;
    (is_balanced && u32::from(held) < share)
        .then(|| with_cause(format!("{name} is serving; it holds {held} partitions and should hold about {share}")))
}

/// Describes what the removal is still waiting for. Returns `None` once the node has left.
fn pending_leave_step(name: &str, cluster: &Cluster) -> Option<String> {
    let member = cluster.members.iter().find(|member| member.name == name && member.leaving);
    let there = cluster.members.iter().any(|member| member.name == name && !member.leaving);
    match member {
        Some(_) if cluster.missing_quorum.is_some() => {
            cluster.missing_quorum.as_ref().map(|problem| format!("{problem}; keep the data directory of {name}"))
        }
        Some(Node { partitions: held @ 1.., .. }) => {
            let cause = waiting_for_down_members(cluster).map(|cause| format!("; {cause}")).unwrap_or_default();
            Some(format!(
                "{name} is leaving: {held} partitions must still move to other nodes, so its data is still needed{cause}"
            ))
        }
        Some(Node { alive: false, .. }) => {
            Some(format!("{name} is leaving: keep its data until the cluster has removed it"))
        }
        Some(_) => Some(format!("{name} is leaving: it hands over its remaining roles and then exits")),
        None => there.then(|| format!("{name} is not marked as leaving yet")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn node(id: u64, partitions: u16) -> Node {
        Node { id, name: format!("n{id}"), alive: true, partitions, votes: true, ..Node::default() }
    }

    fn cluster(members: Vec<Node>) -> Cluster {
        Cluster { partitions: 6, replicas: 3, members, ..Cluster::default() }
    }

    #[test]
    fn a_node_has_joined_when_it_serves_and_has_its_share() {
        let others = || (1..=3).map(|id| node(id, 5));
        let with = |fourth: Node| cluster(others().chain([fourth]).collect());
        let waits = |cluster: &Cluster, moving: bool| {
            let partitions = [
                Partition { replicas: vec![1, 2, 4], moving, ..Partition::default() },
                Partition { replicas: vec![1], moving: true, ..Partition::default() },
            ];
            pending_join_step("n4", cluster, &partitions).unwrap_or_default()
        };

        assert!(waits(&cluster(others().collect()), false).contains("not a member yet"));
        assert!(waits(&with(Node { alive: false, ..node(4, 0) }), false).contains("does not serve clients yet"));
        assert!(waits(&with(node(4, 0)), true).contains("1 partitions are being moved"));
        assert!(waits(&with(node(4, 3)), false).contains("3 partitions and should hold about 4"));
        assert_eq!(waits(&with(node(4, 4)), false), "");
        assert!(waits(&with(Node { draining: true, ..node(4, 4) }), false).contains("--undo"));
        assert!(waits(&with(Node { leaving: true, ..node(4, 4) }), false).contains("leaving"));

        // One that is replaced by a node of its name counts no more; and nobody waits for a share that nobody gives.
        let mut replaced = with(Node { leaving: true, ..node(4, 0) });
        replaced.members.push(Node { id: 5, ..node(4, 0) });
        assert_eq!(waits(&replaced, false), "");

        replaced.missing_redundancy.get_or_insert_default().insert("5".to_owned(), "n4 is being replaced".to_owned());
        assert!(waits(&replaced, false).contains("being replaced"));

        let mut blocked = with(node(4, 0));
        blocked.members[1].alive = false;
        assert!(waits(&blocked, false).contains("down (n2)"));
    }

    #[test]
    fn a_leave_warns_of_too_few_nodes_and_of_members_that_are_down() {
        let leaving = || Node { leaving: true, ..node(4, 2) };
        assert_eq!(leave_warnings("n4", &cluster(vec![node(1, 6), node(2, 6), node(3, 6), leaving()])), [""; 0]);
        let small = cluster(vec![node(1, 6), Node { alive: false, ..node(2, 6) }, leaving()]);
        let warnings = leave_warnings("n4", &small);
        assert!(warnings[0].contains("only 2 of the nodes") && warnings[1].contains("down (n2)"), "{warnings:?}");
        assert!(pending_leave_step("n4", &small).unwrap().contains("down (n2)"));
    }

    #[test]
    fn a_node_has_left_once_it_is_no_longer_listed() {
        let waits = |member: Node| pending_leave_step("n4", &cluster(vec![node(1, 6), member])).unwrap_or_default();
        assert!(waits(node(4, 2)).contains("not marked as leaving"));
        assert!(waits(Node { leaving: true, ..node(4, 2) }).contains("2 partitions"));
        assert!(waits(Node { leaving: true, ..node(4, 0) }).contains("hands over"));
        assert!(waits(Node { leaving: true, alive: false, ..node(4, 2) }).contains("data is still needed"));
        assert!(waits(Node { leaving: true, alive: false, ..node(4, 0) }).contains("keep its data"));
        assert_eq!(pending_leave_step("n4", &cluster(vec![node(1, 6)])), None);
    }
}
