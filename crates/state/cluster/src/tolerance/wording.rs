//! Describes a survey's results for operators. The API, the commands, the console and the alarm use these sentences.

use super::{
    quorums::{Blocker, FaultTolerance, Service, UnavailableGroup},
    survey::{Survey, SurveyedNode, VoterState},
};
use crate::planner::cluster_group_voter_count;
use rollcall_types::{GroupId, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// A sentence lists at most this many groups, and counts the others.
const LISTED_GROUPS_MAX: usize = 4;
/// A sentence has at most this many clauses about groups that depend on different nodes.
const CLAUSES_MAX: usize = 4;
/// The number of nodes, replicas or zones that survives the loss of one.
const REDUNDANT_COUNT: usize = 3;

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Service::Group(GroupId::CLUSTER) => f.write_str("the cluster group"),
            Service::Group(group) => write!(f, "group {group}"),
            Service::Clients => f.write_str("the service to clients"),
        }
    }
}

impl Survey {
    /// Returns a node's name. A replaced member is distinguished from its successor.
    #[must_use]
    pub fn label(&self, id: NodeId) -> String {
        let Some(node) = self.nodes.get(&id) else { return format!("node {id}") };

        if self.successor(id).is_some() { format!("the former {} (id {id})", node.name) } else { node.name.clone() }
    }

    /// Returns the latest member that has replaced this one.
    fn successor(&self, id: NodeId) -> Option<(&NodeId, &SurveyedNode)> {
        let former = self.nodes.get(&id).filter(|node| node.is_leaving)?;
        self.nodes.iter().rfind(|(other, node)| **other > id && node.name == former.name)
    }

    /// States what the cluster survives, or what it has lost.
    #[must_use]
    pub fn summary(&self, tolerance: &FaultTolerance) -> String {
        if !tolerance.unavailable.is_empty() {
            return self.describe_outage(&tolerance.unavailable);
        }

        let Some((service, nodes)) = &tolerance.critical_nodes else {
            return "the cluster is not known to survive the loss of any node".to_owned();
        };

        let survives = match tolerance.node_failures {
            0 => "does not survive the loss of another node".to_owned(),
            1 => "survives the loss of any 1 node".to_owned(),
            count => format!("survives the loss of any {count} nodes"),
        };
        let mut summary = format!("the cluster {survives}; losing {} would stop {service}", self.list(nodes, "and"));

        match &tolerance.critical_zones {
            None => {}
            Some(zones) if zones.is_empty() => summary.push_str("; it survives the loss of any one zone"),
            Some(zones) => {
                let zones = join(zones.iter().cloned().collect(), "or");
                summary.push_str(&format!("; it does not survive the loss of zone {zones}"));
            }
        }

        summary
    }

    /// States how to raise the tolerance. Returns `None` if it is as high as this number of nodes allows.
    #[must_use]
    pub fn remedy(&self, tolerance: &FaultTolerance) -> Option<String> {
        if !tolerance.unavailable.is_empty() {
            return Some(self.outage_remedy(&tolerance.unavailable));
        }

        if let Some(repair) = self.returned_member_remedy().or_else(|| self.repair_remedy()) {
            return Some(repair);
        }

        let remedies: Vec<String> =
            self.layout_remedy(tolerance).into_iter().chain(self.zone_remedy(tolerance)).collect();
        (!remedies.is_empty()).then(|| remedies.join("; "))
    }

    /// States why nodes must not stop. Groups with the same problem share a sentence.
    #[must_use]
    pub fn describe_blockers(&self, blockers: &[Blocker]) -> Vec<String> {
        let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for blocker in blockers {
            if let Service::Group(group) = blocker.service {
                groups.entry((&blocker.remaining, blocker.needed)).or_default().push(group.to_string());
            }
        }

        let mut sentences = Vec::new();
        for ((remaining, needed), groups) in groups {
            let left =
                if remaining.is_empty() { "none".to_owned() } else { format!("only {}", self.list(remaining, "and")) };
            let voters = if needed == 1 { "voter" } else { "voters" };
            sentences.push(format!(
                "{} would need {needed} {voters} in sync, and could count on {left}",
                list_groups(groups)
            ));
        }

        if blockers.iter().any(|blocker| blocker.service == Service::Clients) {
            sentences.push("no remaining node serves clients".to_owned());
        }

        limit(sentences, CLAUSES_MAX)
    }

