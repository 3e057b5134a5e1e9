//! The choice of a member of a shared subscription.

use proptest::{collection::btree_map, prelude::*};
use rollcall_routing::{Group, SelectionInput, Strategy as Choice};
use std::collections::{BTreeMap, BTreeSet};

fn group(members: &BTreeMap<u8, u32>) -> Group<u8> {
    let mut group = Group::default();
    for (member, weight) in members {
        group.set(*member, *weight);
    }
    group
}

fn members() -> impl Strategy<Value = BTreeMap<u8, u32>> {
    btree_map(0..9_u8, 1..5_u32, 1..6)
}

proptest! {
    #[test]
    fn round_robin_gives_each_member_its_turn(members in members(), rounds in 1..4_u32) {
        let group = group(&members);
        let mut given = BTreeMap::<u8, u32>::new();
        for _ in 0..group.weight() * u64::from(rounds) {
            let draw = SelectionInput { random: 0, client_hash: 0 };
            *given.entry(group.choose(Choice::RoundRobin, draw, &BTreeSet::new()).unwrap()).or_default() += 1;
        }

        let expected: BTreeMap<u8, u32> = members.iter().map(|(m, weight)| (*m, weight * rounds)).collect();
        prop_assert_eq!(given, expected);
    }

    #[test]
    fn hash_selection_depends_only_on_the_hash(members in members(), client_hash: u64, random: u64) {
        let group = group(&members);
        let choose = |random| group.choose(Choice::HashOfClient, SelectionInput { random, client_hash }, &BTreeSet::new());
        prop_assert_eq!(choose(random), choose(!random));
    }

    #[test]
    fn random_selection_reaches_all_members_and_only_members(members in members()) {
        let group = group(&members);
        let reached: BTreeSet<u8> = (0..group.weight())
            .filter_map(|random| group.choose(Choice::Random, SelectionInput { random, client_hash: 0 }, &BTreeSet::new()))
            .collect();
        prop_assert_eq!(reached, members.keys().copied().collect::<BTreeSet<u8>>());
    }

    #[test]
    fn a_message_goes_to_another_member_until_all_were_tried(members in members(), random: u64, client_hash: u64) {
        for choice in [Choice::RoundRobin, Choice::Random, Choice::HashOfClient] {
            let group = group(&members);
            let mut tried = BTreeSet::new();
            while let Some(chosen) = group.choose(choice, SelectionInput { random, client_hash }, &tried) {
                prop_assert!(tried.insert(chosen), "no member twice");
            }
            prop_assert_eq!(tried.len(), members.len());
        }
    }
}

#[test]
fn hash_selection_is_independent_of_local_member_ids() {
    let here = group(&BTreeMap::from([(1, 2), (2, 1), (3, 3)]));
    let there = group(&BTreeMap::from([(0, 3), (7, 1), (8, 2)]));
    let others = |member: &u8| match *member {
        0 => 3,
        7 => 2,
        _ => 1,
    };

    for client_hash in 0..12 {
        let draw = SelectionInput { random: 0, client_hash };
        let chosen = there.choose_ranked(Choice::HashOfClient, draw, &BTreeSet::new(), others).map(|one| others(&one));
        assert_eq!(here.choose(Choice::HashOfClient, draw, &BTreeSet::new()), chosen);
    }
}
