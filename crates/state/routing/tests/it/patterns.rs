//! Pattern routes: which subscriptions are folded, and which destinations a topic then matches.

use crate::inboxes::{PEER, pair};
use rollcall_routing::{BroadcastReason, FOLD_THRESHOLD, PATTERNS_MAX, PatternCounts, PatternMatch, UpdateOutcome};
use rollcall_types::{ClientId, IdPattern, InboxGroup, Incarnation, QoS};

const GROUP: InboxGroup = InboxGroup(3);

fn key(client_id: &str, filter: &str) -> String {
    IdPattern::of(client_id, filter).unwrap().route_key()
}

fn pattern(number: usize) -> IdPattern {
    IdPattern::of("d", &format!("{number}/d")).unwrap()
}

fn reach_threshold(counts: &mut PatternCounts, pattern: &IdPattern) {
    (0..FOLD_THRESHOLD).for_each(|_| assert_eq!(counts.add(pattern), Some(BroadcastReason::BelowThreshold)));
}

#[test]
fn a_pattern_keeps_folding_until_its_last_folded_subscription_ends() {
    let mut counts = PatternCounts::default();
    reach_threshold(&mut counts, &pattern(0));
    assert_eq!(counts.add(&pattern(0)), None);
    (0..FOLD_THRESHOLD).for_each(|_| counts.remove(pattern(0), Some(BroadcastReason::BelowThreshold)));
    assert_eq!(counts.add(&pattern(0)), None);
    (0..2).for_each(|_| counts.remove(pattern(0), None));
    reach_threshold(&mut counts, &pattern(0));
}

#[test]
fn a_pattern_beyond_the_limit_folds_once_another_is_withdrawn() {
    let mut counts = PatternCounts::default();
    for number in 0..=PATTERNS_MAX {
        reach_threshold(&mut counts, &pattern(number));
        assert_eq!(counts.add(&pattern(number)), (number == PATTERNS_MAX).then_some(BroadcastReason::PatternLimit));
    }
    counts.remove(pattern(0), None);
    assert_eq!(counts.add(&pattern(PATTERNS_MAX)), None);
}

#[test]
fn a_topic_names_each_client_once_with_the_announcers_for_its_qos() {
    let (mut own, mut routes) = pair();
    for (key, qos_0_only) in [(key("1", "d/1/#"), false), (key("1", "d/1/cmd"), false), (key("g@1", "d/1/#"), true)] {
        assert_eq!(routes.apply(PEER, &own.add(&key, qos_0_only).unwrap()), UpdateOutcome::InSync);
    }

    routes.set_inbox_route(GROUP, &key("1", "d/1/+"), 1, false);

    let found = |topic, qos| {
        let mut matches = routes.matching_routes_unresolved(topic, qos);
        assert!(matches.nodes.is_empty() && matches.inboxes.is_empty());
        matches.patterns.sort_by_key(|one| one.client_id.clone());
        matches.patterns
    };

    let client = |id, inboxes| PatternMatch { client_id: ClientId::new(id).unwrap(), nodes: vec![PEER], inboxes };
    assert_eq!(found("d/7/cmd", QoS::AtLeastOnce), [client("7", vec![GROUP])]);
    assert_eq!(found("d/7/cmd", QoS::AtMostOnce), [client("7", vec![]), client("g@7", vec![])]);
    assert_eq!(found("e/7/cmd", QoS::AtMostOnce), []);
    assert_eq!(found("d//cmd", QoS::AtMostOnce), []);
    assert_eq!(routes.matching_routes("d/7/cmd", QoS::AtLeastOnce).nodes, [PEER].into());
}

#[test]
fn snapshots_digests_and_fences_cover_patterns() {
    let (mut own, mut routes) = pair();
    let first = key("1", "a/1");
    let second = key("1", "b/1");

    own.add(&first, false);
    own.add(&second, false);
    assert_eq!(routes.compare(PEER, own.digest()), UpdateOutcome::NeedsSnapshot);
    assert_eq!(routes.install(PEER, &own.snapshot()), UpdateOutcome::InSync);
    assert_eq!(routes.apply(PEER, &own.remove(&first, false).unwrap()), UpdateOutcome::InSync);
    assert_eq!(routes.compare(PEER, own.digest()), UpdateOutcome::InSync);
    assert_eq!(["a/7", "b/7"].map(|topic| routes.matching_routes(topic, QoS::AtMostOnce).nodes.len()), [0, 1]);

    routes.fence(PEER, Incarnation(1));
    assert!(routes.matching_routes("b/7", QoS::AtMostOnce).nodes.is_empty());
}