    fn describe_outage(&self, unavailable: &[UnavailableGroup]) -> String {
        let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for UnavailableGroup { group, down, needed } in unavailable {
            groups.entry((down, *needed)).or_default().push(group.to_string());
        }

        let mut clauses = Vec::new();
        for ((down, needed), groups) in groups {
            let nodes = match needed {
                1 => self.list(down, "or"),
                _ if needed == down.len() => self.list(down, "and"),
                _ => format!("{needed} of {}", self.list(down, "and")),
            };
            let verb = if groups.len() == 1 { "needs" } else { "need" };
            clauses.push(format!("{} {verb} {nodes}", list_groups(groups)));
        }

        format!("the majority is lost: {}", limit(clauses, CLAUSES_MAX).join("; "))
    }

    fn outage_remedy(&self, unavailable: &[UnavailableGroup]) -> String {
        let down: BTreeSet<NodeId> = unavailable.iter().flat_map(|group| &group.down).copied().collect();
        let (failed, silent): (BTreeSet<_>, BTreeSet<_>) =
            down.into_iter().partition(|id| self.voters_in(VoterState::Failed).contains(id));
        let (replaced, silent): (BTreeSet<_>, BTreeSet<_>) =
            silent.into_iter().partition(|id| self.successor(*id).is_some());

        let mut steps = Vec::new();
        if !silent.is_empty() {
            steps.push(format!("start or reconnect {} with the original data", self.list(&silent, "and")));
        }

        if !failed.is_empty() {
            steps.push(format!(
                "repair and restart {}, whose failure `rollcall alarms` shows",
                self.list(&failed, "and")
            ));
        }

        // One at a time, because the replacements may already vote in other groups.
        if let Some(node) = replaced.first().and_then(|id| self.nodes.get(id)) {
            let name = &node.name;
            let others = if replaced.len() > 1 { ", or do the same for another former node" } else { "" };
            steps.push(format!(
                "stop the new {name}, run `rollcall leave {name}`, and run {name} on its original data directory until \
                 it exits{others}"
            ));
        }

        format!(
            "{}; an empty node cannot restore a majority, so if the original data is lost, run `rollcall backup \
             --from-data DIR...` on the remaining data directories, and restore the backup into a new cluster",
            steps.join("; ")
        )
    }

    /// Returns the remedy for a replaced member that runs again in the place of its successor. Its replicas cannot move
    /// while they are assigned to that successor, and stopping it could cost a majority again.
    fn returned_member_remedy(&self) -> Option<String> {
        let is_running = |id: &NodeId| {
            self.groups.iter().any(|group| group.voters.get(id).is_some_and(|state| *state != VoterState::Down))
        };

        for (id, node) in self.nodes.iter().filter(|(id, _)| is_running(id)) {
            let Some((successor_id, successor)) = self.successor(*id) else { continue };
            if is_running(successor_id) || successor.serves_clients {
                continue;
            }

            let keep = format!("keep {} running until it exits", self.label(*id));
            if successor.is_leaving {
                return Some(keep);
            }

            return Some(format!("run `rollcall leave {}` to remove the stopped replacement, and {keep}", node.name));
        }

        None
    }

    /// Returns the remedy for the most serious problem of a node, if any has one.
    fn repair_remedy(&self) -> Option<String> {
        let is_leaving = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.is_leaving);
        let (leaving, down): (BTreeSet<_>, BTreeSet<_>) =
            self.voters_in(VoterState::Down).into_iter().partition(is_leaving);

