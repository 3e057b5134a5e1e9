//! The spools of a group: offsets, dead letters, the time index of a history, and their stored bytes.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const MINUTE_MS: u64 = 60_000;

fn sink() -> SpoolId {
    SpoolId::Sink("out".into())
}

fn dead_letters() -> SpoolId {
    SpoolId::DeadLetters("out".into())
}

fn record(text: &str) -> Arc<EncodedRecord> {
    Arc::new(EncodedRecord(text.into()))
}

fn export(text: &str, spool: SpoolId, unix_ms: u64) -> Export {
    Export { record: record(text), unix_ms, spools: vec![spool], dropped: vec![] }
}

fn exports(export: Export, epoch: u64, accept: Option<Operation>) -> Operation {
    Operation::Export(Exports { exports: vec![export], publisher: Some((client("car"), Epoch(epoch))), accept }.into())
}

fn world() -> World {
    World::limited(10, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropNewest)
}

fn with_records(texts: &[&str]) -> World {
    let mut world = world();
    for text in texts {
        assert_eq!(world.operate(exports(export(text, sink(), 1), 1, None)), Outcome::Done);
    }
    world
}

fn spool(world: &World, id: &SpoolId) -> Spool {
    world.state.spools().all()[id].clone()
}

fn change(world: &mut World, change: SpoolChange) -> bool {
    world.housekeep(InboxMaintenance::Spool(change.into())) == Outcome::Done
}

/// Removes `texts` from the head of a spool, and moves `moved`.
fn advance(world: &World, id: SpoolId, texts: &[&str], moved: &[&str]) -> SpoolChange {
    let Spool { number, head: from, .. } = spool(world, &id);
    let to = texts.iter().fold(from, |position, text| position.after(&record(text)));
    SpoolChange::Advance(Advance {
        spool: id,
        number,
        from,
        to,
        moved: moved.iter().map(|text| record(text)).collect(),
    })
}

fn feed(after: Option<FeedPosition>, text: &str) -> SpoolChange {
    let exports = vec![export(text, sink(), 1)];
    SpoolChange::Feed { partition: PartitionId(2), after, through: Some(FIRST_READ), exports }
}

#[test]
fn each_record_is_written_where_the_previous_one_ends() {
    let world = with_records(&["a", "bcd"]);
    assert_eq!(world.state.spool_appends(), [SpoolAppend { number: 1, offset: 9, record: record("bcd") }]);
    assert_eq!(spool(&world, &sink()).tail, SpoolPosition { sequence: 2, offset: 20 });
}

#[test]
fn the_size_of_the_state_does_not_depend_on_the_backlog() {
    let mut world = with_records(&["a"]);
    let before = stored_bytes(&world.state).len();
    world.operate_all(vec![exports(export("a", sink(), 1), 1, None); 10_000]);
    // The state has the outcomes of a node's last batch.
    world.operate(exports(export("a", sink(), 1), 1, None));
    assert_eq!(spool(&world, &sink()).pending_records(), 10_002);
    assert!(stored_bytes(&world.state).len() < before + 8);
}

#[test]
fn a_record_of_a_replaced_connection_is_rejected() {
    let mut world = world();
    world.operate(exports(export("new", sink(), 1), 2, None));
    assert_ne!(world.operate(exports(export("old", sink(), 1), 1, None)), Outcome::Done);
    assert_eq!(spool(&world, &sink()).pending_records(), 1);
}

#[test]
fn a_repeated_qos_2_publish_is_exported_once() {
    let mut world = world();
    let car = world.subscriber("car", "other");
    for _ in 0..2 {
        world.operate(exports(export("a", sink(), 1), 1, Some(accept(car, publish("t", "a", ExactlyOnce)))));
    }
    assert_eq!(spool(&world, &sink()).pending_records(), 1);
}

