//! Flow control: a source publishes one window of messages, and then waits until their subscribers have space for more.

use super::{SourceHost, SourceLimits, waits::Waits};
use rollcall_inbox::{Health, counted_bytes};
use rollcall_types::{ClientId, Message, QoS};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const MESSAGES_MAX: usize = 512;
const BYTES_MAX: usize = 16 << 20;
/// A window is this fraction of a queue, so that the windows of two sources fit into a queue that is half full.
const QUEUE_DIVISOR: usize = 4;
const FIRST_POLL_DELAY: Duration = Duration::from_millis(2);
const POLL_DELAY_MAX: Duration = Duration::from_millis(200);
/// Other publishers can keep a queue congested forever, so a small window opens after this wait.
const WAIT_MAX: Duration = Duration::from_secs(10);
const SMALL_WINDOW_DIVISOR: usize = 32;

pub(super) struct Window {
    /// The full size and what is left of it, in messages and in bytes.
    size: (usize, usize),
    left: (usize, usize),
    /// The topics of this window's QoS 1 messages.
    topics: BTreeSet<String>,
    /// The topics since a queue became congested. Until it drains, messages are checked before they are published.
    congested: BTreeSet<String>,
}

impl Window {
    pub(super) fn new(limits: &SourceLimits) -> Self {
        let part = |queue: usize, max| (queue / QUEUE_DIVISOR).clamp(1, max);
        let size = (part(limits.queue_messages, MESSAGES_MAX), part(limits.queue_bytes, BYTES_MAX));
        // A previous leader may have filled the queues, so the first window is one message.
        Window { size, left: (1, 1), topics: BTreeSet::new(), congested: BTreeSet::new() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.left.0 > 0 && self.left.1 > 0
    }

    pub(super) fn add(&mut self, message: &Message) {
        self.left = (self.left.0.saturating_sub(1), self.left.1.saturating_sub(counted_bytes(message) as usize));
        if message.qos > QoS::AtMostOnce && !self.topics.contains(&message.topic) {
            self.topics.insert(message.topic.clone());
        }
    }

    /// Waits only if the first of the `next` messages is for a slow subscriber.
    pub(super) async fn wait_until_open(&mut self, host: &dyn SourceHost, next: &[Arc<Message>], waits: &mut Waits) {
        if self.is_open() {
            return;
        }
        let last = std::mem::take(&mut self.topics);
        let topics: Vec<String> = last.union(&self.congested).cloned().collect();
        self.left = self.size;
        if slow_subscriber(host, topics).await.is_none() {
            self.congested.clear();
            waits.record_full_window();
            return;
        }
        if self.congested.len() < MESSAGES_MAX {
            self.congested.extend(last);
        }
        let (started, mut delay) = (Instant::now(), FIRST_POLL_DELAY);
        let mut polled_at = started;
        while let Some(subscriber) = slow_subscriber(host, topics_of(next, 1)).await {
            if started.elapsed() >= WAIT_MAX {
                self.left = (self.size.0.div_ceil(SMALL_WINDOW_DIVISOR), self.size.1.div_ceil(SMALL_WINDOW_DIVISOR));
                return;
            }
            sleep(delay).await;
            delay = (2 * delay).min(POLL_DELAY_MAX);
            waits.record(polled_at, format!("waiting for the slow subscriber {:?}", subscriber.as_str()));
            polled_at = Instant::now();
            if let Some(problem) = waits.problem() {
                host.store_health(Health::Failing(problem)).await;
            }
        }
        // The window ends before the next message for a slow subscriber.
        self.left.0 = self.size.0.min(next.len());
        while self.left.0 > 1 && slow_subscriber(host, topics_of(next, self.left.0)).await.is_some() {
            self.left.0 /= 2;
        }
    }
}

/// Returns the topics of the QoS 1 messages among the first `count`.
fn topics_of(messages: &[Arc<Message>], count: usize) -> Vec<String> {
    let queued = messages.iter().take(count).filter(|message| message.qos > QoS::AtMostOnce);
    let distinct: BTreeSet<&String> = queued.map(|message| &message.topic).collect();
    distinct.into_iter().cloned().collect()
}

async fn slow_subscriber(host: &dyn SourceHost, topics: Vec<String>) -> Option<ClientId> {
    if topics.is_empty() { None } else { host.slow_subscriber(topics).await }
}
