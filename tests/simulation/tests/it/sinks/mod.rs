//! The sink loop on the inbox state machine, with a paused clock and a scripted target.

#![allow(clippy::unwrap_used, reason = "in a harness, a failure is the failure of the test")]

mod congestion;
mod counters;
mod failing_keys;
mod group;
mod many_keys;
mod memory_log;
mod retained;
mod seeds;
mod target;

use group::{Group, SINK};
use rollcall_inbox::{Advance, Health, SpoolChange, SpoolId};
use rollcall_integration::SinkLog as _;
use rollcall_resources::integration::{
    DeadLetter,
    RecordOutcome::{Delivered, Expired, Refused, Rejected, Unavailable},
};
use std::{sync::Arc, time::Duration};
use target::{Mode, Target};
use tokio::time::sleep;

const HOUR: Duration = Duration::from_secs(3_600);

fn start() -> Group {
    Group::start(Target::default(), 0)
}

#[tokio::test(start_paused = true)]
async fn six_groups_drain_over_one_slow_link_at_nearly_its_rate() {
    // Each backlog needs about 25 s or 400 s.
    for (bytes_per_second, records, seconds) in [(500_000, 600, 35), (8_000, 160, 500)] {
        let target = Target::default();
        target.script.lock().bytes_per_second = Some(bytes_per_second);

        let groups: Vec<_> = (0..6).map(|seed| Group::start(target.clone(), seed)).collect();
        for group in &groups {
            (0..records).for_each(|number| group.publish(number % 5, 3_000));
        }

        sleep(Duration::from_secs(seconds)).await;
        assert!(groups.iter().all(|group| group.log.spool().pending_records() == 0), "{bytes_per_second} bytes/s");
        assert_eq!(target.count() as u64, 6 * records);
    }
}

