//! Which announcements of peers count, and which nodes a message then goes to.

#![allow(clippy::unwrap_used)]

use crate::remote_routes::{MemberLiveness, RemoteRoutes};
use rollcall_contracts::{FanOut, NodeDelivery, UnservedGroup};
use rollcall_mesh::ItemOutcome;
use rollcall_proto::{Route, RouteChange, RoutesDigest, RoutesPart};
use rollcall_routing::Strategy;
use rollcall_types::{ClientId, Destination, Incarnation, NodeId, QoS};
use std::collections::{BTreeMap, BTreeSet};

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);
const THIRD: NodeId = NodeId(4);

fn with(me: u64, last: u64) -> RemoteRoutes {
    let mut remote = RemoteRoutes::default();
    set(&mut remote, me, last, true);
    remote
}

fn set(remote: &mut RemoteRoutes, me: u64, last: u64, alive: bool) {
    remote.set_members(
        Incarnation(me),
        &BTreeMap::from([(PEER, MemberLiveness { last_incarnation: Incarnation(last), alive })]),
    );
}

fn all(incarnation: u64, receiver: u64, filters: &[&str]) -> RoutesPart {
    let route = |filter: &&str| Route { filter: (*filter).to_owned(), count: 1, away: false, qos_0_only: 0 };
    let routes = filters.iter().map(route).collect();
    RoutesPart { incarnation, sequence: 0, receiver, part: 0, last: true, routes }
}

fn change(incarnation: u64, sequence: u64, filter: &str, count: u32) -> RouteChange {
    RouteChange {
        incarnation,
        sequence,
        route: Some(Route { filter: filter.to_owned(), count, away: false, qos_0_only: 0 }),
    }
}

fn wants(remote: &RemoteRoutes, topic: &str) -> bool {
    remote.plan_fan_out(topic, QoS::AtLeastOnce, 0).peers.iter().any(|(node, _)| *node == PEER)
}

#[test]
fn peers_get_matching_messages_or_all_if_their_routes_are_unknown() {
    let mut remote = with(1, 1);
    assert!(wants(&remote, "x"), "nothing is known");
    assert_eq!(remote.apply_snapshot_part(PEER, all(1, 1, &["a/+", "$share/g/s"])), ItemOutcome::Accepted);
    assert!(!wants(&remote, "x") && wants(&remote, "a/1") && wants(&remote, "s"));
    assert_eq!(remote.apply_change(PEER, change(1, 1, "x", 1)), ItemOutcome::Accepted);
    assert_eq!(remote.apply_change(PEER, change(1, 2, "$share/g/s", 0)), ItemOutcome::Accepted);
    assert!(wants(&remote, "x") && !wants(&remote, "s"));
}

#[test]
fn a_peer_that_registers_again_gets_nothing_before_it_has_announced_a_route() {
    let mut remote = with(1, 1);
    set(&mut remote, 1, 2, true);
    assert!(!wants(&remote, "x"));

    let unannounced = RoutesDigest { incarnation: 2, sequence: 0, digest: 7 };
    assert_eq!(remote.check_digest(PEER, unannounced), ItemOutcome::Restart);

    set(&mut remote, 2, 3, true);
    assert!(wants(&remote, "x"), "it may have registered before this node");
}

#[test]
fn a_gap_or_digest_mismatch_requests_a_full_route_sync() {
    let mut remote = with(1, 1);
    assert_eq!(remote.apply_snapshot_part(PEER, all(1, 1, &[])), ItemOutcome::Accepted);
    assert_eq!(remote.apply_change(PEER, change(1, 2, "x", 1)), ItemOutcome::Restart);
    let other = RoutesDigest { incarnation: 1, sequence: 0, digest: 7 };
    assert_eq!(remote.check_digest(PEER, other), ItemOutcome::Restart);
    assert_eq!(remote.check_digest(PEER, RoutesDigest { digest: 0, ..other }), ItemOutcome::Accepted);
}

