//! Tests of which readers get an entry, and of the index that records it.

#![allow(clippy::unwrap_used)]

use super::{
    audience::readers_of,
    index::{POSITIONS_MAX, ReaderIndex, Selection},
};
use rollcall_contracts::{EventKind, FeedRoutes, LeaseGate, LeaseState};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::{
    BootTime, ClientId, ClusterTime, Destination, DisconnectReason, Epoch, FeedPosition, InboxGroup, Incarnation,
    LogIndex, Message, MessageProperties, NodeId, Owner, QoS, Will,
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

const NODE: Destination = Destination::Peer(NodeId(1));
const OTHER: Destination = Destination::Peer(NodeId(2));
const GROUP: Destination = Destination::Inboxes(InboxGroup(0));

/// A replica's node. `GROUP` subscribes to all wills.
#[derive(Default)]
struct Host {
    lacks_routes: bool,
    expires_while_matching: bool,
    is_expired: AtomicBool,
}

impl FeedRoutes for Host {
    fn are_complete(&self, _: Incarnation) -> bool {
        !self.lacks_routes
    }

    fn will_readers(&self, _: &ClientId, _: &Message) -> Vec<Destination> {
        self.is_expired.fetch_or(self.expires_while_matching, Ordering::Relaxed);
        vec![GROUP]
    }

    fn event_readers(&self, _: EventKind) -> Vec<Destination> {
        Vec::new()
    }
}

impl LeaseGate for Host {
    fn state(&self, _: Incarnation) -> LeaseState {
        if self.is_expired.load(Ordering::Relaxed) { LeaseState::Paused } else { LeaseState::Valid }
    }

    fn latest_incarnation(&self) -> Incarnation {
        Incarnation(1)
    }

    fn until_resumed(&self, _: Incarnation) -> futures_util::future::BoxFuture<'_, bool> {
        unreachable!("a filter never waits for the lease")
    }

    fn last_paused_at(&self) -> Option<BootTime> {
        None
    }

    fn valid_until(&self) -> Option<BootTime> {
        None
    }

    fn lease_ms(&self) -> u64 {
        0
    }

    fn now(&self) -> BootTime {
        BootTime::default()
    }
}

fn at(index: u64) -> FeedPosition {
    FeedPosition { index: LogIndex(index), ordinal: 0 }
}

fn end(index: u64) -> FeedPosition {
    FeedPosition::end_of_entry(LogIndex(index))
}

fn entry(ordinal: u32, owner: u64, transition: Transition) -> Arc<FeedEntry> {
    Arc::new(FeedEntry {
        position: FeedPosition { ordinal, ..at(1) },
        at: ClusterTime(1),
        client_id: ClientId::new("c").unwrap(),
        epoch: Epoch(1),
        owner: Owner { node: NodeId(owner), incarnation: Incarnation(1) },
        transition,
        facts: None,
    })
}

fn will() -> Transition {
    let properties = MessageProperties::default();
    let message = Message { topic: "t".into(), payload: Vec::new(), qos: QoS::AtLeastOnce, retain: false, properties };
    Transition::WillDue(Box::new(Will { message, delay_s: 0 }))
}

#[test]
fn a_takeover_concerns_its_two_owners_and_another_will_its_subscribers() {
    let entries = [
        entry(0, 1, Transition::Connected),
        entry(1, 1, Transition::Disconnected(DisconnectReason::Takeovered)),
        entry(2, 1, will()),
        entry(3, 2, Transition::Connected),
        entry(4, 2, Transition::Disconnected(DisconnectReason::Normal)),
        entry(5, 2, will()),
    ];

    let host = Host::default();
    let readers = readers_of(&entries, entries.len(), &host, &host).unwrap();
    assert_eq!(readers, [vec![], vec![NODE], vec![OTHER], vec![OTHER], vec![], vec![GROUP]]);
}

#[test]
fn a_claim_that_follows_a_will_only_in_a_filtered_read_did_not_trigger_it() {
    assert!(!entry(2, 1, Transition::Connected).triggered_will(&entry(0, 1, will())));
}

#[test]
fn a_replica_filters_only_with_all_routes_and_a_lease_that_outlasts_the_matching() {
    for host in [
        Host { lacks_routes: true, ..Host::default() },
        Host { is_expired: true.into(), ..Host::default() },
        Host { expires_while_matching: true, ..Host::default() },
    ] {
        assert_eq!(readers_of(&[entry(0, 1, will())], 1, &host, &host), None);
    }
}

#[test]
fn a_reader_gets_its_own_entries_and_those_for_all_in_order() {
    let mut index = ReaderIndex::starting_after(end(1));
    index.push(at(2), Epoch(2), Some(&[NODE, NODE]));
    index.push(at(3), Epoch(3), None);
    index.push(at(4), Epoch(4), Some(&[OTHER]));
    index.advance(end(5));

    let selection =
        |positions, last, epoch: Option<u64>| Some(Selection { positions, last, passed_epoch: epoch.map(Epoch) });
    assert_eq!(index.select(NODE, end(1), 9), selection(vec![at(2), at(3)], end(5), Some(4)));
    assert_eq!(index.select(NODE, end(1), 1), selection(vec![at(2)], at(2), Some(0)));
    assert_eq!(index.select(GROUP, end(1), 9), selection(vec![at(3)], end(5), Some(4)));
    assert_eq!(index.select(NODE, end(7), 9), selection(vec![], end(7), None));
    assert_eq!(index.select(NODE, end(0), 9), None);
}

#[test]
fn only_the_reader_that_is_too_far_behind_loses_its_filter() {
    let mut index = ReaderIndex::starting_after(end(0));
    let count = POSITIONS_MAX as u64 + 1;
    (1..=count).for_each(|number| index.push(at(number), Epoch(number), Some(&[NODE])));
    index.advance(end(count));
    assert_eq!(index.select(NODE, end(0), 1), None);
    assert_eq!(index.select(NODE, at(1), 1).unwrap().positions, [at(2)]);
    assert_eq!(index.select(OTHER, end(0), 1).unwrap().last, end(count));
}

#[test]
fn a_poll_wakes_for_its_own_entry_its_awaited_position_or_its_successor() {
    let mut index = ReaderIndex::starting_after(end(0));
    let polls = [(NODE, None), (GROUP, Some(end(1))), (OTHER, Some(end(2)))];
    let polls = polls.map(|(reader, awaited)| index.begin_poll(reader, awaited));
    index.push(at(1), Epoch(1), Some(&[NODE]));
    index.advance(end(1));
    assert_eq!(polls.each_ref().map(|poll| poll.has_changed().unwrap()), [true, true, false]);

    drop(index.begin_poll(OTHER, None));
    assert!(polls[2].has_changed().is_err());
}
