//! Which inbox groups a message goes to.

#![allow(clippy::unwrap_used)]

use crate::remote_routes::{MemberLiveness, RemoteRoutes};
use rollcall_contracts::{FanOut, UnservedGroup};
use rollcall_inbox::{MemberChoice, Recipients, Route};
use rollcall_routing::{Strategy, hash_of_client};
use rollcall_types::{ClientId, Destination, InboxGroup, Incarnation, NodeId, QoS};
use std::collections::BTreeSet;

const SHARED: &str = "$share/g/s";

fn set(remote: &mut RemoteRoutes, group: u16, filter: &str, count: u32, offline: bool) {
    remote.set_inbox_routes(InboxGroup(group), &[&Route { filter: filter.to_owned(), count, offline }]);
}

#[test]
fn each_matching_inbox_group_is_listed_once_and_none_at_qos_0() {
    let mut remote = RemoteRoutes::default();
    for (group, filter) in [(4, "s"), (4, "#"), (4, "$share/h/+"), (1, SHARED), (2, "other"), (3, "s")] {
        set(&mut remote, group, filter, 1, false);
    }

    set(&mut remote, 3, "s", 0, false);

    let to = |plain, shared: &str| Recipients { plain, shared: vec![shared.into()], ..Recipients::default() };
    let expected = [(InboxGroup(1), to(false, SHARED)), (InboxGroup(4), to(true, "$share/h/+"))];
    assert_eq!(remote.plan_fan_out("s", QoS::ExactlyOnce, 0).inboxes, expected);
    assert_eq!(remote.plan_fan_out("x/y", QoS::AtLeastOnce, 0).inboxes.len(), 1);
    assert_eq!(remote.plan_fan_out("s", QoS::AtMostOnce, 0), FanOut::local_only());
}

#[test]
fn no_node_serves_a_shared_subscription_that_a_group_was_chosen_for() {
    let mut remote = RemoteRoutes::default();
    set(&mut remote, 0, SHARED, 1, true);
    remote.set_local_members(SHARED, 0, false, 1);
    remote.set_members(
        Incarnation(2),
        &[(NodeId(2), MemberLiveness { last_incarnation: Incarnation(1), alive: true })].into(),
    );

    let FanOut { local, peers, inboxes, .. } = remote.plan_fan_out("s", QoS::AtLeastOnce, 0);
    assert_eq!(inboxes.len(), 1);
    assert!(!local.includes_group(SHARED) && !peers[0].1.includes_group(SHARED));
    assert!(remote.plan_fan_out("s", QoS::AtMostOnce, 0).local.includes_group(SHARED));
}

#[test]
fn redelivery_prefers_connected_members() {
    let mut remote = RemoteRoutes::default();
    set(&mut remote, 0, SHARED, 5, true);
    remote.set_local_members(SHARED, 0, false, 1);
    assert!(!remote.member_destinations(SHARED).iter().any(|(_, is_connected)| *is_connected));

    set(&mut remote, 1, SHARED, 1, false);
    assert!(remote.member_destinations(SHARED).iter().any(|(_, is_connected)| *is_connected));

    let mut unserved = UnservedGroup { group: SHARED.into(), tried: BTreeSet::new(), client_hash: 0 };
    for home in [1, 0].map(|group| Destination::Inboxes(InboxGroup(group))) {
        assert_eq!(remote.choose_next_destination(&unserved), Some(home));
        unserved.tried.insert(home);
    }
    assert_eq!(remote.choose_next_destination(&unserved), None);
}

#[test]
fn the_group_chooses_its_member_by_the_strategy_and_for_events_by_the_client() {
    let about = ClientId::new("car").unwrap();
    let choice = |strategy| {
        let mut remote = RemoteRoutes::new(strategy);
        set(&mut remote, 0, SHARED, 2, false);
        let event = remote.plan_event_fan_out("s", &about, NodeId(1));
        assert_eq!(event.inboxes[0].1.choice, MemberChoice::ByHash(hash_of_client("car")));
        remote.plan_fan_out("s", QoS::AtLeastOnce, 7).inboxes[0].1.choice
    };

    assert_eq!(choice(Strategy::RoundRobin), MemberChoice::RoundRobin);
    assert_eq!(choice(Strategy::HashOfClient), MemberChoice::ByHash(7));
    assert_ne!(choice(Strategy::Random), choice(Strategy::Random));
}