#[test]
fn a_route_is_confirmed_only_once_it_is_usable() {
    let mut remote = with(1, 1);
    assert_eq!(remote.apply_change(PEER, change(2, 1, "x", 1)), ItemOutcome::Restart, "it is not known to serve");
    assert_eq!(remote.apply_snapshot_part(PEER, all(2, 1, &["x"])), ItemOutcome::Restart);
    assert_eq!(remote.apply_change(NodeId(9), change(1, 1, "x", 1)), ItemOutcome::Restart);

    set(&mut remote, 1, 2, true);
    assert_eq!(remote.apply_snapshot_part(PEER, all(2, 1, &["x"])), ItemOutcome::Accepted);
    assert!(wants(&remote, "x") && !wants(&remote, "y"));

    set(&mut remote, 1, 2, false);
    assert!(!wants(&remote, "x"));
    assert_eq!(remote.apply_change(PEER, change(2, 1, "y", 1)), ItemOutcome::Accepted, "it is over");
    assert!(!wants(&remote, "y"));
}

#[test]
fn routes_announced_to_an_earlier_incarnation_are_discarded() {
    let mut remote = with(1, 1);
    assert_eq!(remote.apply_snapshot_part(PEER, all(1, 1, &["a"])), ItemOutcome::Accepted);

    set(&mut remote, 2, 1, true);
    assert!(wants(&remote, "x"), "changes may have been missed");
    assert_eq!(remote.apply_snapshot_part(PEER, all(1, 1, &["a"])), ItemOutcome::Accepted);
    assert!(wants(&remote, "x"), "still of the earlier time");
    assert_eq!(remote.apply_change(PEER, change(1, 1, "b", 1)), ItemOutcome::Accepted, "it gets everything anyway");
    assert_eq!(remote.apply_snapshot_part(PEER, all(1, 2, &["a"])), ItemOutcome::Accepted);
    assert!(!wants(&remote, "x") && wants(&remote, "a"));
}

#[test]
fn routes_may_come_in_parts() {
    let mut remote = with(1, 1);
    let first = all(1, 1, &["a"]);
    let second = all(1, 1, &["b"]);

    let first = RoutesPart { last: false, ..first };
    assert_eq!(remote.apply_snapshot_part(PEER, first.clone()), ItemOutcome::Accepted);
    assert!(wants(&remote, "x"));
    assert_eq!(remote.apply_snapshot_part(PEER, first), ItemOutcome::Accepted, "the stream restarted");
    assert_eq!(remote.apply_snapshot_part(PEER, RoutesPart { part: 1, ..second }), ItemOutcome::Accepted);
    assert!(wants(&remote, "a") && wants(&remote, "b") && !wants(&remote, "x"));
}

fn with_groups(filters: &[(NodeId, &str, u32)]) -> RemoteRoutes {
    choosing(Strategy::default(), filters)
}

fn choosing(strategy: Strategy, filters: &[(NodeId, &str, u32)]) -> RemoteRoutes {
    let mut remote = RemoteRoutes::new(strategy);
    let standing = MemberLiveness { last_incarnation: Incarnation(1), alive: true };
    remote.set_members(Incarnation(1), &[PEER, OTHER].map(|node| (node, standing)).into());

    for node in [PEER, OTHER] {
        let routes = filters.iter().filter(|(at, ..)| *at == node);
        let routes = routes
            .map(|(_, filter, count)| Route { filter: (*filter).to_owned(), count: *count, away: false, qos_0_only: 0 })
            .collect();
        assert_eq!(remote.apply_snapshot_part(node, RoutesPart { routes, ..all(1, 1, &[]) }), ItemOutcome::Accepted);
    }

    for (_, group, count) in filters.iter().filter(|(at, ..)| *at == ME) {
        remote.set_local_members(group, *count, false, 0);
    }

    remote
}

