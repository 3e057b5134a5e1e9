//! The delay of healthy keys while hundreds or thousands of others fail.

use super::{
    group::Group,
    target::{Mode, Target},
};
use rollcall_integration::SinkLog as _;
use rollcall_resources::integration::{
    RecordOutcome::{Delivered, Refused, Unavailable},
    SinkRecord,
};
use rollcall_test_simulation::chance::Chance;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const FIRST_FAILING_KEY: u64 = 100_000;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Unavailable,
    Refused,
    RetryAfter(u32),
    Hang,
}

fn is_failing(record: &SinkRecord) -> bool {
    record.key.parse::<u64>().unwrap() >= FIRST_FAILING_KEY
}

fn start(failure: Failure) -> Group {
    let target = Target::default();
    target.fail(Unavailable("503".into()), is_failing);
    target.script.lock().failure_time = Some(Duration::from_millis(5));

    match failure {
        Failure::Unavailable => {}
        Failure::Refused => {
            target.script.lock().failure_time = None;
            target.fail(Refused("500".into()), is_failing);
        }
        Failure::RetryAfter(seconds) => target.script.lock().retry_after = Some(seconds * SECOND),
        Failure::Hang => target.script.lock().straggles = Some(is_failing),
    }

    Group::start(target, 0)
}

fn burst(group: &Group, keys: u64, rounds: u64, bytes: usize) {
    (0..keys * rounds).for_each(|number| group.publish(FIRST_FAILING_KEY + number % keys, bytes));
}

/// Publishes a record for each healthy key, and returns how long they take, up to two minutes.
async fn delay(group: &Group, keys: u64) -> Duration {
    let first = group.log.spool().tail.sequence;
    (0..keys).for_each(|key| group.publish(key, 10));

    let arrived = || group.target.script.lock().stored.iter().filter(|(_, at)| *at >= first).count() as u64;
    let mut waited = Duration::ZERO;
    while arrived() < keys && waited < 120 * SECOND {
        sleep(SECOND / 4).await;
        waited += SECOND / 4;
    }

    waited
}

async fn assert_current(group: &Group, keys: u64, seconds: u32) {
    let delay = delay(group, keys).await;
    assert!(delay <= seconds * SECOND, "{delay:?} exceeds {seconds} s");
}

