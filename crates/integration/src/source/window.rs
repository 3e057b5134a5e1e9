//! Flow control: a source publishes one window of messages, and then waits until their subscribers have space for more.

use super::{SourceHost, SourceLimits, status::STALL_TIMEOUT};
use rollcall_inbox::counted_bytes;
use rollcall_types::{ClientId, Message, QoS};
use std::{collections::BTreeSet, time::Duration};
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
    /// The subscriber that the last wait timed out for, and the start of the first of consecutive such waits.
    held_by: Option<(ClientId, Instant)>,
}

impl Window {
    pub(super) fn new(limits: &SourceLimits) -> Self {
        let part = |queue: usize, max| (queue / QUEUE_DIVISOR).clamp(1, max);
        let size = (part(limits.queue_messages, MESSAGES_MAX), part(limits.queue_bytes, BYTES_MAX));
        // A previous leader may have filled the queues, so the first window is one message.
        Window { size, left: (1, 1), topics: BTreeSet::new(), held_by: None }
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

    pub(super) async fn wait_until_open(&mut self, host: &dyn SourceHost) {
        if self.is_open() {
            return;
        }
        let topics = Vec::from_iter(std::mem::take(&mut self.topics));
        let (started, mut delay) = (Instant::now(), FIRST_POLL_DELAY);
        let held_since = self.held_by.take().map_or(started, |(_, since)| since);
        self.left = self.size;
        while !topics.is_empty()
            && let Some(subscriber) = host.slow_subscriber(topics.clone()).await
        {
            if started.elapsed() >= WAIT_MAX {
                self.left = (self.size.0.div_ceil(SMALL_WINDOW_DIVISOR), self.size.1.div_ceil(SMALL_WINDOW_DIVISOR));
                self.held_by = Some((subscriber, held_since));
                return;
            }
            sleep(delay).await;
            delay = (2 * delay).min(POLL_DELAY_MAX);
        }
    }

    /// Names the subscriber that has held the source back for long.
    pub(super) fn problem(&self) -> Option<String> {
        let (subscriber, _) = self.held_by.as_ref().filter(|(_, since)| since.elapsed() >= STALL_TIMEOUT)?;
        Some(format!("waiting for the slow subscriber {:?}", subscriber.as_str()))
    }
}