/// How often each node serves the group in so many messages, this one included.
fn served(remote: &RemoteRoutes, group: &str, topic: &str, messages: usize) -> BTreeMap<NodeId, usize> {
    let mut served = BTreeMap::new();
    for _ in 0..messages {
        let FanOut { local, peers, .. } = remote.plan_fan_out(topic, QoS::AtLeastOnce, 0);
        let parts = peers.iter().map(|(node, part)| (*node, part)).chain([(ME, &local)]);
        let by: Vec<NodeId> = parts.filter(|(_, part)| part.includes_group(group)).map(|(node, _)| node).collect();
        assert_eq!(by.len(), 1, "{group} is served by {by:?}");
        *served.entry(by[0]).or_default() += 1;
    }

    served
}

#[test]
fn each_shared_group_picks_one_node_weighted_by_member_count() {
    let remote = with_groups(&[(ME, "$share/g/s", 1), (PEER, "$share/g/s", 2), (OTHER, "$share/g/s", 3)]);
    assert_eq!(served(&remote, "$share/g/s", "s", 60), BTreeMap::from([(ME, 10), (PEER, 20), (OTHER, 30)]));
    assert_eq!(served(&remote, "$share/only/s", "s", 10), BTreeMap::from([(ME, 10)]), "nobody else has members");

    let remote = with_groups(&[(PEER, "$share/g/#", 1), (OTHER, "$share/h/s", 1), (OTHER, "s", 1)]);
    assert_eq!(served(&remote, "$share/g/#", "s", 4), BTreeMap::from([(PEER, 4)]));
    assert_eq!(served(&remote, "$share/h/s", "s", 4), BTreeMap::from([(OTHER, 4)]));

    let plain: Vec<_> = remote
        .plan_fan_out("s", QoS::AtLeastOnce, 0)
        .peers
        .into_iter()
        .map(|(node, part)| (node, part.plain))
        .collect();
    assert_eq!(plain, [(PEER, false), (OTHER, true)]);
    assert_eq!(remote.plan_fan_out("$share", QoS::AtLeastOnce, 0), FanOut::local_only());
}

#[test]
fn a_peer_with_unknown_routes_serves_unassigned_shared_groups() {
    let mut remote = with_groups(&[(ME, "$share/mine/s", 1), (ME, "$share/far/x", 1), (PEER, "$share/g/s", 1)]);
    let members = [PEER, OTHER, THIRD]
        .map(|node| (node, MemberLiveness { last_incarnation: Incarnation(1), alive: true }))
        .into();
    remote.set_members(Incarnation(1), &members);

    for group in ["$share/mine/s", "$share/g/s"] {
        assert_eq!(served(&remote, group, "s", 3).len(), 1);
    }

    let peers = remote.plan_fan_out("s", QoS::AtLeastOnce, 0).peers;
    let (_, part) = peers.iter().find(|(node, _)| *node == THIRD).unwrap();
    assert!(part.plain && part.includes_group("$share/unknown/s") && part.includes_group("$share/far/x"));
}

#[test]
fn redelivery_picks_untried_nodes() {
    let remote = with_groups(&[(ME, "$share/g/s", 1), (PEER, "$share/g/s", 1)]);
    let unserved = |group: &str, tried: &[Destination]| UnservedGroup {
        group: group.into(),
        tried: tried.iter().copied().collect(),
        client_hash: 0,
    };

    let peer = Destination::Peer(PEER);
    assert_eq!(remote.choose_next_destination(&unserved("$share/g/s", &[peer])), Some(Destination::Local));
    assert_eq!(remote.choose_next_destination(&unserved("$share/g/s", &[peer, Destination::Local])), None);
    assert_eq!(remote.choose_next_destination(&unserved("$share/h/s", &[])), None);
}

