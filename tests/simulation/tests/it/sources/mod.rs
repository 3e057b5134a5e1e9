//! The source loop in simulated time, against a scripted external system.

mod pace;
mod world;

use rollcall_resources::integration::{SourceOptions, SourceReport};
use rollcall_session::PublishOutcome;
use rollcall_test_simulation::chance::Chance;
use std::time::Duration;
use tokio::time::sleep;
use world::{LIMITS, Link, World};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test(start_paused = true)]
async fn fetches_shrink_on_a_slow_link_and_grow_when_it_recovers() {
    let world = World::new(2_000);
    world.state().link = Link::Slow(Duration::from_millis(100));
    world.until_drained(240).await;
    assert_eq!(world.state().connections.len(), 3);

    world.state().link = Link::Slow(Duration::from_millis(2));
    world.produce(12_000);
    world.until_drained(40).await;
    assert_eq!(
        world.state().connections.last(),
        Some(&SourceOptions { has_started: true, ..SourceOptions::default() })
    );
    assert_eq!(world.state().published, Vec::from_iter(0..14_000));
}

#[tokio::test(start_paused = true)]
async fn a_silent_system_is_reported_and_its_connection_is_replaced() {
    let world = World::new(10);
    world.state().link = Link::Silent;
    world.until(31, |now| now.reports("does not respond")).await;
    world.state().link = Link::Up;
    world.until_drained(600).await;
}

#[tokio::test(start_paused = true)]
async fn a_partial_failure_is_reported_while_the_other_records_flow() {
    let world = World::new(100);
    world.state().report = SourceReport { problem: Some("topic b is gone".to_owned()), lost: 7 };
    world.until(3, |now| now.reports("topic b") && (now.stored.moved, now.stored.dropped) == (100, 7)).await;
    world.state().report.problem = None;
    world.until_drained(3).await;
}