        let problems = [
            (down, "start, repair or replace ", ""),
            (self.voters_in(VoterState::Failed), "repair or replace ", "; `rollcall alarms` shows the failure"),
            (self.voters_in(VoterState::Stopping), "wait for the restart of ", ""),
            (leaving, "wait until the replicas of ", " have been replaced"),
            (self.voters_in(VoterState::Behind), "wait until the replicas on ", " have caught up"),
        ];

        let (nodes, before, after) = problems.into_iter().find(|(nodes, ..)| !nodes.is_empty())?;
        Some(format!("{before}{}{after}", self.list(&nodes, "and")))
    }

    /// Returns what limits the number of tolerated node failures while all voters are in sync.
    fn layout_remedy(&self, tolerance: &FaultTolerance) -> Option<String> {
        let members = self.nodes.values().filter(|node| !node.is_leaving).count();
        let replicas = usize::from(self.replicas);
        if members < REDUNDANT_COUNT {
            let also = if replicas < REDUNDANT_COUNT { ", and run `rollcall replicas 3`" } else { "" };
            return Some(format!("to survive the loss of a node, grow the cluster to three nodes{also}"));
        }

        // More replicas than the cluster group has voters would gain nothing.
        let voters = cluster_group_voter_count(members);
        let achievable = voters / 2;
        if tolerance.node_failures >= achievable {
            return None;
        }

        if replicas < voters {
            let loss = if achievable == 1 { "a node".to_owned() } else { format!("any {achievable} nodes") };
            return Some(format!("to survive the loss of {loss}, run `rollcall replicas {voters}`"));
        }

        let lacks_replicas = matches!(tolerance.critical_nodes, Some((Service::Group(_), _)));
        let drained: Vec<&SurveyedNode> =
            self.nodes.values().filter(|node| node.is_drained && !node.is_leaving).collect();

        if !drained.is_empty() && (!lacks_replicas || members - drained.len() < voters) {
            let commands = drained.iter().map(|node| format!("`rollcall drain {} --undo`", node.name)).collect();
            let commands = join(limit(commands, CLAUSES_MAX), "and");
            return Some(format!("a drained node serves no clients and receives no replicas; run {commands}"));
        }

        if !lacks_replicas {
            return Some("wait until more nodes serve clients".to_owned());
        }

        Some("wait until all replicas have been copied to their nodes".to_owned())
    }

    fn zone_remedy(&self, tolerance: &FaultTolerance) -> Option<String> {
        if tolerance.critical_zones.as_ref()?.is_empty() {
            return None;
        }

        let staying = || self.nodes.iter().filter(|(_, node)| !node.is_leaving);
        let without_zone: BTreeSet<NodeId> =
            staying().filter(|(_, node)| node.zone.is_none()).map(|(id, _)| *id).collect();
        if !without_zone.is_empty() {
            return Some(format!("set node.zone on {}", self.list(&without_zone, "and")));
        }

        let zones: BTreeSet<_> = staying().map(|(_, node)| &node.zone).collect();
        if zones.len() >= REDUNDANT_COUNT && tolerance.node_failures == 0 {
            // The remedy for the loss of one node comes first.
            return None;
        }

        Some("to survive the loss of a zone, spread the nodes evenly over three or more zones".to_owned())
    }

    fn list(&self, nodes: &BTreeSet<NodeId>, conjunction: &str) -> String {
        join(nodes.iter().map(|node| self.label(*node)).collect(), conjunction)
    }
}

fn list_groups(groups: Vec<String>) -> String {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    format!("{noun} {}", join(limit(groups, LISTED_GROUPS_MAX), "and"))
}

/// Keeps `max` items, and replaces the others with their number.
fn limit(mut items: Vec<String>, max: usize) -> Vec<String> {
    let omitted = items.len().saturating_sub(max);
    if omitted > 0 {
        items.truncate(max);
        items.push(format!("{omitted} more"));
    }

    items
}

/// Joins items as in "a, b and c".
fn join(mut items: Vec<String>, conjunction: &str) -> String {
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} {conjunction} {last}", items.join(", ")) }
}
