//! Receivers that are healthy, but slower than their records arrive.

use super::{group::Group, target::Target};
use async_trait::async_trait;
use parking_lot::Mutex;
use rollcall_inbox::Health;
use rollcall_integration::SinkLog as _;
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError,
    RecordOutcome::{Congested, Delivered, Unavailable},
    Sink, SinkRecord,
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const OTHER_KEY: u64 = 1_000_000;
const TICK: Duration = Duration::from_millis(100);
/// A receiver takes 500 records a second, and queues up those of one second.
const RECORD_TIME: Duration = Duration::from_millis(2);
const QUEUE_TIME: Duration = Duration::from_secs(1);
/// An odd seed has no concurrent retries, like a republish sink.
const SEED: u64 = 1;

fn start(receivers: usize) -> Group {
    let target = Target::default();
    let mut drained_at = vec![Instant::now(); receivers];
    target.respond_with(move |record| {
        let key = record.key.parse::<u64>().unwrap();
        let now = Instant::now();
        let receiver = key as usize % receivers;
        if key != OTHER_KEY {
            if drained_at[receiver] >= now + QUEUE_TIME {
                return Congested(format!("receiver {receiver}"));
            }
            drained_at[receiver] = drained_at[receiver].max(now) + RECORD_TIME;
        }

        Delivered
    });

    Group::start(target, SEED)
}

#[tokio::test(start_paused = true)]
async fn a_backlog_beyond_the_memory_delays_no_other_key_and_keeps_its_receivers_busy() {
    for (keys, receivers) in [(1, 1), (700, 1), (6_000, 1), (2, 2)] {
        let group = start(receivers);
        for round in 0..12 {
            (0..if round < 6 { 1_000 } else { 0 }).for_each(|n| group.publish((round * 1_000 + n) % keys, 3_000));
            group.publish(OTHER_KEY, 10);
            sleep(4 * TICK).await;
            assert_eq!(group.target.count_of(&OTHER_KEY.to_string()) as u64, round + 1, "{keys} keys");
        }

        assert!(group.log.retry_spool().pending_records() > 0);
        assert!(matches!(group.log.spool().health, Health::Failing(reason) if reason.starts_with("receiver")));

        group.drain(12 / receivers as u64 - 5).await.unwrap();
        assert_eq!(group.check(), Ok(0));

        sleep(TICK).await;
        assert_eq!(group.log.spool().health, Health::Connected);
    }
}

#[tokio::test(start_paused = true)]
async fn keys_keep_their_order_while_they_change_receivers_fail_and_get_new_leaders() {
    for seed in 1..=8_u64 {
        let mut group = start(1);
        let mut state = seed;
        let has_failovers = seed % 2 == 0;

        group.target.respond_with(move |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            match (state >> 33) % 64 {
                0 => Unavailable("full".into()),
                1..8 => Delivered,
                other => Congested((other % 3).to_string()),
            }
        });

        for round in 1..=40 {
            (0..30).for_each(|n| group.publish(n % (2 * seed), 10_000));
            sleep(TICK).await;
            if has_failovers && round % 13 == 0 {
                group.change_leader();
            }
        }

        group.drain(3_600).await.unwrap();
        assert!(group.check().unwrap() == 0 || has_failovers, "seed {seed}");
    }
}

/// Publishes 5 000 records a second. Keeps their topics and sequence numbers.
#[derive(Clone, Default)]
struct Publisher(Arc<Mutex<Vec<(String, u64)>>>);

#[async_trait]
impl Sink for Publisher {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        Ok(())
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        sleep(TICK).await;
        self.0.lock().extend(batch.iter().take(500).map(|one| (one.topic.clone(), one.sequence)));
        BatchOutcome::delivered(batch.len().min(500))
    }
}

#[tokio::test(start_paused = true)]
async fn other_topics_pass_a_backlog_of_the_sink_itself_which_is_not_copied() {
    let mut group = start(1);
    let publisher = Publisher::default();
    group.settings = serde_json::json!({"type": "republish", "topic": "out/${clientid}"});
    group.start_leader((Box::new(publisher.clone()) as Box<dyn Sink>).into());

    for round in 1..=6 {
        (0..4_000).for_each(|_| group.publish(round / 4, 200));
        group.publish(OTHER_KEY, 10);
        sleep(5 * TICK).await;
        let other = format!("out/{OTHER_KEY}");
        assert_eq!(publisher.0.lock().iter().filter(|(topic, _)| *topic == other).count() as u64, round);
    }

    // With their commits, the 48 full batches and the first small ones take just over 6 s, of which 3 have passed.
    group.drain(4).await.unwrap();
    group.target.script.lock().stored = publisher.0.lock().clone();
    assert_eq!((group.check(), group.log.retry_spool().tail.sequence), (Ok(0), 0));
}