#[tokio::test(start_paused = true)]
async fn batches_shrink_when_the_link_slows_down_and_a_large_record_still_passes() {
    let group = start();
    (0..1_000).for_each(|key| group.publish(key, 3_000));
    group.drain(1).await.unwrap();
    group.target.script.lock().bytes_per_second = Some(10_000);
    (0..500).for_each(|key| group.publish(key, if key == 450 { 1 << 20 } else { 3_000 }));
    group.drain(300).await.unwrap();
    assert_eq!(group.check(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_makes_no_dead_letter_and_few_attempts() {
    for mode in [Mode::Down, Mode::Silent, Mode::RefusesAll] {
        let group = start();
        group.publish_for(5, 10).await;
        group.target.set_mode(mode);
        group.publish_for(100, 10).await;

        sleep(HOUR).await;
        assert!(matches!(group.log.spool().health, Health::Failing(_)));
        assert!(group.target.script.lock().batches < 800);
        assert_eq!(group.log.retry_spool().tail.sequence, 0);

        // The target does not recover for all keys at once.
        group.target.set_mode(Mode::Up);
        group.target.fail(Refused("500".into()), |record| record.key == "0");
        group.publish_for(30, 10).await;
        group.target.recover();
        group.publish_for(12, 10).await;
        assert_eq!((group.check(), group.dead(), group.log.spool().health), (Ok(0), vec![], Health::Connected));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_partition_neither_delays_nor_repeats_other_keys() {
    let group = start();
    group.target.fail(Unavailable("no leader".into()), |record| record.key == "1");
    group.publish_for(300, 3).await;
    sleep(Duration::from_secs(2)).await;

    let spool = group.log.spool();
    assert_eq!(
        (group.target.count(), group.log.pending(), spool.health),
        (600, 300, Health::Failing("no leader".into()))
    );

    group.target.recover();
    group.drain(11).await.unwrap();
    assert_eq!((group.check(), group.dead()), (Ok(0), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_keeps_failing_delays_only_its_key_and_becomes_a_dead_letter() {
    let group = start();
    group.target.fail(Refused("500".into()), |record| record.sequence == 0);
    group.publish_for(55, 3).await;
    assert_eq!((group.target.count(), group.dead()), (110, vec![]));
    group.publish_for(20, 3).await;
    assert_eq!((group.check(), group.dead(), group.log.spool().health), (Ok(0), vec![0], Health::Connected));
    assert!(group.log.dead_letters()[0].reason.ends_with(": 500"));
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_records_all_fail_does_not_fill_the_read_ahead_permanently() {
    let group = Group::without_retry_spool();
    group.target.fail(Refused("500".into()), |record| record.key == "0");
    (0..1_000).for_each(|number| group.publish(number % 2, 20_000));
    group.drain(200).await.unwrap();
    assert_eq!((group.check(), group.dead().len()), (Ok(0), 500));
}

#[tokio::test(start_paused = true)]
async fn the_read_ahead_is_bounded_and_dead_letters_are_committed_in_small_proposals() {
    let group = Group::without_retry_spool();
    let respond = |key: &str| if key == "0" { Rejected("400".into()) } else { Delivered };
    group
        .target
        .respond_with(move |one| if one.sequence == 0 { Unavailable("no leader".into()) } else { respond(&one.key) });
    group.publish(2, 10);

    for _ in 0..250 {
        group.publish(0, 100_000);
        group.publish(1, 10);
    }

    sleep(HOUR).await;
    assert!((80..180).contains(&group.target.count()), "{}", group.target.count());

    group.target.respond_with(move |one| respond(&one.key));
    group.drain(20).await.unwrap();
    assert_eq!((group.check(), group.dead().len()), (Ok(0), 250));
}

#[tokio::test(start_paused = true)]
async fn skipping_the_blocking_record_releases_its_key_and_repeats_nothing() {
    let mut group = start();
    group.target.fail(Refused("500".into()), |record| record.sequence == 4);
    group.publish_for(20, 3).await;

    let spool = group.log.spool();
    let record = group.log.read(&spool, spool.head.offset, 1).await.unwrap().remove(0);
    let number = spool.number;

    let from = spool.head;
    let to = spool.head.after(&record);
    let moved = vec![Arc::new(DeadLetter { failed_at_ms: 0, reason: "skipped".into(), record }.encode())];
    group
        .log
        .change(SpoolChange::Advance(Advance { spool: SpoolId::Sink(SINK.into()), number, from, to, moved }))
        .await;

    group.drain(1).await.unwrap();
    assert_eq!((group.check(), group.dead(), group.log.spool().health), (Ok(0), vec![4], Health::Connected));
}

#[tokio::test(start_paused = true)]
async fn expired_records_are_counted_and_take_no_space() {
    let group = start();
    group.target.fail(Expired, |record| record.key == "0");
    (0..100).for_each(|number| group.publish(number % 2, 3_000));
    group.drain(5).await.unwrap();
    assert_eq!((group.log.expired(), group.target.count(), group.dead().len()), (50, 50, 0));
}

#[tokio::test(start_paused = true)]
async fn working_keys_pass_any_number_of_keys_that_fail_their_batches() {
    for (failing, failure_ms, delay_seconds) in [(10, 5, 1), (1_000, 5, 1), (10, 7_000, 25), (1_000, 7_000, 25)] {
        let group = start();
        group.target.script.lock().failure_time = Some(Duration::from_millis(failure_ms));
        group.target.fail(Unavailable("503".into()), move |record| record.sequence < failing);
        (0..failing).for_each(|key| group.publish(100 + key, 10));

        for second in 1..=90_usize {
            group.publish_for(1, 3).await;
            assert!(group.target.count() >= 3 * second.saturating_sub(delay_seconds), "{failing} keys, {second} s");
        }

        group.target.recover();
        group.drain(60).await.unwrap();
        assert_eq!((group.check(), group.dead()), (Ok(0), vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_unavailable_for_all_keys_is_probed_at_a_bounded_rate() {
    let group = start();
    group.target.script.lock().failure_time = Some(Duration::from_millis(5));
    group.target.fail(Unavailable("503".into()), |_| true);
    (0..3_000).for_each(|key| group.publish(key, 10));

    // A batch has 8 requests. Each key is tried once, and retries back off.
    sleep(Duration::from_secs(10)).await;
    assert!(group.target.script.lock().batches < 1_000 / 8 + 12);

    sleep(Duration::from_secs(290)).await;
    assert!(group.target.script.lock().batches < 3_000 / 8 + 60);

    group.target.recover();
    group.drain(15).await.unwrap();
    assert_eq!((group.check(), group.dead()), (Ok(0), vec![]));
}
