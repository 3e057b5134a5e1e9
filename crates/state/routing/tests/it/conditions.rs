//! Routes with `$where` conditions: those of inbox groups, and those of shared subscriptions.

use rollcall_routing::{ConditionCheck, OwnRoutes, PeerRoutes, RouteMatches, SubscriptionCondition, UpdateOutcome};
use rollcall_types::{ConditionId, InboxGroup, Incarnation, NodeId, QoS, join_condition, share_key};

const PEER: NodeId = NodeId(2);
const SHARED: &str = "$share/g/a";
const HOT: &str = "payload.temp > 30";
const RED: &str = "color = 'red'";

/// A message that passes exactly these conditions.
struct Passes<'a>(&'a [&'a str]);

impl ConditionCheck for Passes<'_> {
    fn passes(&self, condition: &std::sync::Arc<SubscriptionCondition>) -> bool {
        assert!(condition.parsed.is_ok(), "{condition:?}");
        self.0.iter().any(|text| **text == *condition.text)
    }
}

fn key(condition: Option<&str>) -> String {
    share_key(SHARED, condition.map(ConditionId::of)).into_owned()
}

/// The shared subscription with this condition, as routes name it.
fn announced(condition: Option<&str>) -> String {
    join_condition(&key(condition), condition).into_owned()
}

fn matching(routes: &PeerRoutes, passed: &[&str]) -> RouteMatches {
    let mut matches = routes.matching_routes("a", QoS::AtLeastOnce);
    matches.apply_conditions(&Passes(passed));
    matches
}

fn groups(routes: &PeerRoutes, passed: &[&str]) -> Vec<String> {
    matching(routes, passed).groups.iter().map(|group| group.to_string()).collect()
}

/// A peer's routes, and another node's copy of them.
fn pair() -> (OwnRoutes, PeerRoutes) {
    let mut own = OwnRoutes::new();
    let mut routes = PeerRoutes::new();
    own.begin_empty(Incarnation(1));
    routes.set_peers(&[(PEER, Some(Incarnation(1)))].into());
    assert_eq!(routes.install(PEER, &own.snapshot()), UpdateOutcome::InSync);
    (own, routes)
}

#[test]
fn an_inbox_group_matches_only_with_the_conditions_that_a_message_passes() {
    let mut routes = PeerRoutes::new();
    for (group, filter, condition) in [(1, "a", Some(HOT)), (1, "+", Some(HOT)), (2, "a", Some(RED)), (3, "a", None)] {
        routes.set_inbox_route(InboxGroup(group), &join_condition(filter, condition), 1, false);
    }

    let passed = |routes: &PeerRoutes| matching(routes, &[HOT]).inbox_conditions.into_keys().collect::<Vec<_>>();
    assert_eq!(matching(&routes, &[]).inboxes, [InboxGroup(3)].into());
    assert_eq!(routes.matching_routes("a", QoS::AtMostOnce), RouteMatches::default());

    for filter in ["a", "+"] {
        assert_eq!(passed(&routes), [(InboxGroup(1), ConditionId::of(HOT))]);
        routes.set_inbox_route(InboxGroup(1), &join_condition(filter, Some(HOT)), 0, false);
    }
    assert_eq!(passed(&routes), []);
}

#[test]
fn shared_subscriptions_with_different_conditions_are_separate_in_changes_and_snapshots() {
    let (mut own, mut by_changes) = pair();
    for (condition, members) in [(None, 1), (Some(HOT), 2), (Some(RED), 3)] {
        let change = own.set_members(&announced(condition), members, false, 0).unwrap();
        assert_eq!(by_changes.apply(PEER, &change), UpdateOutcome::InSync);
    }

    let (_, mut by_snapshot) = pair();
    assert_eq!(by_snapshot.install(PEER, &own.snapshot()), UpdateOutcome::InSync);

    for routes in [&by_changes, &by_snapshot] {
        assert_eq!(routes.compare(PEER, own.digest()), UpdateOutcome::InSync);
        assert_eq!(groups(routes, &[]), [key(None)]);
        assert_eq!(groups(routes, &[HOT]), [key(Some(HOT)), key(None)]);
        assert_eq!(routes.group(&key(Some(RED)), QoS::AtLeastOnce).unwrap().weight(), 3);
    }

    let left = own.set_members(&announced(Some(HOT)), 0, false, 0).unwrap();
    assert_eq!(by_changes.apply(PEER, &left), UpdateOutcome::InSync);
    assert_eq!(by_changes.compare(PEER, own.digest()), UpdateOutcome::InSync);
    assert_eq!(groups(&by_changes, &[HOT]), [key(None)]);
}

#[test]
fn a_shared_subscription_keeps_its_condition_while_any_destination_has_a_member() {
    let (mut own, mut routes) = pair();
    let change = own.set_members(&announced(Some(HOT)), 1, false, 0).unwrap();
    assert_eq!(routes.apply(PEER, &change), UpdateOutcome::InSync);

    routes.set_inbox_route(InboxGroup(1), &announced(Some(HOT)), 1, true);
    routes.fence(PEER, Incarnation(1));
    assert_eq!((groups(&routes, &[HOT]), groups(&routes, &[RED])), (vec![key(Some(HOT))], vec![]));

    routes.set_inbox_route(InboxGroup(1), &announced(Some(HOT)), 0, false);
    assert_eq!(routes.matching_routes("a", QoS::AtLeastOnce), RouteMatches::default());
}
