//! Drives the machine by hand. The simulation tests it together with the loop.

use super::*;
use crate::{clock::Clock, sink::sender::SendKind};
use rollcall_inbox::Spool;
use rollcall_resources::{
    ResourceKind as _, SinkKind,
    integration::{
        BatchOutcome,
        RecordOutcome::{self, Delivered, Refused},
        encode_record,
    },
};
use rollcall_types::{ClientId, InboxGroup, Message, MessageId, MessageProperties, QoS, Record};

struct Driver {
    machine: Machine,
    renderer: Renderer,
    spool: Vec<EncodedRecord>,
    retain_flags: Vec<bool>,
    now: Instant,
}

impl Driver {
    /// Takes the topic, key and size of retained records.
    fn new(records: &[(&str, &str, usize)]) -> Self {
        let settings = serde_json::json!({
            "type": "mqtt", "url": "mqtt://127.0.0.1", "single_connection": true,
            "prefixes": [{"filter": "site/#", "remove": "site/", "add": ""}],
        });

        let sinks = vec![("out".to_owned(), serde_json::from_value(settings).unwrap())];
        let (name, settings) = SinkKind::compile(sinks).pop_first().unwrap();
        let encode = |&(topic, key, bytes): &(&str, &str, usize)| {
            let qos = QoS::AtLeastOnce;
            let properties = MessageProperties::default();
            let message =
                Arc::new(Message { topic: topic.into(), payload: vec![1; bytes], qos, retain: true, properties });
            let id = MessageId::new(1, 1, 1);
            let client_id = ClientId::new(key).unwrap();
            encode_record(&Record { id, client_id, username: "".into(), address: "".into(), message })
        };

        let clock = Clock::simulated(0);
        let now = Instant::now();
        Driver {
            renderer: Renderer::new(("", InboxGroup(0)), &name, settings.clone(), &Spool::default(), clock.ages()),
            machine: Machine::new(settings, SpoolPosition::default(), Pacing::new(|| clock.backoff(), now), now),
            spool: records.iter().map(encode).collect(),
            retain_flags: Vec::new(),
            now,
        }
    }

    fn rebuild(&mut self, skipped: usize) {
        let head = Page::new(SpoolPosition::default(), self.spool[..skipped].to_vec()).end;
        let pacing = Pacing::new(|| Clock::simulated(0).backoff(), self.now);
        let next = Machine::new(self.machine.settings.clone(), head, pacing, self.now);
        let previous = mem::replace(&mut self.machine, next);
        self.machine.take_over(previous);
    }

    fn next_batch(&mut self) -> (Vec<SinkRecord>, bool) {
        loop {
            match self.machine.next_action(self.spool.len() as u64, self.now) {
                Action::Read { from, .. } => {
                    let stored = self.spool[from.sequence as usize].clone();
                    let page = Page { from: from.sequence, end: from.after(&stored), records: vec![(from, stored)] };
                    self.machine.handle(Event::Read { page, renderer: &self.renderer, unix_ms: 0 }, self.now);
                }
                Action::Send { batch, is_retry } => return (batch, is_retry),
                Action::Wait(until) => self.now = until,
                Action::Check => panic!("nothing to send"),
            }
        }
    }

    /// Answers the next batch, and returns its sequence numbers.
    fn send(&mut self, records: &[RecordOutcome]) -> Vec<u64> {
        let (batch, is_retry) = self.next_batch();
        self.retain_flags.extend(batch.iter().take(records.len()).map(|one| one.record.message.retain));
        let sequences = batch.iter().map(|one| one.sequence).collect();
        let kind = if is_retry { SendKind::Retry } else { SendKind::Batch };
        let sent = Sent::new(kind, batch, BatchOutcome { records: records.to_vec(), error: None }, self.now);
        self.machine.handle(Event::Sent { sent, delivered_elsewhere: 0, unix_ms: 0 }, self.now);
        sequences
    }
}

#[test]
fn a_refused_record_delays_no_other_key_and_replaces_no_newer_retained_one() {
    for (other_topic, stays_retained) in [("a", false), ("b", true), ("site/a", false)] {
        let mut driver = Driver::new(&[("a", "first", 1), (other_topic, "second", 1)]);
        driver.send(&[Refused("closed".into())]);
        assert_eq!(driver.send(&[Delivered]), [1]);
        assert_eq!(driver.send(&[Delivered]), [0]);
        assert_eq!(driver.retain_flags, [true, true, stays_retained]);
    }
}

#[test]
fn only_inherited_records_need_the_retained_store() {
    let mut driver = Driver::new(&[("a", "first", 1), ("a", "second", 1)]);
    let (batch, _) = driver.next_batch();
    assert_eq!(driver.machine.retained_before(&batch, 1).0, [0]);
}

