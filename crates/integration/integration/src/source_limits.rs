//! The limits for the messages of a source, and the size of its fetches.

use rollcall_contracts::payload_and_property_bytes;
use rollcall_resources::integration::SourceOptions;
use rollcall_types::{Message, topic_levels};
use std::time::Duration;
use tokio::time::Instant;

const FETCH_BYTES_MIN: usize = 16 << 10;
const FETCH_FACTOR: usize = 4;
/// A receive that fails after this long may have failed because the link is slow.
const SLOW_FAILURE: Duration = Duration::from_secs(5);
/// The period over which the throughput is measured.
const MEASURING_PERIOD: Duration = Duration::from_secs(10);
/// Fetches grow to what the source has received in this many seconds.
const FETCH_SECONDS: usize = 4;

#[derive(Clone, Copy, Debug)]
pub struct SourceLimits {
    pub payload_bytes_max: usize,
    pub packet_bytes_max: usize,
    /// For a topic, 0 means no limit.
    pub topic_bytes_max: usize,
    pub topic_levels_max: usize,
    /// The size of a subscriber's queue.
    pub queue_messages: usize,
    pub queue_bytes: usize,
}

impl SourceLimits {
    pub(crate) fn check(&self, message: Message) -> Result<Message, String> {
        let limits = [
            (message.payload.len(), self.payload_bytes_max, "the payload exceeds limits.payload_bytes_max"),
            (
                payload_and_property_bytes(&message),
                self.packet_bytes_max,
                "the payload and headers exceed limits.packet_bytes_max",
            ),
            (message.topic.len(), self.topic_bytes_max, "the topic exceeds limits.topic_bytes_max"),
            (topic_levels(&message.topic), self.topic_levels_max, "the topic exceeds limits.topic_levels_max"),
        ];

        match limits.into_iter().find(|(size, max, _)| *max > 0 && size > max) {
            Some((_, _, problem)) => Err(problem.to_owned()),
            None => Ok(message),
        }
    }
}

/// Shrinks after a timeout, and grows again once the link has shown that it can carry more.
pub(crate) struct FetchSize {
    pub(crate) bytes: usize,
    received: usize,
    since: Instant,
}

impl FetchSize {
    pub(crate) fn new() -> Self {
        FetchSize { bytes: SourceOptions::default().fetch_bytes_max, received: 0, since: Instant::now() }
    }

    pub(crate) fn record_failure(&mut self, after: Duration) {
        if after >= SLOW_FAILURE {
            self.bytes = (self.bytes / FETCH_FACTOR).max(FETCH_BYTES_MIN);
        }
        self.received = 0;
        self.since = Instant::now();
    }

    /// Returns true if the size has grown. It grows only in large steps, because each needs a new connection.
    pub(crate) fn record_received(&mut self, bytes: usize) -> bool {
        self.received += bytes;
        let elapsed = self.since.elapsed();
        if elapsed < MEASURING_PERIOD {
            return false;
        }

        let possible = self.received / elapsed.as_secs() as usize * FETCH_SECONDS;
        self.received = 0;
        self.since = Instant::now();

        let before = self.bytes;
        if possible >= FETCH_FACTOR * before {
            self.bytes = possible.min(SourceOptions::default().fetch_bytes_max);
        }

        self.bytes > before
    }
}