#[tokio::test(start_paused = true)]
async fn records_that_can_never_be_published_become_dead_letters_and_block_no_others() {
    let world = World::new(8);
    world.state().records[1].topic = "a/#".to_owned();
    world.state().records[2].topic = "a/b/c/d".to_owned();
    world.state().records[3].topic = "a".repeat(21);
    world.state().records[4].topic = "a/p2p/offline".to_owned();

    world.state().records[5].payload.resize(2_001, 0);
    world.state().records[6].properties.user.push(("header".to_owned(), "x".repeat(2_000)));
    world.until_drained(1).await;
    world.until(2, |now| now.published == [0, 7] && now.stored.dropped == 6).await;

    let state = world.state();
    let expected =
        [(1, "topic"), (2, "levels"), (3, "topic_bytes"), (5, "payload_bytes"), (6, "packet_bytes"), (4, "no session")];
    assert_eq!(state.dead_letters.len(), expected.len());

    for (letter, (number, reason)) in state.dead_letters.iter().zip(expected) {
        assert_eq!(letter.record, state.records[number]);
        assert!(letter.reason.contains(reason), "{}", letter.reason);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_moment_loses_no_dead_letter() {
    for crash_ms in 1..80 {
        let mut world = World::new(3);
        world.state().records[1].topic = "a/#".to_owned();
        sleep(Duration::from_millis(crash_ms)).await;
        world.leaders.shutdown().await;
        world.elect();
        world.until_drained(3).await;
        assert!(!world.state().dead_letters.is_empty(), "crash after {crash_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_beyond_the_retained_limit_is_delivered_and_reported() {
    let world = World::new(3);
    world.state().records[1].retain = true;
    world.until(1, |now| now.published == [0, 1, 2] && now.reports("retained")).await;
    world.until_drained(62).await;
}

#[tokio::test(start_paused = true)]
async fn a_source_resumes_soon_after_a_long_outage_and_starts_only_once() {
    let mut world = World::new(10);
    world.until(3, |now| now.stored.moved == 10).await;
    world.state().link = Link::Down;
    world.produce(3_000);
    sleep(HOUR).await;

    world.elect();
    sleep(HOUR).await;
    assert!(world.state().reports("refused"));

    world.state().link = Link::Up;
    world.until_drained(12).await;

    let state = world.state();
    assert_eq!(state.published, Vec::from_iter(0..3_010));
    assert!(state.connections.len() < 1_500);
    assert!(state.connections.iter().enumerate().all(|(number, options)| options.has_started == (number > 0)));
}

#[tokio::test(start_paused = true)]
async fn a_source_that_cannot_commit_never_appears_connected() {
    let world = World::new(10);
    world.state().link = Link::RefusesCommits;
    world.until(1, |now| now.reports("commit")).await;
    for _ in 0..1_000 {
        sleep(Duration::from_millis(5)).await;
        assert!(world.state().reports("commit"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_temporary_rejection_is_reported_and_loses_nothing() {
    for (failure, cause) in [
        (PublishOutcome::SpoolFull, "spool"),
        (PublishOutcome::QueueFull { may_have_happened: false }, "queue"),
        (PublishOutcome::OverQuota { retry_after_ms: 1_000 }, "quota"),
        (PublishOutcome::Failed, "unavailable"),
    ] {
        let world = World::new(10);
        world.state().failure = Some(failure);
        sleep(HOUR / 6).await;
        world.until(0, |now| now.reports(cause) && now.committed == 0).await;
        world.state().failure = None;
        world.until_drained(11).await;
        assert_eq!(world.state().published, Vec::from_iter(0..10));
    }
}

#[tokio::test(start_paused = true)]
async fn retries_of_one_message_do_not_repeat_the_later_ones() {
    let world = World::new(4);
    world.state().records[1].topic = "unavailable".to_owned();
    sleep(HOUR).await;
    assert_eq!(world.state().published, [0, 2, 3]);
    assert_eq!(world.state().committed, 0);
}

#[tokio::test(start_paused = true)]
async fn a_source_keeps_the_pace_of_a_slow_subscriber() {
    for (per_100_ms, seconds) in [(10, 40), (1, 400)] {
        let world = World::new(4_000);
        world.state().queue = Some(0);

        let consuming = world.until(seconds, |now| {
            assert!(now.queue <= Some(LIMITS.queue_messages), "the queue overflows");
            now.queue = now.queue.map(|length| length.saturating_sub(per_100_ms));
            now.committed == 4_000
        });
        consuming.await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_stays_congested_is_named_and_does_not_stop_the_source() {
    let world = World::new(2_000);
    world.state().queue = Some(600);
    world.until(45, |now| now.reports("worker") && now.published.len() > 20).await;
    world.state().queue = None;
    world.until_drained(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_subscriber_is_named_without_interruption_although_each_wait_ends() {
    let world = World::new(4_000);
    world.state().queue = Some(0);
    for tick in 0..300 {
        sleep(Duration::from_millis(100)).await;
        let mut state = world.state();
        state.queue = state.queue.map(|length| length.saturating_sub(10));
        assert!(tick < 50 || state.reports("worker"), "tick {tick}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_waits_only_at_a_message_for_the_slow_subscriber() {
    let world = World::new(1_000);
    world.state().queue = Some(600);
    world.state().records[1..900].iter_mut().for_each(|record| record.topic = "other".to_owned());
    sleep(Duration::from_secs(2)).await;
    assert_eq!(world.state().published.len(), 900);
}

/// Returns the published numbers after random faults and leader changes.
async fn run_faults(seed: u64) -> Vec<usize> {
    let mut world = World::new(0);
    let mut chance = Chance::new(seed, &[]);
    let slow = Link::Slow(Duration::from_millis(60));
    for _ in 0..30 {
        world.produce(20);
        world.state().link = chance.one_of(&[Link::Up, Link::Up, Link::Down, Link::Silent, Link::RefusesCommits, slow]);
        world.state().failure =
            chance.one_of(&[None, None, Some(PublishOutcome::Failed), Some(PublishOutcome::SpoolFull)]);

        if chance.percent(40) {
            if chance.percent(50) {
                world.leaders.shutdown().await;
            }
            world.elect();
        }

        sleep(Duration::from_millis(chance.one_of(&[5, 15, 25, 1_500, 20_000]))).await;
    }

    world.state().link = Link::Up;
    world.state().failure = None;
    world.until_drained(630).await;
    world.state().published.clone()
}

#[tokio::test(start_paused = true)]
async fn faults_and_leader_changes_neither_lose_nor_reorder_records() {
    for seed in 0..40 {
        let mut next = 0;
        for number in run_faults(seed).await {
            assert!(number <= next, "seed {seed}: {number} arrived before {next}");
            next = next.max(number + 1);
        }
        assert_eq!(next, 600, "seed {seed}");
    }
    assert_eq!(run_faults(1).await, run_faults(1).await, "a seed determines the run");
}

#[tokio::test(start_paused = true)]
async fn a_small_batch_is_counted_before_it_is_acknowledged() {
    let world = World::new(3);
    world.until(3, |now| now.committed == 3).await;
    assert_eq!(world.state().stored.moved, 3);
}