#[test]
fn healthy_keys_keep_the_order_of_the_spool_and_skip_what_was_delivered_before_an_edit() {
    let mut driver = Driver::new(&["a", "a", "b", "c", "a", "b"].map(|key| ("t", key, 1)));
    driver.machine.progress.delivered_earlier.insert(3);
    assert_eq!(driver.send(&[Delivered]), [0, 1, 2, 4, 5]);
    assert_eq!(Vec::from_iter(driver.machine.progress.delivered_ahead()), [0, 3]);
    assert_eq!(driver.machine.removal().to.sequence, 1);
}

#[test]
fn a_failed_key_leaves_its_backlog_on_disk_and_catches_up_in_order() {
    let mut records = vec![("t", "failing", 1 << 20); 40];
    records.push(("t", "other", 1));

    let mut driver = Driver::new(&records);
    driver.send(&[Refused("500".into())]);
    assert_eq!(driver.send(&[Delivered]), [40]);
    assert!(driver.machine.keys.cached.memory <= 16 << 20);
    assert_eq!(driver.machine.removal().to.sequence, 0);

    for sequence in 0..40 {
        assert_eq!(driver.send(&[Delivered]), [sequence]);
    }
    assert_eq!((driver.machine.removal().to.sequence, driver.machine.keys.cached.memory), (41, 0));
}

#[test]
fn a_closing_loop_stores_what_has_passed_a_failed_record_and_skips_nothing_after_a_dead_letter() {
    let mut driver = Driver::new(&["a", "b", "b", "b"].map(|key| ("t", key, 1)));
    driver.send(&[Refused("500".into()), Delivered, RecordOutcome::Rejected("too large".into()), Delivered]);
    let Driver { mut machine, renderer, spool, now, .. } = driver;
    assert_eq!(Vec::from_iter(machine.progress.delivered_ahead()), [1]);

    let mut removal = machine.removal();
    let start = SpoolPosition::default();
    let now = now + TICK;
    assert!(machine.wants_to_defer(&removal, now));
    machine.defer(&mut removal, Page::new(start, Vec::new()), &renderer, now);
    assert!(!machine.wants_to_defer(&removal, now), "a failed read is not repeated at once");
    machine.is_closing = true;
    assert!(machine.wants_to_defer(&removal, now));
    machine.defer(&mut removal, Page::new(start, spool), &renderer, now);
    assert_eq!((removal.to.sequence, removal.deferred.len(), removal.dead.len()), (4, 1, 1));
}

/// Such a record fills a batch, so the next one stays unread.
const BATCH_BYTES: usize = 1 << 20;

#[test]
fn every_rebuild_skips_the_read_and_the_unread_records_from_before_an_edit() {
    let mut driver = Driver::new(&[("t", "b", 1), ("t", "a", BATCH_BYTES), ("t", "b", 1), ("t", "b", 1)]);
    driver.machine.progress.delivered_earlier.extend([0, 2]);

    for _ in 0..2 {
        assert_eq!(driver.send(&[Delivered]), [1], "the deliveries of a stale machine are repeated");
        driver.machine.is_stale = true;
        driver.rebuild(0);
    }
    assert_eq!([driver.send(&[Delivered]), driver.send(&[Delivered])], [[1], [3]]);

    let removal = driver.machine.removal();
    driver.machine.handle(Event::Removed(&removal), driver.now);
    assert!(driver.machine.delivered_ahead().is_empty());
}

#[test]
fn a_second_edit_never_repeats_only_the_older_records_of_a_key() {
    for discarded in [RecordOutcome::Rejected("too large".into()), RecordOutcome::Expired] {
        let mut driver = Driver::new(&[("t", "a", 1), ("t", "b", 1), ("t", "a", BATCH_BYTES), ("t", "b", 1)]);
        driver.machine.progress.delivered_earlier.extend([1, 3]);
        assert_eq!(driver.send(&[discarded, Delivered]), [0, 2]);
        assert_eq!(Vec::from_iter(driver.machine.delivered_ahead()), [1, 3]);
    }
}

#[test]
fn after_a_skip_an_overtaken_record_still_loses_its_retain_flag() {
    let mut driver = Driver::new(&[("x", "a", 1), ("x", "a", BATCH_BYTES), ("y", "b", BATCH_BYTES), ("y", "c", 1)]);
    driver.send(&[Refused("closed".into())]);
    driver.send(&[Refused("closed".into())]);
    assert_eq!(driver.send(&[Delivered]), [3]);
    driver.rebuild(1);
    assert_eq!([driver.send(&[Delivered]), driver.send(&[Delivered])], [[1], [2]]);
    assert_eq!(driver.retain_flags[3..], [true, false]);
}
