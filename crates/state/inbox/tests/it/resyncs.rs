//! The resyncs of sinks and the coverage of the connection history, and their stored bytes.

use std::collections::BTreeSet;

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const PARTITION: PartitionId = PartitionId(2);

fn world() -> World {
    World::limited(10, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropNewest)
}

fn change(world: &mut World, change: SpoolChange) -> bool {
    world.housekeep(InboxMaintenance::Spool(change.into())) == Outcome::Done
}

fn update(world: &mut World, with: Option<SpoolChange>, action: ResyncAction) -> bool {
    let updates = vec![ResyncUpdate { partition: PARTITION, sink: "out".into(), action }];
    change(world, SpoolChange::Resync { with: with.map(Box::new), updates })
}

fn first_feed_change() -> SpoolChange {
    SpoolChange::Feed { partition: PARTITION, after: None, through: Some(FIRST_READ), exports: Vec::new() }
}

fn scanned(after: Option<&str>, next: Option<&str>) -> ResyncAction {
    ResyncAction::Scanned { after: after.map(client), next: next.map(client) }
}

fn pending(world: &World) -> Option<Resync> {
    world.state.spools().resyncs().of(PARTITION).next().map(|(_, resync)| resync.clone())
}

#[test]
fn a_request_during_a_scan_adds_one_more_pass() {
    let mut world = world();
    for action in [ResyncAction::RequestAll, scanned(None, Some("m")), ResyncAction::RequestAll, scanned(None, None)] {
        assert!(update(&mut world, None, action));
    }
    assert_eq!(pending(&world).unwrap().scan.unwrap().after, Some(client("m")));

    update(&mut world, None, scanned(Some("m"), None));
    assert_eq!(pending(&world).unwrap().scan.unwrap().after, None);

    update(&mut world, None, scanned(None, None));
    assert_eq!(pending(&world), None);
}

#[test]
fn a_full_list_rejects_an_operators_request_and_turns_others_into_a_scan() {
    let mut world = world();
    let many: Vec<_> = (0..1_400).map(|number| client(&format!("{number:0100}"))).collect();
    assert!(update(&mut world, None, ResyncAction::Request(many.clone())));
    assert!(!update(&mut world, None, ResyncAction::Request(vec![client("car")])));
    assert!(update(&mut world, Some(first_feed_change()), ResyncAction::Request(vec![client("car")])));
    assert!(!update(&mut world, Some(first_feed_change()), ResyncAction::Cancel), "the feed offset has moved");

    update(&mut world, None, ResyncAction::Exported(many));
    assert_eq!(pending(&world), Some(Resync { scan: Some(ResyncScan::default()), ..Resync::default() }));
}

#[test]
fn missing_heartbeats_are_an_outage_only_while_connections_are_recorded() {
    let mut coverage = Coverage::default();
    for (at_s, is_recording) in [(100, true), (109, true), (160, true), (162, false), (300, true)] {
        coverage.apply(CoverageChange::Heartbeat { at_ms: at_s * 1_000, is_recording });
    }

    let gaps: Vec<_> = coverage.gaps.iter().map(|gap| (gap.from_ms, gap.to_ms, gap.is_outage)).collect();
    assert_eq!(gaps, [(114_000, 160_000, true), (162_000, 300_000, false)]);

    for minute in 6..1_000 {
        coverage.apply(CoverageChange::Heartbeat { at_ms: minute * 60_000, is_recording: true });
    }
    assert_eq!((coverage.gaps.len(), coverage.gaps[0].from_ms, coverage.gaps[0].is_outage), (256, 114_000, false));
}

