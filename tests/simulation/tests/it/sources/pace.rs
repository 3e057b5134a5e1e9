//! The pace of a source whose subscribers differ in speed.

use super::world::{Subscriber, World};

fn subscribe(world: &World, topic: &str, per_second: usize) {
    let subscriber = Subscriber { topic: topic.to_owned(), per_100_ms: per_second / 10, ..Subscriber::default() };
    world.state().subscribers.push(subscriber);
}

/// Consumes until the source has published all records. Returns whether each subscriber has lost messages meanwhile.
async fn drain(world: &World, seconds: u64) -> Vec<bool> {
    let consuming = world.until(seconds, |now| {
        now.subscribers.iter_mut().for_each(|one| one.queue = one.queue.saturating_sub(one.per_100_ms));
        now.committed == now.records.len()
    });
    consuming.await;
    world.state().subscribers.iter_mut().map(|one| std::mem::take(&mut one.dropped) > 0).collect()
}

#[tokio::test(start_paused = true)]
async fn slow_devices_delay_a_command_that_is_not_fetched_yet_only_by_seconds() {
    for devices in [1, 8] {
        let world = World::new(devices * 2_000 + 1);
        for (number, record) in world.state().records.iter_mut().enumerate() {
            record.topic = format!("d{}", number / 2_000);
        }
        (0..=devices).for_each(|device| subscribe(&world, &format!("d{device}"), 10));
        assert_eq!(drain(&world, if devices == 1 { 8 } else { 10 }).await.last(), Some(&false));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_slow_subscriber_of_a_topic_loses_messages() {
    let world = World::new(10_000);
    [10, 1_000, 10_000].into_iter().for_each(|rate| subscribe(&world, "t", rate));
    assert_eq!(drain(&world, 16).await, [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn subscribers_that_are_about_equally_fast_or_fast_enough_lose_nothing() {
    for rates in [[100, 100], [100, 110], [100, 120], [700, 10_000]] {
        let world = World::new(12_000);
        rates.into_iter().for_each(|rate| subscribe(&world, "t", rate));
        assert_eq!(drain(&world, 125).await, [false, false], "{rates:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_waits_again_for_a_subscriber_that_has_recovered() {
    let world = World::new(3_000);
    [10, 2_000].into_iter().for_each(|rate| subscribe(&world, "t", rate));
    assert_eq!(drain(&world, 8).await, [true, false]);

    world.state().subscribers[0].per_100_ms = 100;
    world.produce(15_000);
    drain(&world, 20).await;
    world.produce(5_000);
    assert_eq!(drain(&world, 10).await, [false, false]);
}

#[tokio::test(start_paused = true)]
async fn an_extended_queue_overflows_only_if_the_source_has_messages_for_another_client() {
    for (other_topic, seconds, loses) in [("idle", 125, false), ("t", 10, true)] {
        let world = World::new(12_000);
        subscribe(&world, "t", 100);
        subscribe(&world, other_topic, 10_000);
        world.state().subscribers[0].extension = 3_000;
        assert_eq!(drain(&world, seconds).await, [loses, false], "{other_topic}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_moderately_slow_subscriber_does_not_set_the_pace_of_a_fast_one() {
    let world = World::new(12_000);
    [300, 10_000].into_iter().for_each(|rate| subscribe(&world, "t", rate));
    assert_eq!(drain(&world, 13).await, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_catches_up_between_bursts_loses_nothing() {
    let world = World::new(0);
    [400, 10_000].into_iter().for_each(|rate| subscribe(&world, "t", rate));
    for burst in 0..20 {
        let next_at = tokio::time::Instant::now() + std::time::Duration::from_secs(10);
        world.produce(1_500);
        assert_eq!(drain(&world, 5).await, [false, false], "burst {burst}");
        tokio::time::sleep_until(next_at).await;
        world.state().subscribers.iter_mut().for_each(|one| one.queue = 0);
    }
}