#[test]
fn the_hash_strategy_picks_the_same_node_everywhere_and_forwards_the_hash() {
    let nodes = [ME, PEER, OTHER];

    // The same three members, as each of the three nodes sees them.
    let views = nodes.map(|me| {
        let mut remote = RemoteRoutes::new(Strategy::HashOfClient);
        remote.set_local_node(me);

        let standing = MemberLiveness { last_incarnation: Incarnation(1), alive: true };
        let others: Vec<NodeId> = nodes.into_iter().filter(|node| *node != me).collect();
        remote.set_members(Incarnation(1), &others.iter().map(|node| (*node, standing)).collect());

        for node in others {
            assert_eq!(remote.apply_snapshot_part(node, all(1, 1, &["$share/g/s"])), ItemOutcome::Accepted);
        }

        remote.set_local_members("$share/g/s", 1, false, 0);
        (me, remote)
    });

    let mut reached = BTreeSet::new();
    for client_hash in 0..30 {
        let chosen = views.each_ref().map(|(me, remote)| {
            let FanOut { local, peers, .. } = remote.plan_fan_out("s", QoS::AtLeastOnce, client_hash);
            let all = peers.into_iter().chain([(*me, local)]);
            let serving = |(node, part): (NodeId, NodeDelivery)| {
                part.includes_group("$share/g/s").then_some((node, part.client_hash))
            };
            all.filter_map(serving).collect::<Vec<_>>()
        });

        assert_eq!(chosen[0].len(), 1);
        assert_eq!(chosen[0][0].1, client_hash);
        assert!(chosen[1] == chosen[0] && chosen[2] == chosen[0], "{chosen:?}");

        reached.insert(chosen[0][0].0);
    }
    assert_eq!(reached, BTreeSet::from(nodes));
}

#[test]
fn the_random_strategy_reaches_every_node_with_members() {
    let remote =
        choosing(Strategy::Random, &[(ME, "$share/g/s", 1), (PEER, "$share/g/s", 1), (OTHER, "$share/g/s", 1)]);
    let served = served(&remote, "$share/g/s", "s", 300);
    assert!(served.len() == 3 && served.values().all(|count| (20..=180).contains(count)), "{served:?}");
}

/// Three nodes that know of the same members, each by itself.
#[test]
fn all_nodes_pick_the_same_single_node_for_a_client() {
    let group = "$share/g/$events/#";
    let topic = "$events/client_connected";
    let counts = [(ME, 1), (PEER, 2), (OTHER, 1)];
    let views: Vec<(NodeId, RemoteRoutes)> = counts
        .iter()
        .map(|(me, own)| {
            let mut remote = RemoteRoutes::default();
            let standing = MemberLiveness { last_incarnation: Incarnation(1), alive: true };
            let others: Vec<_> = counts.iter().filter(|(node, _)| node != me).collect();
            remote.set_members(Incarnation(1), &others.iter().map(|(node, _)| (*node, standing)).collect());

            for (node, count) in others {
                let route = Route { filter: group.to_owned(), count: *count, away: false, qos_0_only: 0 };
                let part = RoutesPart { routes: vec![route], ..all(1, 1, &[]) };
                assert_eq!(remote.apply_snapshot_part(*node, part), ItemOutcome::Accepted);
            }

            remote.set_local_members(group, *own, false, 0);
            (*me, remote)
        })
        .collect();

    let mut served: BTreeMap<NodeId, usize> = BTreeMap::new();
    for client in (0..2000).map(|n| ClientId::new(&format!("client-{n}")).unwrap()) {
        let by: Vec<NodeId> = views
            .iter()
            .filter(|(me, remote)| remote.plan_event_fan_out(topic, &client, *me).local.includes_group(group))
            .map(|(me, _)| *me)
            .collect();
        assert_eq!(by.len(), 1, "{client} is served by {by:?}");

        *served.entry(by[0]).or_default() += 1;
    }
    assert!(served.values().sum::<usize>() == 2000 && served[&PEER] > served[&ME].max(served[&OTHER]), "{served:?}");
}