#[test]
fn resyncs_and_the_coverage_keep_their_bytes_and_need_format_8() {
    let mut world = world();
    update(&mut world, Some(first_feed_change()), ResyncAction::Cancel);
    update(&mut world, None, ResyncAction::Request(vec![client("car"), client("van")]));
    for action in [ResyncAction::Exported(vec![client("car")]), ResyncAction::RequestAll, scanned(None, Some("m"))] {
        update(&mut world, None, action);
    }
    change(&mut world, SpoolChange::Coverage(CoverageChange::Heartbeat { at_ms: 300, is_recording: true }));
    change(&mut world, SpoolChange::Coverage(CoverageChange::Missed { from_ms: 100, to_ms: 200 }));

    hold_in(8, "resyncs-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "resyncs-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}

#[test]
fn the_queries_for_the_coverage_and_a_slow_subscriber_keep_their_bytes() {
    let gaps = [CoverageGap { from_ms: 1, to_ms: 2, is_outage: false }].into();
    let coverage = InboxQueryResponse::Coverage(Coverage { heartbeat_ms: 300, is_recording: true, gaps });
    let audience = Audience { topics: vec!["t".into()], clients: vec![client("car")], stalled_after_ms: 300 };
    let slow = (Query::SlowSubscriber(Box::new(audience)), InboxQueryResponse::SlowSubscriber(Some(client("car"))));
    hold_in(8, "integration-query", &[("coverage", (Query::Coverage, coverage)), ("slow subscriber", slow)]);
}

#[test]
fn the_advance_over_expired_records_keeps_its_bytes() {
    let from = SpoolPosition::default();
    let to = SpoolPosition { sequence: 3, offset: 300 };
    let advance = Advance { spool: SpoolId::Sink("out".into()), number: 1, from, to, moved: Vec::new() };
    hold_in(8, "advance-expired", &[("change", SpoolChange::AdvanceExpired(advance, 2))]);
}

#[test]
fn a_sink_gets_a_scan_when_it_loses_both_events_or_gains_the_second() {
    let mut history = RuleHistory::default();
    let sinks = |has: bool| -> BTreeSet<Arc<str>> { has.then(|| Arc::from("out")).into_iter().collect() };
    let scans =
        [1, 0, 2, 2, 1, 2, 1, 0, 2, 0].map(|events| history.observe(&sinks(events == 2), &sinks(events > 0)).len());
    assert_eq!(scans, [0, 0, 0, 0, 0, 1, 0, 1, 0, 1]);
}

#[test]
fn the_next_leader_detects_a_rule_change_from_the_stored_history() {
    let mut world = world();
    let mut to = RuleHistory::default();
    let sinks = BTreeSet::from([Arc::<str>::from("out")]);
    let none = BTreeSet::new();
    to.observe(&sinks, &sinks);
    let store = SpoolChange::RuleHistory { from: RuleHistory::default(), to };
    assert!(change(&mut world, store.clone()));
    assert!(!update(&mut world, Some(store.clone()), ResyncAction::RequestAll), "the history has changed");
    assert_eq!(pending(&world), None);
    assert_eq!(world.state.spools().rule_history().clone().observe(&none, &none), Vec::from_iter(sinks));

    hold_in(8, "rule-history", &[("change", store)]);
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "rule-history-snapshot", &[("after the change", snapshot.clone())]), [snapshot]);
}

#[test]
fn an_initial_load_is_requested_once_for_each_fingerprint_and_again_for_a_recreated_sink() {
    let mut world = world();
    let load = |fingerprint| SpoolChange::InitialLoad("out".into(), fingerprint);
    let applied = [Some(1), Some(1), Some(2), None, None, Some(2)].map(|one| change(&mut world, load(one)));
    assert_eq!(applied, [true, false, true, true, false, true]);
    assert!(!update(&mut world, Some(load(Some(2))), ResyncAction::RequestAll));
    assert_eq!(pending(&world), None);

    hold_in(8, "initial-load", &[("change and query", (load(Some(2)), Query::IsLoading("out".into(), Some(2))))]);
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "initial-load-snapshot", &[("after the change", snapshot.clone())]), [snapshot]);

    change(&mut world, SpoolChange::Remove { spool: SpoolId::Sink("out".into()), tail: SpoolPosition::default() });
    assert_eq!(world.state.spools().initial_load("out"), None);
}

#[test]
fn a_resync_of_wills_keeps_the_earliest_bound_until_it_ends() {
    let at = |index| FeedPosition { index: LogIndex(index), ordinal: 0 };
    let apply = |world: &mut World, action| {
        let updates = vec![ResyncUpdate { partition: PARTITION, sink: ResyncKind::Wills.key("out"), action }];
        change(world, SpoolChange::Resync { with: None, updates });
        world.state.spools().resyncs().will_bound(PARTITION, "out")
    };

    let mut world = world();
    apply(&mut world, ResyncAction::RequestAll);
    apply(&mut world, ResyncAction::MissedAfter(at(7)));
    assert_eq!(apply(&mut world, ResyncAction::MissedAfter(at(9))), Some(at(7)));
    assert_eq!(apply(&mut world, scanned(None, None)), None);
}
