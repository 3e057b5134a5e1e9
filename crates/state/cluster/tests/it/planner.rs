//! What a placement must be, for any number of nodes, partitions and replicas.

use proptest::prelude::*;
use rollcall_cluster::planner::{initial_placement, initial_voters};
use rollcall_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

fn nodes(count: u64) -> Vec<NodeId> {
    (1..=count).map(|id| NodeId(id * 3)).collect()
}

fn difference(counts: &BTreeMap<NodeId, u32>) -> u32 {
    counts.values().max().unwrap() - counts.values().min().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_placement_is_distinct_and_balanced(count in 1_u64..14, partitions in 1_u16..80, replicas in 1_u8..8) {
        let nodes = nodes(count);
        let placement = initial_placement(&nodes, partitions, replicas);
        prop_assert_eq!(placement.len(), usize::from(partitions));

        let mut held: BTreeMap<NodeId, u32> = nodes.iter().map(|node| (*node, 0)).collect();
        let mut led = held.clone();
        for set in placement.values() {
            let distinct: BTreeSet<&NodeId> = set.iter().collect();
            prop_assert_eq!(distinct.len(), set.len());
            prop_assert_eq!(set.len(), usize::from(replicas).min(nodes.len()));
            set.iter().for_each(|node| *held.get_mut(node).unwrap() += 1);
            *led.get_mut(&set[0]).unwrap() += 1;
        }

        prop_assert!(difference(&held) <= 1, "replicas {:?}", held);
        prop_assert!(difference(&led) <= 1, "leaders {:?}", led);
    }
}

#[test]
fn the_order_of_the_nodes_does_not_matter() {
    let mut backwards = nodes(5);
    backwards.reverse();
    assert_eq!(initial_placement(&nodes(5), 6, 3), initial_placement(&backwards, 6, 3));
}

#[test]
fn the_initial_voters_are_the_lowest_ids() {
    for (members, voters) in [(1, 1), (2, 2), (3, 3), (4, 3), (5, 5), (9, 5)] {
        assert_eq!(initial_voters(&nodes(members)), BTreeSet::from_iter(nodes(voters)));
    }
}

#[test]
fn placement_is_empty_without_nodes() {
    assert!(initial_placement(&[], 3, 3).values().all(Vec::is_empty));
}

#[test]
fn four_nodes_with_six_partitions_have_leaders_on_all() {
    let leaders: BTreeSet<NodeId> = initial_placement(&nodes(4), 6, 3).values().map(|set| set[0]).collect();
    assert_eq!(leaders.len(), 4);
}