#[test]
fn a_repeated_advance_or_one_past_the_tail_changes_nothing() {
    let mut world = with_records(&["a", "b"]);
    let first = advance(&world, sink(), &["a"], &["dead a"]);
    assert!(change(&mut world, first.clone()));
    let before = world.state.spools().clone();
    let too_far = advance(&world, sink(), &["b", "c"], &[]);
    assert!(!change(&mut world, first) && !change(&mut world, too_far));
    assert_eq!(*world.state.spools(), before);
}

#[test]
fn dead_letters_leave_the_sink_and_return_to_its_tail() {
    let mut world = with_records(&["a", "b"]);
    let fail = advance(&world, sink(), &["a"], &["dead a"]);
    change(&mut world, fail);

    let pending = |world: &World| [sink(), dead_letters()].map(|id| spool(world, &id).pending_records());
    assert_eq!(pending(&world), [1, 1]);

    let retry = advance(&world, dead_letters(), &["dead a"], &["a"]);
    change(&mut world, retry);
    assert_eq!(pending(&world), [2, 0]);
    assert_eq!(world.state.spool_appends(), [SpoolAppend { number: 1, offset: 18, record: record("a") }]);
}

#[test]
fn a_spool_is_removed_only_if_no_record_has_arrived_and_its_number_is_not_reused() {
    let mut world = with_records(&["a"]);
    let remove = |world: &World| SpoolChange::Remove { spool: sink(), tail: spool(world, &sink()).tail };
    let outdated = remove(&world);
    world.operate(exports(export("b", sink(), 1), 1, None));
    let current = remove(&world);
    assert!(!change(&mut world, outdated) && change(&mut world, current));

    world.operate(exports(export("c", sink(), 1), 1, None));
    assert_eq!([1, 2, 3].map(|number| world.state.spools().needed_from(number)), [u64::MAX, 0, 0]);
}

#[test]
fn a_range_of_a_feed_is_exported_once() {
    let mut world = world();
    assert!(change(&mut world, feed(None, "event")) && !change(&mut world, feed(None, "event")));
    assert_eq!(spool(&world, &sink()).pending_records(), 1);
}

#[test]
fn a_history_is_searched_and_trimmed_by_time() {
    let mut world = world();
    let id = SpoolId::MessageHistory;
    for minute in [0, 1, 20, 40] {
        world.operate(exports(export("ab", id.clone(), minute * MINUTE_MS), 1, None));
    }

    let between = |world: &World, from, to| world.state.spools().offsets_between(&id, from * MINUTE_MS, to * MINUTE_MS);
    assert_eq!([between(&world, 0, 1), between(&world, 15, 50), between(&world, 5, 6)], [0..20, 20..40, 0..0]);
    assert_eq!(world.state.spools().trim(&id, 40), None);
    assert_eq!(world.state.spools().trim(&id, 15).unwrap().to.offset, 30);

    let oldest = world.state.spools().trim(&id, 20).unwrap();
    assert!(change(&mut world, SpoolChange::Advance(oldest)));
    assert_eq!((between(&world, 0, 50), world.state.spools().earliest_ms(&id)), (20..40, Some(20 * MINUTE_MS)));
}

