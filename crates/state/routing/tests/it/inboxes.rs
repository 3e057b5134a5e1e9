//! Subscriptions of sessions with an inbox: QoS 0 goes to their node, the rest to their inbox group.

use proptest::{collection::vec, prelude::*};
use rollcall_routing::{Affinity, OwnRoutes, PeerRoutes, SelectionInput, Strategy as Choice, UpdateOutcome};
use rollcall_types::{Destination, InboxGroup, Incarnation, NodeId, QoS};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) const PEER: NodeId = NodeId(2);
const SHARED: &str = "$share/g/a";
const INBOXES: Destination = Destination::Inboxes(InboxGroup(2));

/// A peer's routes, and what another node knows of them.
pub(crate) fn pair() -> (OwnRoutes, PeerRoutes) {
    let mut own = OwnRoutes::new();
    let mut routes = PeerRoutes::new();
    own.begin_empty(Incarnation(1));
    routes.set_peers(&[(PEER, Some(Incarnation(1)))].into());
    assert_eq!(routes.install(PEER, &own.snapshot()), UpdateOutcome::InSync);
    (own, routes)
}

/// How many of sixty messages each home gets.
fn chosen(routes: &PeerRoutes, qos: QoS) -> BTreeMap<Destination, u32> {
    let mut chosen = BTreeMap::new();
    let draw = SelectionInput { random: 0, client_hash: 0 };
    for home in (0..60).filter_map(|_| routes.choose(SHARED, qos, Choice::RoundRobin, draw, &BTreeSet::new())) {
        *chosen.entry(home).or_default() += 1;
    }
    chosen
}

proptest! {
    #[test]
    fn a_node_gets_qos_1_only_while_a_subscription_there_wants_it(
        filter in prop::sample::select(vec!["a", SHARED]),
        steps in vec(any::<(bool, bool, bool)>(), 0..40),
    ) {
        let (mut own, mut routes) = pair();
        let mut counts = [0_u32; 2];
        for (adds, qos_0_only, whole) in steps {
            let count = &mut counts[usize::from(qos_0_only)];
            *count = count.saturating_add_signed(if adds { 1 } else { -1 });

            let change = if adds { own.add(filter, qos_0_only) } else { own.remove(filter, qos_0_only) };
            if whole {
                prop_assert_eq!(routes.install(PEER, &own.snapshot()), UpdateOutcome::InSync);
            } else if let Some(change) = change {
                prop_assert_eq!(routes.apply(PEER, &change), UpdateOutcome::InSync);
            }
            prop_assert_eq!(routes.compare(PEER, own.digest()), UpdateOutcome::InSync);

            let wants = |qos| routes.matching_routes("a", qos) != Default::default();
            prop_assert_eq!(wants(QoS::AtLeastOnce), counts[0] > 0);
            prop_assert_eq!(wants(QoS::AtMostOnce), counts != [0, 0]);
            prop_assert_eq!(own.filters_after("", "").map(|(_, count)| count).sum::<u32>(), counts[0] + counts[1]);
        }
    }
}

#[test]
fn a_member_with_an_inbox_counts_once_at_each_qos() {
    let (mut own, mut routes) = pair();
    assert_eq!(routes.apply(PEER, &own.set_members(SHARED, 1, false, 2).unwrap()), UpdateOutcome::InSync);

    routes.set_local_members(SHARED, 5, true, 1);
    routes.set_inbox_route(InboxGroup(2), SHARED, 3, false);
    routes.set_inbox_route(InboxGroup(3), SHARED, 9, true);
    assert_eq!(chosen(&routes, QoS::AtMostOnce), [(Destination::Local, 15), (Destination::Peer(PEER), 45)].into());
    assert_eq!(chosen(&routes, QoS::AtLeastOnce), [(Destination::Peer(PEER), 15), (INBOXES, 45)].into());

    routes.fence(PEER, Incarnation(1));
    assert_eq!(chosen(&routes, QoS::AtMostOnce), [(Destination::Local, 60)].into());
    assert_eq!(chosen(&routes, QoS::ExactlyOnce), [(INBOXES, 60)].into());
}

#[test]
fn a_node_and_an_inbox_group_of_the_same_number_share_the_clients() {
    let mut routes = PeerRoutes::new();
    routes.set_local_members(SHARED, 1, false, 0);
    routes.set_inbox_route(InboxGroup(2), SHARED, 1, false);
    let keepers =
        (0..50).filter_map(|client| routes.choose_by_affinity(SHARED, Affinity::of(&client.to_string()), PEER));
    assert_eq!(keepers.collect::<BTreeSet<_>>(), [Destination::Local, INBOXES].into());
}

#[test]
fn without_inboxes_the_digest_is_the_same_in_every_release() {
    let mut own = OwnRoutes::new();
    own.add("a", false);
    own.set_members(SHARED, 2, true, 0);
    let digest = xxh3_64_with_seed(b"a", 1) ^ xxh3_64_with_seed(SHARED.as_bytes(), 0x1_0000_0002);
    assert_eq!(own.digest().digest, digest);
    own.set_members(SHARED, 2, true, 1);
    assert_ne!(own.digest().digest, digest);
}

#[test]
fn qos_0_messages_go_to_an_inbox_group_only_while_its_route_has_an_offline_subscriber() {
    let mut routes = PeerRoutes::new();
    let group = InboxGroup(2);
    let index = rollcall_types::LogIndex(7);
    routes.set_inbox_index(group, index);

    for (count, offline) in [(1, false), (1, true), (1, false), (1, true), (0, false)] {
        routes.set_inbox_route(group, "a/#", count, offline);
        let matches = routes.matching_routes("a/b", QoS::AtMostOnce);
        assert_eq!(matches.inboxes.contains(&group), offline);
        assert_eq!(matches.inbox_indexes.get(&group), offline.then_some(&index));
    }
}