async fn recover(group: &Group) {
    group.target.recover();
    group.target.script.lock().straggles = None;
    group.drain(90).await.unwrap();
    group.check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_new_key_passes_a_full_read_ahead_of_300_failing_keys() {
    let group = start(Failure::Unavailable);
    burst(&group, 300, 10, 4_000);
    assert_current(&group, 1, 5).await;
    recover(&group).await;
}

#[tokio::test(start_paused = true)]
async fn half_of_a_fleet_stays_current_also_after_a_failover() {
    let mut group = start(Failure::Unavailable);
    assert_current(&group, 350, 1).await;

    burst(&group, 350, 8, 4_000);
    for round in 0..4 {
        if round == 2 {
            group.change_leader();
        }
        burst(&group, 350, 1, 10);
        assert_current(&group, 350, 3).await;
    }

    recover(&group).await;
}

#[tokio::test(start_paused = true)]
async fn retry_after_for_400_keys_pauses_no_other() {
    for seconds in [20, 3_600] {
        let group = start(Failure::RetryAfter(seconds));
        burst(&group, 400, 3, 100);
        for _ in 0..15 {
            sleep(2 * SECOND).await;
            assert_current(&group, 4, 1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_keys_pass_600_hanging_keys() {
    let group = start(Failure::Hang);
    assert_current(&group, 4, 1).await;

    for _ in 0..8 {
        burst(&group, 600, 1, 100);
        assert_current(&group, 4, 1).await;
        sleep(3 * SECOND).await;
    }

    recover(&group).await;
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_of_one_key_is_retried_on_time_and_pauses_no_other() {
    let group = start(Failure::RetryAfter(10));
    group.target.script.lock().is_rate_limit = true;
    burst(&group, 1, 3, 100);

    for second in 1..=22 {
        group.publish_for(1, 1).await;
        assert_eq!(group.target.count(), second);
    }

    group.target.recover();
    group.drain(11).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failing_keys_whose_first_records_exceed_the_memory_are_passed_and_retried() {
    let group = start(Failure::Unavailable);
    burst(&group, 120, 1, 200_000);
    burst(&group, 120, 1, 10);
    assert_current(&group, 1, 6).await;

    group.target.fail(Unavailable("503".into()), |record| is_failing(record) && !record.key.ends_with('7'));
    group.publish_for(40, 1).await;
    assert_eq!(group.target.count(), 41 + 24);

    recover(&group).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_connection_copies_nothing() {
    let group = start(Failure::Unavailable);
    group.target.set_mode(Mode::Down);
    burst(&group, 300, 1, 20_000);
    group.publish_for(60, 1).await;
    assert_eq!(group.log.retry_spool().tail.sequence, 0);
}

#[tokio::test(start_paused = true)]
async fn no_seed_delays_healthy_keys_beyond_one_attempt_per_failing_key() {
    for (seed, keys) in (0..).zip([1_u32, 5, 33, 100, 257, 400, 600, 1_000, 1_500, 5_000]) {
        let mut chance = Chance::new(seed, &[]);
        let failure = chance.one_of(&[Failure::Unavailable, Failure::Refused, Failure::RetryAfter(20), Failure::Hang]);
        let failing = (keys * chance.one_of(&[10, 50, 99])).div_ceil(100);
        let healthy = u64::from(keys - failing).max(1);
        let rounds = 1 + chance.below(2);

        let bytes = chance.one_of(&[10, 4_000, 100_000]).min(5_000_000 / failing as usize);
        let group = start(failure);
        assert_current(&group, healthy / 2, 1).await;

        burst(&group, failing.into(), rounds, bytes);
        let keys_per_second = if matches!(failure, Failure::Hang) { 30 } else { 100 };
        for bound in [3 + failing / keys_per_second, 2] {
            let delay = delay(&group, healthy).await;
            assert!(delay <= bound * SECOND, "seed {seed}, {failing} keys, {failure:?}, {bytes} bytes: {delay:?}");
        }

        recover(&group).await;
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_keys_do_not_wait_until_a_large_burst_is_tried_and_deferred() {
    for (failure, rounds, bytes) in
        [(Failure::Unavailable, 8, 4_000), (Failure::Hang, 8, 4_000), (Failure::Hang, 1, 30_000)]
    {
        let group = start(failure);
        assert_current(&group, 350, 1).await;
        burst(&group, 350, rounds, bytes);
        assert_current(&group, 350, 1).await;
        recover(&group).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_hanging_records_use_all_connections_unless_the_link_may_be_slow() {
    for (healthy, expected) in [(1, 100..160), (0, 15..21)] {
        let group = start(Failure::Hang);
        burst(&group, 200, 1, 20_000);

        for _ in 0..10 {
            (0..healthy).for_each(|key| group.publish(key, 10));
            sleep(SECOND / 2).await;
        }

        let tried = group.target.script.lock().stragglers;
        assert!(expected.contains(&tried), "{tried}");

        recover(&group).await;
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_keys_pass_400_keys_at_their_own_rate_limits() {
    let group = start(Failure::RetryAfter(10));
    group.target.script.lock().is_rate_limit = true;
    burst(&group, 400, 3, 100);

    for _ in 0..15 {
        sleep(SECOND).await;
        assert_current(&group, 4, 2).await;
    }

    recover(&group).await;
}

#[tokio::test(start_paused = true)]
async fn a_shared_rate_limit_gets_only_a_few_probes() {
    let group = start(Failure::RetryAfter(60));
    group.target.script.lock().is_rate_limit = true;

    let mut requests = 0;
    group.target.respond_with(move |_| {
        requests += 1;
        assert!(requests <= 8 + 17, "more than one batch and its probes");
        Unavailable("429".into())
    });

    burst(&group, 1_000, 1, 100);
    sleep(59 * SECOND).await;
    recover(&group).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_request_in_batch_mode_delays_only_its_keys_and_is_sent_once() {
    let group = Group::start(Target::default(), 0);
    group.target.script.lock().is_batch_mode = true;
    group.target.script.lock().straggles = Some(|record| record.sequence == 0);
    burst(&group, 3, 5, 100);

    // These make the sink defer the records in flight, and drop later ones from memory.
    burst(&group, 3, 40, 50_000);
    assert_current(&group, 4, 1).await;
    assert_eq!(group.target.count(), 4);

    group.drain(20).await.unwrap();
    assert_eq!(group.check(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_shared_token_bucket_is_used_and_rejects_few_requests() {
    let group = start(Failure::RetryAfter(1));
    group.target.script.lock().is_rate_limit = true;

    let mut tokens = 20.0_f64;
    let mut filled_at = Instant::now();
    let mut rejected = 0;
    group.target.respond_with(move |_| {
        tokens = (tokens + 10.0 * filled_at.elapsed().as_secs_f64()).min(20.0);
        filled_at = Instant::now();

        if tokens >= 1.0 {
            tokens -= 1.0;
            return Delivered;
        }

        rejected += 1;
        assert!(rejected <= 400, "too many rejected requests");

        Unavailable("429".into())
    });

    burst(&group, 1_000, 1, 100);
    group.drain(130).await.unwrap();
    assert_eq!(group.check(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn background_requests_drain_over_a_link_that_has_become_slow() {
    let group = Group::start(Target::default(), 0);
    (0..50).for_each(|key| group.publish(key, 20_000));
    group.drain(5).await.unwrap();
    group.target.script.lock().bytes_per_second = Some(100_000);
    group.target.script.lock().straggles = Some(is_failing);

    burst(&group, 200, 1, 20_000);
    group.drain(120).await.unwrap();
    group.check().unwrap();
}