#[test]
fn spool_commands_and_state_keep_their_bytes() {
    let mut world = with_records(&["a", "b"]);
    let car = world.subscriber("car", "t");
    let spools = vec![SpoolId::MessageHistory, SpoolId::ConnectionHistory];
    let everywhere = Export { spools, dropped: vec![sink()], ..export("c", sink(), 1_700_000_000_123) };
    world.operate(exports(everywhere, 1, Some(accept(car, publish("t", "c", ExactlyOnce)))));

    let fail = advance(&world, sink(), &["a"], &["dead a"]);
    let report = |spool, health| SpoolChange::Report { spool, health, published: 3, dropped: 4 };
    let changes = [
        fail,
        feed(None, "event"),
        report(sink(), Health::Failing("refused".into())),
        report(SpoolId::Source("in".into()), Health::Connected),
        report(SpoolId::Source("old".into()), Health::Connecting),
        SpoolChange::Remove { spool: SpoolId::Source("old".into()), tail: SpoolPosition::default() },
    ];
    assert!(changes.into_iter().all(|one| change(&mut world, one)));

    hold_in(7, "spools-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(7, "spools-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}

fn retries() -> SpoolId {
    SpoolId::Retries("out".into())
}

fn deferring(change: SpoolChange, expired: u64, texts: &[&str]) -> SpoolChange {
    let SpoolChange::Advance(advance) = change else { panic!("not an advance") };
    SpoolChange::Defer { advance, expired, deferred: texts.iter().map(|text| record(text)).collect() }
}

/// Applies the change twice. Returns the delivered, dead, expired and pending records.
fn counts_after(step: SpoolChange, world: &mut World) -> [u64; 4] {
    assert!(change(world, step.clone()));
    assert!(!change(world, step));
    let spools = SinkSpools::of(world.state.spools().all(), "out");
    let counts = [spools.delivered(), spools.dead.pending_records(), spools.dead.dropped, spools.pending()];
    assert_eq!(counts.iter().sum::<u64>(), spools.accepted());
    counts
}

#[test]
fn a_deferred_record_counts_once_however_often_it_moves() {
    let texts = ["a", "b", "c", "d", "e", "f"];
    let mut world = with_records(&texts);
    let failing = &texts[..4];
    let defer = deferring(advance(&world, sink(), &texts[..5], &[]), 0, failing);
    assert_eq!(counts_after(defer, &mut world), [1, 0, 0, 5]);
    assert_eq!(SinkSpools::of(world.state.spools().all(), "out").oldest("out").0, retries());

    let compact = deferring(advance(&world, retries(), failing, &["b"]), 1, &["a"]);
    assert_eq!(counts_after(compact, &mut world), [2, 1, 1, 2]);
    assert_eq!(counts_after(advance(&world, retries(), &["a"], &["a"]), &mut world), [2, 2, 1, 1]);
    assert_eq!(counts_after(advance(&world, dead_letters(), &["b"], &["b"]), &mut world), [2, 1, 1, 2]);
    assert_eq!(SinkSpools::of(world.state.spools().all(), "out").oldest("out").0, sink());
}

#[test]
fn deliveries_behind_a_pending_record_count_once() {
    let mut world = with_records(&["a", "b", "c", "d"]);
    let delivered = |number, total| SpoolChange::Delivered { sink: "out".into(), number, total };
    hold_in(8, "delivered", &[("change", delivered(1, 2))]);
    assert!(!change(&mut world, delivered(9, 3)));

    for total in [2, 2, 1] {
        assert!(change(&mut world, delivered(1, total)));
    }

    assert_eq!(counts_after(advance(&world, sink(), &["a"], &["a"]), &mut world), [2, 1, 0, 1]);
    assert_eq!(counts_after(advance(&world, sink(), &["b"], &[]), &mut world), [2, 1, 0, 1]);

    // The target rejects a repeated record.
    assert_eq!(counts_after(advance(&world, sink(), &["c", "d"], &["c", "d"]), &mut world), [1, 3, 0, 0]);
}

#[test]
fn only_removed_records_can_be_deferred() {
    let mut world = with_records(&["a", "b"]);
    let too_many = deferring(advance(&world, sink(), &["a"], &[]), 0, &["a", "b"]);
    assert!(!change(&mut world, too_many));
    assert_eq!(spool(&world, &sink()).pending_records(), 2);
}

#[test]
fn a_retry_spool_is_removed_with_its_sink() {
    let mut world = with_records(&["a"]);
    counts_after(deferring(advance(&world, sink(), &["a"], &[]), 0, &["a"]), &mut world);

    let keys = SpoolChange::Append { spool: SpoolId::RetryKeys("out".into()), records: vec![record("k")], dropped: 0 };
    hold_in(8, "retry-keys", &[("change", keys.clone())]);
    assert!(change(&mut world, keys));

    let tail = spool(&world, &sink()).tail;
    assert!(change(&mut world, SpoolChange::Remove { spool: sink(), tail }));
    assert!(world.state.spools().all().is_empty());
}

#[test]
fn retry_spools_need_format_8_and_keep_their_bytes() {
    let deferred = Deferred { sequence: 258, record: EncodedRecord(vec![7]) };
    assert_eq!(deferred.encode().0, [2, 1, 0, 0, 0, 0, 0, 0, 7]);
    assert_eq!(retries().original_record(deferred.encode()), deferred.record);
    assert_eq!(Deferred::decode(&deferred.encode()), Some(deferred));

    let mut world = with_records(&["a", "b", "c"]);
    counts_after(deferring(advance(&world, sink(), &["a", "b", "c"], &[]), 1, &["a", "b"]), &mut world);
    counts_after(advance(&world, retries(), &["a"], &["dead a"]), &mut world);
    let health = Health::Compacting(9);
    assert!(change(&mut world, SpoolChange::Report { spool: retries(), health, published: 0, dropped: 0 }));
    hold_in(8, "retries-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "retries-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}

#[test]
fn the_dead_letters_of_a_source_return_to_it_and_are_removed_with_it() {
    let source = SpoolId::Source("in".into());
    let dead = SpoolId::SourceDeadLetters("in".into());
    let append = SpoolChange::Append { spool: dead.clone(), records: vec![record("a"), record("b")], dropped: 3 };
    hold_in(8, "source-dead-letters", &[("change", append.clone())]);

    let mut world = world();
    assert!(change(&mut world, append));

    let retry = advance(&world, dead.clone(), &["a"], &["a"]);
    assert!(change(&mut world, retry));

    let queued = spool(&world, &source);
    let kept = spool(&world, &dead);
    assert_eq!((queued.pending_records(), queued.moved, kept.pending_records(), kept.dropped), (1, 0, 1, 3));
    assert!(change(&mut world, SpoolChange::Remove { spool: source, tail: queued.tail }));
    assert!(world.state.spools().all().is_empty());
}

#[test]
fn a_retry_that_makes_several_records_of_one_letter_applies_once() {
    let mut world = with_records(&["a"]);
    let failure = advance(&world, sink(), &["a"], &["a"]);
    assert!(change(&mut world, failure));

    let SpoolChange::Advance(moved) = advance(&world, dead_letters(), &["a"], &["1"]) else { unreachable!() };
    let retry = SpoolChange::AdvanceExpanded(moved, vec![record("2"), record("3")]);
    hold_in(8, "advance-expanded", &[("change", retry.clone())]);
    assert!(change(&mut world, retry.clone()) && !change(&mut world, retry));

    let spools = rollcall_inbox::SinkSpools::of(world.state.spools().all(), "out");
    assert_eq!((spools.accepted(), spools.pending(), spools.delivered(), spools.dead.pending_records()), (3, 3, 0, 0));
}

#[test]
fn a_sink_reports_dropped_and_deleted_records_but_not_delivered_ones_or_dead_letters() {
    let lost = |reason, count| vec![(Loss::new(reason, LossSubject::Sink("out".into())), count)];
    let mut world = with_records(&["a", "b", "c", "d", "e"]);
    world.operate(exports(Export { spools: vec![], dropped: vec![sink()], ..export("", sink(), 1) }, 1, None));
    assert_eq!(world.state.take_losses(), lost(LossReason::SpoolFull, 1));

    for (id, removed, moved, expected) in [
        (sink(), &["a", "b", "c"][..], &["b", "c"][..], vec![]),
        (dead_letters(), &["b"], &[], lost(LossReason::RecordsDeleted, 1)),
    ] {
        let step = advance(&world, id, removed, moved);
        assert!(change(&mut world, step));
        assert_eq!(world.state.take_losses(), expected);
    }

    let tail = spool(&world, &sink()).tail;
    assert!(change(&mut world, SpoolChange::Remove { spool: sink(), tail }));
    assert_eq!(world.state.take_losses(), lost(LossReason::RecordsDeleted, 3));
}
