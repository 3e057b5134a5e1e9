//! The counters of a sink while some of its keys fail.

use super::{group::Group, target::Target};
use rollcall_integration::SinkLog as _;
use rollcall_resources::integration::RecordOutcome::{Delivered, Expired, Rejected, Unavailable};
use std::time::Duration;
use tokio::time::sleep;

const LAG_MAX: Duration = Duration::from_secs(2);

fn delivered_and_pending(group: &Group) -> (u64, u64) {
    let spools = group.log.sink_spools();
    (spools.delivered(), spools.pending())
}

#[tokio::test(start_paused = true)]
async fn deliveries_behind_a_failing_key_count_promptly_and_once_across_a_failover() {
    let mut group = Group::start(Target::default(), 0);
    group.target.fail(Unavailable("503".into()), |record| record.key == "0");

    for round in 1..=25 {
        if round == 5 {
            assert_eq!((group.target.count(), group.log.retry_spool().tail.sequence), (8, 0));
            group.change_leader();
        }

        (0..3).for_each(|key| group.publish(key, 10));
        sleep(LAG_MAX).await;
        assert_eq!(delivered_and_pending(&group), (2 * round, round));
    }

    group.target.recover();
    group.drain(20).await.unwrap();
    assert_eq!(delivered_and_pending(&group), (75, 0));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_catches_up_behind_a_failing_one_is_counted_meanwhile() {
    let group = Group::start(Target::default(), 0);
    group.target.fail(Unavailable("503".into()), |record| record.key != "2");
    (0..200).for_each(|number| group.publish(number % 2, 2_000));
    group.publish(2, 10);
    sleep(Duration::from_secs(40)).await;
    assert_eq!(group.log.retry_spool().pending_records(), 200);

    group.target.script.lock().bytes_per_second = Some(40_000);
    group.target.fail(Unavailable("503".into()), |record| record.key == "0");

    for _ in 0..40 {
        let arrived = group.target.count() as u64;
        sleep(LAG_MAX).await;
        let (delivered, _) = delivered_and_pending(&group);
        assert!((arrived..=group.target.count() as u64).contains(&delivered), "{delivered} of {arrived}");
    }
    assert_eq!(delivered_and_pending(&group), (101, 100));
}

#[tokio::test(start_paused = true)]
async fn rejected_and_expired_records_behind_a_failing_key_count_promptly() {
    let group = Group::start(Target::default(), 0);
    group.target.respond_with(|record| match record.sequence {
        0 => Unavailable("503".into()),
        1 => Rejected("400".into()),
        2 => Expired,
        _ => Delivered,
    });

    (0..4).for_each(|key| group.publish(key, 10));
    sleep(Duration::from_secs(3)).await;
    assert_eq!((delivered_and_pending(&group), group.dead(), group.log.expired()), ((1, 1), vec![1], 1));
}
