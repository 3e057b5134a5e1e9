//! The fault tolerance agrees with a search over all sets of failed nodes, and claims nothing that it does not know.

use crate::{access::Cluster, notation::directory};
use proptest::{collection::vec, prelude::*};
use rollcall_cluster::{
    ClusterChange, NodeAddresses,
    tolerance::{NodeReport, NodeResponse, ReplicaReport, Service, Survey, SurveyedGroup, SurveyedNode, VoterState},
};
use rollcall_types::{GroupId, NodeId, NodeName, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

const PARTITION: GroupId = GroupId(1);

fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Returns the nodes whose bits are set. Bit 0 is node 1.
fn nodes_in(mask: u32) -> BTreeSet<NodeId> {
    (0..8).filter(|bit| mask & (1 << bit) != 0).map(|bit| NodeId(bit + 1)).collect()
}

fn any_group(nodes: usize) -> impl Strategy<Value = SurveyedGroup> {
    let state = prop_oneof![
        30 => Just(VoterState::InSync),
        1 => Just(VoterState::Behind),
        1 => Just(VoterState::Stopping),
        3 => Just(VoterState::Down),
    ];

    // The union of two masks makes large sets, which tolerate failures, more likely.
    let masks = (1..1_u32 << nodes, 0..1_u32 << nodes);
    let voter_set = masks.prop_map(|(one, other)| nodes_in(one | other));

    (vec(voter_set, 1..=2), vec(state, nodes)).prop_map(|(voter_sets, states)| {
        let voters = voter_sets.iter().flatten().map(|node| (*node, states[node.0 as usize - 1])).collect();
        SurveyedGroup { id: GroupId::CLUSTER, voter_sets, voters, has_leader: false }
    })
}

fn any_survey() -> impl Strategy<Value = Survey> {
    let node = (prop::option::weighted(0.95, "[a-d]"), prop::bool::weighted(0.9));
    let node = node.prop_map(|(zone, serves_clients)| SurveyedNode { zone, serves_clients, ..SurveyedNode::default() });

    vec(node, 1..=7).prop_flat_map(|nodes| {
        vec(any_group(nodes.len()), 1..=3).prop_map(move |groups| Survey {
            nodes: (1..).map(NodeId).zip(nodes.clone()).collect(),
            groups: (0..).zip(groups).map(|(id, group)| SurveyedGroup { id: GroupId(id), ..group }).collect(),
            replicas: 3,
        })
    })
}

fn has_majority(group: &SurveyedGroup, counts: impl Fn(&NodeId) -> bool) -> bool {
    group.voter_sets.iter().all(|voters| 2 * voters.iter().filter(|node| counts(node)).count() > voters.len())
}

fn service_works(survey: &Survey, service: Service, failed: &BTreeSet<NodeId>) -> bool {
    let Service::Group(id) = service else {
        return survey.nodes.iter().any(|(id, node)| node.serves_clients && !failed.contains(id));
    };

    let group = survey.groups.iter().find(|group| group.id == id).unwrap();
    has_majority(group, |node| group.voters[node] == VoterState::InSync && !failed.contains(node))
}

fn cluster_works(survey: &Survey, failed: &BTreeSet<NodeId>) -> bool {
    let mut services = survey.groups.iter().map(|group| Service::Group(group.id)).chain([Service::Clients]);
    services.all(|service| service_works(survey, service, failed))
}

fn subsets(survey: &Survey) -> impl Iterator<Item = BTreeSet<NodeId>> + use<> {
    (0..1_u32 << survey.nodes.len()).map(nodes_in)
}

proptest! {
    #[test]
    fn the_tolerance_is_one_less_than_the_smallest_fatal_set(survey in any_survey()) {
        let fatal_sets = subsets(&survey).filter(|failed| !cluster_works(&survey, failed));
        let smallest = fatal_sets.map(|failed| failed.len()).min().unwrap();

        let tolerance = survey.tolerance();
        prop_assert_eq!(tolerance.node_failures, smallest.saturating_sub(1));
        match tolerance.critical_nodes {
            None => prop_assert_eq!(smallest, 0),
            Some((service, nodes)) => {
                prop_assert_eq!(nodes.len(), smallest);
                prop_assert!(!service_works(&survey, service, &nodes));
            }
        }
    }

    #[test]
    fn nodes_may_stop_exactly_if_the_cluster_works_without_them(survey in any_survey()) {
        for stopped in subsets(&survey) {
            let blockers = survey.blockers(&stopped);
            prop_assert_eq!(blockers.is_empty(), cluster_works(&survey, &stopped));
            prop_assert_eq!(blockers.is_empty(), survey.describe_blockers(&blockers).is_empty());
            prop_assert!(blockers.iter().all(|blocker| !service_works(&survey, blocker.service, &stopped)));
        }
    }

    #[test]
    fn a_zone_is_critical_if_the_cluster_needs_it_or_a_node_without_a_zone(survey in any_survey()) {
        let zones: BTreeSet<String> = survey.nodes.values().filter_map(|node| node.zone.clone()).collect();
        let is_critical = |zone: &&String| {
            let inside = survey.nodes.iter().filter(|(_, node)| node.zone.as_ref().is_none_or(|own| own == *zone));
            !cluster_works(&survey, &inside.map(|(id, _)| *id).collect())
        };

        let critical: BTreeSet<String> = zones.iter().filter(is_critical).cloned().collect();
        prop_assert_eq!(survey.tolerance().critical_zones, (!zones.is_empty()).then_some(critical));
    }

    #[test]
    fn an_unavailable_group_recovers_with_the_nodes_that_it_names(survey in any_survey()) {
        let unavailable = survey.tolerance().unavailable;
        for group in &survey.groups {
            let works_with = |started: &BTreeSet<NodeId>| {
                has_majority(group, |node| group.voters[node] != VoterState::Down || started.contains(node))
            };

            let reported = unavailable.iter().find(|reported| reported.group == group.id);
            prop_assert_eq!(reported.is_none(), works_with(&BTreeSet::new()));

            let Some(reported) = reported else { continue };
            prop_assert!(works_with(&reported.down));
            prop_assert!(subsets(&survey).all(|started| started.len() >= reported.needed || !works_with(&started)));
        }
    }
}

/// A cluster whose one partition is placed on nodes 1 to 3, with the responses of its nodes.
struct Fixture {
    cluster: Cluster,
    responses: BTreeMap<NodeId, NodeResponse>,
}

impl Fixture {
    /// Returns a healthy cluster with one node for each zone. An empty zone means none.
    fn new(zones: &[&str]) -> Fixture {
        let mut fixture = Fixture { cluster: Cluster::wanting_replicas(3, 1, Vec::new()), responses: BTreeMap::new() };
        for (number, zone) in (1..).zip(zones).skip(1) {
            fixture.add(&format!("n{number}"), number, zone);
        }

        let all: Vec<u64> = (1..=zones.len() as u64).collect();
        let replicas: Vec<NodeId> = ids(&[1, 2, 3]).into_iter().collect();
        fixture.place(&[1, 2, 3]);
        fixture.cluster.apply(ClusterChange::ConfirmPlacement { partition: PartitionId(0), replicas });

        for node in all.iter().copied() {
            let mut replicas = vec![replica(GroupId::CLUSTER, &[&all], 1)];
            replicas.extend((node <= 3).then(|| replica(PARTITION, &[&[1, 2, 3]], 1)));
            fixture.respond(
                node,
                NodeResponse::Report(NodeReport { serves_clients: true, replicas, ..NodeReport::default() }),
            );
        }

        fixture
    }

    fn add(&mut self, name: &str, number: u8, zone: &str) {
        let addresses = NodeAddresses { zone: (!zone.is_empty()).then(|| zone.to_owned()), ..NodeAddresses::default() };
        let name = NodeName(name.to_owned());
        self.cluster.apply(ClusterChange::AddMember { name, directory: directory(number), addresses });
    }

    fn place(&mut self, nodes: &[u64]) {
        let replicas = ids(nodes).into_iter().collect();
        self.cluster.apply(ClusterChange::SetPlacement { partition: PartitionId(0), replicas });
    }

    fn respond(&mut self, node: u64, response: NodeResponse) {
        self.responses.insert(NodeId(node), response);
    }

    fn report(&mut self, node: u64) -> &mut NodeReport {
        let Some(NodeResponse::Report(report)) = self.responses.get_mut(&NodeId(node)) else {
            panic!("node {node} sends no report")
        };
        report
    }

    fn survey(&self) -> Survey {
        Survey::new(&self.cluster.state, &self.responses).unwrap()
    }

    fn may_stop(&self, nodes: &[u64]) -> bool {
        self.survey().blockers(&ids(nodes)).is_empty()
    }

    fn summary(&self) -> String {
        let survey = self.survey();
        survey.summary(&survey.tolerance())
    }

    fn remedy(&self) -> String {
        let survey = self.survey();
        survey.remedy(&survey.tolerance()).unwrap_or_default()
    }
}

fn replica(group: GroupId, voter_sets: &[&[u64]], configuration_index: u64) -> ReplicaReport {
    ReplicaReport {
        group,
        voter_sets: voter_sets.iter().map(|voters| ids(voters)).collect(),
        configuration_index,
        is_configuration_committed: true,
        has_leader: true,
        is_in_sync: true,
    }
}

#[test]
fn five_nodes_with_three_replicas_survive_one_failure_and_are_told_to_add_replicas() {
    let five = Fixture::new(&[""; 5]);
    let summary = "the cluster survives the loss of any 1 node; losing n1 and n2 would stop group partition-0";
    assert_eq!(five.summary(), summary);
    assert_eq!(five.remedy(), "to survive the loss of any 2 nodes, run `rollcall replicas 5`");
    assert!(five.may_stop(&[1, 4]) && !five.may_stop(&[1, 3]));

    assert_eq!(Fixture::new(&[""; 3]).remedy(), "");
}

#[test]
fn a_lagging_stopping_or_silent_voter_makes_the_others_indispensable() {
    let check = |change: fn(&mut Fixture), remedy: &str| {
        let mut three = Fixture::new(&[""; 3]);
        change(&mut three);

        assert_eq!(three.survey().tolerance().node_failures, 0, "{remedy}");
        assert!(three.may_stop(&[3]) && !three.may_stop(&[2]), "{remedy}");
        assert_eq!(three.remedy(), remedy);
    };

    check(|three| three.report(3).replicas[1].is_in_sync = false, "wait until the replicas on n3 have caught up");
    check(|three| three.report(3).replicas.truncate(1), "wait until the replicas on n3 have caught up");
    check(|three| three.report(3).is_stopping = true, "wait for the restart of n3");

    let repair = "repair or replace n3; `rollcall alarms` shows the failure";
    check(|three| three.report(3).is_suspended = true, repair);
    check(|three| three.report(3).failed_groups = [PARTITION].into(), repair);
    check(|three| three.respond(3, NodeResponse::Silent), "start, repair or replace n3");
}

#[test]
fn the_last_node_that_serves_clients_must_not_stop() {
    let mut three = Fixture::new(&[""; 3]);
    three.report(2).serves_clients = false;
    three.report(3).serves_clients = false;

    assert_eq!(three.survey().tolerance().critical_nodes, Some((Service::Clients, ids(&[1]))));
    assert!(three.may_stop(&[2]) && !three.may_stop(&[1]));
}

#[test]
fn the_voters_are_those_of_the_latest_committed_configuration_and_of_later_ones() {
    let mut five = Fixture::new(&[""; 5]);
    five.place(&[3, 4, 5]);
    assert!(five.may_stop(&[4, 5]), "the targets of a move do not vote yet");

    let joint = replica(PARTITION, &[&[1, 2, 3], &[3, 4, 5]], 7);
    let uncommitted = ReplicaReport { is_configuration_committed: false, ..joint };
    (4..=5).for_each(|node| five.report(node).replicas.push(uncommitted.clone()));
    assert!(five.may_stop(&[1, 4]) && !five.may_stop(&[4, 5]) && !five.may_stop(&[1, 2]));

    five.report(3).replicas[1] = replica(PARTITION, &[&[3, 4, 5]], 8);
    assert!(five.may_stop(&[1, 2]) && !five.may_stop(&[4, 5]));
}

#[test]
fn a_group_without_a_majority_names_its_nodes_unless_a_leader_proves_that_they_run() {
    let mut five = Fixture::new(&[""; 5]);
    (1..=2).for_each(|node| five.respond(node, NodeResponse::Silent));
    assert_eq!(five.survey().tolerance().unavailable, []);

    five.report(3).replicas[1].has_leader = false;
    assert_eq!(five.summary(), "the majority is lost: group partition-0 needs n1 or n2");
    assert!(five.remedy().starts_with("start or reconnect n1 and n2") && five.remedy().contains("--from-data"));
}

#[test]
fn a_failed_replica_counts_against_the_majority_and_one_that_is_opening_does_not() {
    let mut five = Fixture::new(&[""; 5]);
    five.respond(1, NodeResponse::Silent);
    five.report(2).replicas.truncate(1);
    five.report(3).replicas[1].has_leader = false;
    assert_eq!(five.survey().tolerance().unavailable, []);
    assert!(five.survey().replicas_out_of_sync().contains(&(PartitionId(0), NodeId(2))));

    five.report(2).failed_groups.insert(PARTITION);
    assert_eq!(five.summary(), "the majority is lost: group partition-0 needs n1 or n2");
    assert!(five.remedy().starts_with("start or reconnect n1 with the original data; repair and restart n2"));
}

#[test]
fn a_replaced_node_that_a_majority_needs_returns_without_its_replacement() {
    let mut five = Fixture::new(&[""; 5]);
    (1..=2).for_each(|node| five.respond(node, NodeResponse::Silent));
    five.report(3).replicas[1].has_leader = false;

    let mut survey = five.survey();
    survey.nodes.insert(NodeId(6), survey.nodes[&NodeId(2)].clone());
    survey.nodes.get_mut(&NodeId(2)).unwrap().is_leaving = true;

    let remedy = |survey: &Survey| survey.remedy(&survey.tolerance()).unwrap();
    let steps = "stop the new n2, run `rollcall leave n2`, and run n2 on its original data directory until it exits";
    assert!(remedy(&survey).contains(steps), "{}", remedy(&survey));

    survey.groups[1].voters.insert(NodeId(2), VoterState::InSync);
    assert!(remedy(&survey).starts_with("run `rollcall leave n2` to remove the stopped replacement, and keep"));

    survey.nodes.get_mut(&NodeId(6)).unwrap().is_leaving = true;
    assert_eq!(remedy(&survey), "keep the former n2 (id 2) running until it exits");
}

#[test]
fn empty_nodes_do_not_count_for_a_group_whose_replicas_are_all_lost() {
    let mut five = Fixture::new(&[""; 5]);
    (1..=3).for_each(|node| five.respond(node, NodeResponse::Silent));
    five.place(&[3, 4, 5]);
    (4..=5).for_each(|node| {
        five.report(node).replicas.push(ReplicaReport { has_leader: false, ..replica(PARTITION, &[], 0) })
    });

    assert_eq!(five.summary(), "the majority is lost: group partition-0 needs 2 of n1, n2 and n3");
}

#[test]
fn the_remedy_for_zones_names_the_nodes_without_one_or_asks_for_a_third() {
    let three = Fixture::new(&["", "b", "c"]);
    assert_eq!(three.remedy(), "set node.zone on n1");

    let describe = |zone_of_first: &str| {
        let mut survey = three.survey();
        survey.nodes.get_mut(&NodeId(1)).unwrap().zone = Some(zone_of_first.to_owned());

        let tolerance = survey.tolerance();
        (survey.summary(&tolerance), survey.remedy(&tolerance))
    };

    let (summary, remedy) = describe("b");
    assert!(
        summary.ends_with("it does not survive the loss of zone b") && remedy.unwrap().contains("three or more zones")
    );

    let (summary, remedy) = describe("a");
    assert!(summary.ends_with("it survives the loss of any one zone") && remedy.is_none());
}

#[test]
fn replicas_that_wait_for_a_drained_node_need_the_drain_undone() {
    let node = |id: u64| {
        let is_drained = id == 3;
        let name = format!("n{id}");
        (NodeId(id), SurveyedNode { name, is_drained, serves_clients: !is_drained, ..SurveyedNode::default() })
    };
    let voters = [1, 2].map(|id| (NodeId(id), VoterState::InSync)).into();
    let group = SurveyedGroup { id: PARTITION, voter_sets: vec![ids(&[1, 2])], voters, has_leader: true };
    let survey = Survey { nodes: (1..=3).map(node).collect(), groups: vec![group], replicas: 3 };

    let remedy = survey.remedy(&survey.tolerance()).unwrap();
    assert!(remedy.ends_with("run `rollcall drain n3 --undo`"), "{remedy}");
}
