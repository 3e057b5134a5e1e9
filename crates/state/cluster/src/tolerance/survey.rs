//! Combines the nodes' reports into the voters of each group and their states.

use super::report::{NodeResponse, ReplicaReport};
use crate::{ClusterState, Member, planner};
use rollcall_types::{GroupId, InboxGroup, NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// What one node knows about all members and Raft groups at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Survey {
    pub nodes: BTreeMap<NodeId, SurveyedNode>,
    pub groups: Vec<SurveyedGroup>,
    /// The number of replicas that each partition should have.
    pub replicas: u8,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SurveyedNode {
    pub name: String,
    pub zone: Option<String>,
    pub serves_clients: bool,
    pub is_drained: bool,
    pub is_leaving: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SurveyedGroup {
    pub id: GroupId,
    /// The group needs a majority of each set.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    pub voters: BTreeMap<NodeId, VoterState>,
    /// True if any replica reports a working leader. That proves a majority, even if some voters did not respond.
    pub has_leader: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VoterState {
    InSync,
    /// The replica lags, has no leader, or is not open yet.
    Behind,
    Stopping,
    /// The node runs, but its replica has failed or it cannot write to its disk.
    Failed,
    /// The node does not respond.
    Down,
}

/// The reports of one group's replicas.
type Replicas<'a> = BTreeMap<NodeId, &'a ReplicaReport>;

impl Survey {
    /// Combines the local cluster state, which may be stale, with the members' responses. A member without an entry in
    /// `responses` is silent. Returns `None` if the state has no cluster yet.
    #[must_use]
    pub fn new(state: &ClusterState, responses: &BTreeMap<NodeId, NodeResponse>) -> Option<Survey> {
        let settings = state.settings()?;

        let mut reported: BTreeMap<GroupId, Replicas<'_>> = BTreeMap::new();
        for (node, response) in responses {
            let NodeResponse::Report(report) = response else { continue };
            for replica in &report.replicas {
                reported.entry(replica.group).or_default().insert(*node, replica);
            }
        }

        let mut ids = vec![GroupId::CLUSTER];
        ids.extend(state.placement().keys().copied().map(GroupId::partition));
        if state.inbox_groups().is_some() {
            ids.extend(InboxGroup::all(settings.partitions).map(GroupId::inbox_group));
        }

        let mut groups = Vec::new();
        for id in ids {
            let replicas = reported.remove(&id).unwrap_or_default();
            groups.push(survey_group(state, responses, id, &replicas));
        }

        let mut nodes = BTreeMap::new();
        for (id, member) in state.members() {
            nodes.insert(*id, survey_node(member, state.is_draining(*id), responses.get(id)));
        }

        Some(Survey { nodes, groups, replicas: settings.replicas })
    }

    /// Returns the members with this name. A replaced member shares its name with its successor.
    pub fn nodes_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        self.nodes.iter().filter(move |(_, node)| node.name == name).map(|(id, _)| *id)
    }

    /// Returns the nodes that are in this state as a voter of any group.
    #[must_use]
    pub fn voters_in(&self, state: VoterState) -> BTreeSet<NodeId> {
        self.groups.iter().flat_map(|group| group.voters_in(state)).collect()
    }

    /// Returns the voters that are not in sync with a partition or its inbox group.
    #[must_use]
    pub fn replicas_out_of_sync(&self) -> BTreeSet<(PartitionId, NodeId)> {
        let mut replicas = BTreeSet::new();
        for group in &self.groups {
            let Some(partition) = group.id.placement_partition() else { continue };
            let out_of_sync = group.voters.iter().filter(|(_, state)| **state != VoterState::InSync);
            replicas.extend(out_of_sync.map(|(node, _)| (partition, *node)));
        }

        replicas
    }
}

impl SurveyedGroup {
    pub(super) fn voters_in(&self, wanted: VoterState) -> BTreeSet<NodeId> {
        self.voters.iter().filter(|(_, state)| **state == wanted).map(|(node, _)| *node).collect()
    }
}

fn survey_node(member: &Member, is_drained: bool, response: Option<&NodeResponse>) -> SurveyedNode {
    let serves_clients = match response {
        Some(NodeResponse::Report(report)) => report.serves_clients && !report.is_stopping,
        Some(NodeResponse::Silent) | None => false,
    };

    SurveyedNode {
        name: member.name.0.clone(),
        zone: member.addresses.zone.clone(),
        serves_clients: serves_clients && !is_drained && !member.leaving,
        is_drained,
        is_leaving: member.leaving,
    }
}

fn survey_group(
    state: &ClusterState,
    responses: &BTreeMap<NodeId, NodeResponse>,
    id: GroupId,
    replicas: &Replicas<'_>,
) -> SurveyedGroup {
    let mut voter_sets = reported_voter_sets(replicas);
    if voter_sets.is_empty() {
        voter_sets.push(presumed_voters(state, id, responses));
    }

    let mut voters = BTreeMap::new();
    for node in voter_sets.iter().flatten() {
        voters.insert(*node, voter_state(id, responses.get(node), replicas.get(node).copied()));
    }

    SurveyedGroup { id, voter_sets, voters, has_leader: replicas.values().any(|replica| replica.has_leader) }
}

/// Returns the sets of the latest committed configuration and of all later ones, because any of them may prevail.
fn reported_voter_sets(replicas: &Replicas<'_>) -> Vec<BTreeSet<NodeId>> {
    let committed = replicas.values().filter(|replica| replica.is_configuration_committed);
    let committed_index = committed.map(|replica| replica.configuration_index).max().unwrap_or(0);

    let current = replicas.values().filter(|replica| replica.configuration_index >= committed_index);
    let sets: BTreeSet<_> = current.flat_map(|replica| &replica.voter_sets).filter(|set| !set.is_empty()).collect();
    sets.into_iter().cloned().collect()
}

/// Infers the voters of a group from the cluster state, for a group whose configuration no replica has reported.
fn presumed_voters(state: &ClusterState, id: GroupId, responses: &BTreeMap<NodeId, NodeResponse>) -> BTreeSet<NodeId> {
    let Some(partition) = id.placement_partition() else {
        let members: Vec<NodeId> = state.members().keys().copied().collect();
        return planner::initial_voters(&members);
    };

    let mut voters: BTreeSet<NodeId> = state.replicas_of(partition).iter().copied().collect();
    if let Some(former) = state.former_replicas(id) {
        // A node that reports no configuration is a target of the move, and has not become a voter.
        voters.retain(|node| !matches!(responses.get(node), Some(NodeResponse::Report(_))));
        voters.extend(former);
    }

    voters
}

fn voter_state(group: GroupId, response: Option<&NodeResponse>, replica: Option<&ReplicaReport>) -> VoterState {
    let report = match response {
        Some(NodeResponse::Report(report)) => report,
        Some(NodeResponse::Silent) | None => return VoterState::Down,
    };

    if report.is_suspended || report.failed_groups.contains(&group) {
        VoterState::Failed
    } else if report.is_stopping {
        VoterState::Stopping
    } else if replica.is_some_and(|replica| replica.has_leader && replica.is_in_sync) {
        VoterState::InSync
    } else {
        VoterState::Behind
    }
}
