//! Idempotent appends for a sink that is pinned to one group.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const PARTITION: PartitionId = PartitionId(2);
const PACKET_ID: std::num::NonZeroU16 = std::num::NonZeroU16::MIN;

fn world() -> World {
    World::limited(10, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropNewest)
}

fn sink() -> SpoolId {
    SpoolId::Sink("out".into())
}

fn records(count: usize) -> Vec<Export> {
    let record = Arc::new(EncodedRecord(vec![1]));
    vec![Export { record, unix_ms: 1, spools: vec![sink()], dropped: Vec::new() }; count]
}

fn position(index: u64) -> FeedPosition {
    FeedPosition { index: rollcall_types::LogIndex(index), ordinal: 0 }
}

fn change(world: &mut World, change: PinnedChange) -> bool {
    world.housekeep(InboxMaintenance::Spool(SpoolChange::Pinned(change).into())) == Outcome::Done
}

fn record_count(world: &World) -> u64 {
    world.state.spools().all()[&sink()].tail.sequence
}

fn events(indexes: &[u64]) -> PinnedChange {
    let entries = indexes.iter().map(|index| (position(*index), records(2))).collect();
    PinnedChange::Events { partition: PARTITION, entries }
}

fn page_at(index: u64) -> PinnedChange {
    PinnedChange::Page { partition: PARTITION, cursor: position(index), spool: sink(), exports: records(1) }
}

fn page_progress(revision: u64) -> PinnedChange {
    let action = ResyncAction::Exported(vec![client("car")]);
    PinnedChange::Progress { revision, update: ResyncUpdate { partition: PARTITION, sink: "out".into(), action } }
}

fn retry() -> PinnedChange {
    let append = SpoolChange::Feed { partition: PARTITION, after: None, through: None, exports: records(1) };
    PinnedChange::Retry { spool: sink(), change: Box::new(append) }
}

fn receipt(epoch: u64, action: ReceiptAction) -> Operation {
    Operation::Receipt(Box::new(ReceiptChange { client_id: client("car"), epoch: Epoch(epoch), action }))
}

fn store(epoch: u64, fingerprint: u64) -> Operation {
    receipt(epoch, ReceiptAction::Store { packet_id: PACKET_ID, fingerprint, exports: records(1) })
}

fn release(epoch: u64) -> Operation {
    receipt(epoch, ReceiptAction::Release(vec![PACKET_ID]))
}

#[test]
fn overlapping_and_late_batches_store_each_event_once() {
    let mut world = world();
    for batch in [events(&[1, 2]), events(&[1, 2, 3]), events(&[2]), events(&[3])] {
        assert!(change(&mut world, batch));
    }
    assert_eq!(record_count(&world), 6);
}

#[test]
fn an_older_status_never_follows_a_newer_one() {
    let mut world = world();
    change(&mut world, events(&[5]));
    assert_eq!([4, 5, 7, 6].map(|index| change(&mut world, page_at(index))), [false, true, true, false]);
    change(&mut world, events(&[6]));
    assert_eq!((record_count(&world), world.state.spools().received_pages(&sink())), (4, 2));
}

#[test]
fn a_page_from_before_a_retry_makes_no_progress() {
    let mut world = world();
    change(&mut world, PinnedChange::InvalidatePages(PARTITION));
    assert_eq!([0, 1].map(|revision| change(&mut world, page_progress(revision))), [false, true]);
}

#[test]
fn only_the_records_of_a_retry_are_marked() {
    let mut world = world();
    for one in [page_at(1), retry(), page_at(1), retry()] {
        assert!(change(&mut world, one));
    }
    assert_eq!(world.state.spools().retried_offsets(1), [9..18, 27..36]);
}

#[test]
fn a_resent_qos_2_message_is_stored_once_and_its_packet_id_can_be_reused() {
    let mut world = world();
    for (operation, expected, case) in [
        (store(1, 7), 1, "new"),
        (store(2, 7), 1, "resent"),
        (release(1), 1, "a late release"),
        (store(3, 7), 1, "resent again"),
        (release(3), 1, "accepted"),
        (store(2, 7), 1, "a late copy"),
        (store(4, 7), 2, "an equal message"),
        (store(5, 8), 3, "another session"),
    ] {
        world.operate(operation);
        assert_eq!(record_count(&world), expected, "{case}");
    }
}

#[test]
fn pinned_appends_keep_their_bytes_and_need_format_8() {
    let mut world = world();
    for one in [events(&[1]), page_at(2), PinnedChange::InvalidatePages(PARTITION), page_progress(1), retry()] {
        assert!(change(&mut world, one));
    }
    world.operate_all(vec![release(1), store(1, 7)]);

    hold_in(8, "pinned-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    hold_in(8, "pinned-query", &[("resync", (Query::HasResync("out".into()), InboxQueryResponse::HasResync(true)))]);
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "pinned-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}

#[test]
fn a_move_holds_newer_records_until_it_is_released_and_keeps_its_bytes() {
    let mut world = world();
    let group = rollcall_types::InboxGroup(0);
    let apply = |world: &mut World, change| {
        world.housekeep(InboxMaintenance::Spool(SpoolChange::Placement("out".into(), change).into()));
        world.state.spools().placement("out").unwrap().clone()
    };

    let pin = PlacementChange::Move { group, pinned: Some(group), revision: 1 };
    let first = apply(&mut world, pin);
    assert_eq!((first.read_limit(Some(group)), first.read_limit(None)), (None, Some(SpoolPosition::default())));
    assert!(change(&mut world, events(&[1])));

    let moved = apply(&mut world, PlacementChange::Move { group, pinned: None, revision: 2 });
    assert_eq!((moved.read_limit(None).unwrap().sequence, moved.overtaken_end()), (2, 0));
    assert_eq!(apply(&mut world, pin), moved, "a late command changes nothing");

    let released = apply(&mut world, PlacementChange::Release(2));
    assert_eq!((released.read_limit(None), released.overtaken_end()), (None, 2));

    hold_in(8, "placement-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let query = (Query::Placement("out".into()), InboxQueryResponse::Placement(Some(released)));
    hold_in(8, "placement-query", &[("placement", query)]);
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "placement-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}
