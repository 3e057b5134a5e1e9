//! Keys that fail for long, next to keys that work.

use super::{
    group::{Group, SINK},
    target::Target,
};
use rollcall_inbox::{Advance, Deferred, Health, SpoolChange, SpoolId};
use rollcall_integration::SinkLog as _;
use rollcall_resources::integration::{
    DeadLetter,
    RecordOutcome::{Refused, Unavailable},
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

fn fail(group: &Group, keys: &'static [&'static str]) {
    group.target.fail(Unavailable("503".into()), move |record| keys.contains(&record.key.as_str()));
}

/// The keys 1 and 2 have 100 deferred records each, which exceed the read-ahead.
async fn with_backlog(seed: u64) -> Group {
    let group = Group::start(Target::default(), seed);
    fail(&group, &["1", "2"]);

    for round in 1..=100 {
        group.publish(1, 50_000);
        group.publish(2, 50_000);
        group.publish(0, 10);
        sleep(SECOND).await;
        assert_eq!(group.target.count(), round);
    }

    sleep(3 * SECOND).await;
    assert_eq!((group.log.pending(), group.log.retry_spool().tail.sequence), (200, 200));

    group
}

#[tokio::test(start_paused = true)]
async fn a_key_catches_up_while_another_keeps_failing() {
    let group = with_backlog(0).await;
    fail(&group, &["1"]);
    group.publish_for(40, 3).await;
    sleep(3 * SECOND).await;
    assert_eq!((group.target.count(), group.log.pending()), (280, 140));
    assert_eq!(group.log.spool().health, Health::Failing("503".into()));

    group.target.recover();
    group.drain(20).await.unwrap();
    assert_eq!((group.check(), group.dead()), (Ok(0), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_finishes_a_compaction_and_keeps_the_order() {
    for (seed, moved) in [(0, 1), (1, 50)] {
        let mut group = with_backlog(seed).await;
        fail(&group, &["1"]);
        group.publish(2, 10);

        let compacting = async {
            while group.log.retry_spool().tail.sequence <= 200 + moved {
                group.log.changed().await;
            }
        };
        tokio::time::timeout(60 * SECOND, compacting).await.unwrap();

        let retries = group.log.retry_spool();
        let Health::Compacting(offset) = retries.health else { panic!("the compaction is not marked") };
        let oldest = group.log.read(&retries, offset, 1).await.unwrap().remove(0);
        assert_eq!(Deferred::decode(&oldest).unwrap().sequence, 0);

        group.change_leader();
        group.publish_for(30, 2).await;
        assert_eq!((group.target.count_of("0"), group.target.count_of("2")), (130, 101));

        group.target.recover();
        group.change_leader();
        group.drain(20).await.unwrap();
        group.check().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_sends_working_keys_while_it_scans_a_large_retry_spool() {
    let mut group = Group::start(Target::default(), 0);
    fail(&group, &["1", "2"]);

    // Key 2 starts to fail after the last checkpoint.
    for round in 1..=60 {
        group.publish(if round < 60 { 1 } else { 2 }, 600_000);
        group.publish_for(1, 1).await;
    }

    sleep(3 * SECOND).await;
    assert_eq!(group.log.retry_spool().pending_records(), 60);
    assert_eq!(group.log.spool_of(&SpoolId::RetryKeys(SINK.into())).pending_records(), 1);

    // The scan takes 6 s.
    group.retry_read_time = Some(SECOND / 5);
    group.target.recover();
    group.change_leader();
    [1, 2, 0].into_iter().for_each(|key| group.publish(key, 10));
    sleep(2 * SECOND).await;
    assert_eq!(["0", "1", "2"].map(|key| group.target.count_of(key)), [61, 0, 0]);
    assert_eq!(group.log.spool().health, Health::Failing("503".into()));

    group.drain(120).await.unwrap();
    assert_eq!((group.check(), group.dead()), (Ok(0), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_a_refused_key_delays_no_other_and_becomes_dead_letters() {
    let group = Group::start(Target::default(), 0);
    group.target.fail(Refused("500".into()), |record| record.key == "1");
    group.publish(0, 10);
    (0..200).for_each(|_| group.publish(1, 50_000));
    group.publish_for(5, 1).await;
    assert_eq!(group.target.count(), 6);

    group.publish_for(250, 1).await;
    assert_eq!((group.check(), group.dead().len(), group.log.pending()), (Ok(0), 200, 0));
}

#[tokio::test(start_paused = true)]
async fn skipping_a_deferred_record_releases_its_key() {
    let mut group = Group::start(Target::default(), 0);
    group.target.fail(Unavailable("503".into()), |record| record.sequence == 4);
    group.publish_for(40, 3).await;
    sleep(3 * SECOND).await;

    let spool = group.log.retry_spool();
    let stored = group.log.read(&spool, spool.head.offset, 1).await.unwrap().remove(0);
    let number = spool.number;
    let from = spool.head;
    let to = spool.head.after(&stored);

    let record = Deferred::decode(&stored).unwrap().record;
    let moved = vec![Arc::new(DeadLetter { failed_at_ms: 0, reason: "skipped".into(), record }.encode())];
    let advance = Advance { spool: SpoolId::Retries(SINK.into()), number, from, to, moved };
    group.log.change(SpoolChange::Defer { advance, expired: 0, deferred: Vec::new() }).await;
    group.drain(2).await.unwrap();
    assert_eq!((group.check(), group.dead()), (Ok(0), vec![4]));
}

#[tokio::test(start_paused = true)]
async fn retries_that_time_out_delay_no_other_key_even_after_a_failover() {
    let mut group = Group::start(Target::default(), 0);
    group.target.script.lock().failure_time = Some(7 * SECOND);
    fail(&group, &["1"]);
    group.publish_for(10, 2).await;

    for second in 11..=120 {
        if second == 60 {
            group.change_leader();
        }
        group.publish_for(1, 2).await;
        assert_eq!(group.target.count_of("0"), second);
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_pauses_only_the_keys_that_got_it() {
    for (failing, is_rate_limit) in [(1, false), (1, true), (100, false)] {
        let group = Group::start(Target::default(), 0);
        group.target.script.lock().failure_time = Some(Duration::from_millis(5));
        group.target.script.lock().retry_after = Some(60 * SECOND);
        group.target.script.lock().is_rate_limit = is_rate_limit;
        group.target.fail(Unavailable("503".into()), |_| true);

        (1..=failing).for_each(|key| group.publish(key, 10));
        sleep(2 * SECOND).await;
        group.target.recover();
        group.publish_for(50, 1).await;
        assert_eq!(group.target.count(), 50);

        group.drain(15).await.unwrap();
        assert_eq!(group.check(), Ok(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_working_key_stays_current_while_new_keys_keep_timing_out() {
    let group = Group::start(Target::default(), 0);
    group.target.script.lock().failure_time = Some(3 * SECOND);
    group.target.script.lock().straggles = Some(|record| record.key != "0");
    group.target.fail(Unavailable("timed out".into()), |record| record.key != "0");

    for round in 1..=60_usize {
        group.publish(round as u64, 10);
        group.publish_for(1, 1).await;
        assert_eq!(group.target.count(), round);
    }

    group.target.recover();
    group.drain(60).await.unwrap();
    assert_eq!((group.check(), group.dead()), (Ok(0), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_straggler_delays_only_its_key_and_is_no_failure() {
    let group = Group::start(Target::default(), 0);
    group.target.script.lock().straggles = Some(|record| record.sequence == 1);
    group.publish_for(5, 2).await;
    assert_eq!((group.target.count(), group.log.spool().health), (5, Health::Connected));
    group.drain(5).await.unwrap();
    assert_eq!(group.check(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_backlog_moves_only_when_another_key_waits_behind_it() {
    for last_delivered_key in [0, 1] {
        let group = Group::start(Target::default(), 0);
        group.publish(last_delivered_key, 10);
        group.drain(1).await.unwrap();
        fail(&group, &["1"]);
        (0..200).for_each(|_| group.publish(1, 50_000));
        sleep(60 * SECOND).await;
        assert_eq!(group.log.retry_spool().tail.sequence, 0);

        group.publish_for(3, 1).await;
        assert_eq!(group.target.count(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_working_key_passes_a_full_read_ahead_during_a_compaction() {
    let mut group = with_backlog(0).await;
    fail(&group, &["1"]);

    let compacting = async {
        while group.log.retry_spool().tail.sequence == 200 {
            group.log.changed().await;
        }
    };

    tokio::time::timeout(60 * SECOND, compacting).await.unwrap();
    (0..10).for_each(|_| group.publish(1, 600_000));
    group.publish(0, 10);
    sleep(SECOND / 2).await;
    assert!(group.log.retry_spool().head.sequence < 200, "the compaction has ended");
    assert_eq!(group.target.count_of("0"), 101);
}
