//! Live messages of a session that wait until its new subscription has what is retained: what is older comes first, so
//! that the last a client sees of a topic is the newest. They do not wait for long; what is retained and comes later still is
//! passed over where something newer went before it. What does not belong here: the session's own queue.

use rollcall_session::{Delivery, Filled, Offered, Queue, QueueLimits};
use std::{collections::HashSet, time::Duration};
use tokio::time::Instant;

/// Topics that are noted while one page is read; with more, the page is read again.
const NOTED_MAX: usize = 4096;

/// What waits, and for how many.
#[derive(Debug)]
pub(crate) struct HeldBack {
    since: Instant,
    holds: usize,
    waiting: Queue,
}

impl Default for HeldBack {
    fn default() -> Self {
        HeldBack { since: Instant::now(), holds: 0, waiting: Queue::default() }
    }
}

impl HeldBack {
    /// One more is waited for.
    pub(crate) fn hold(&mut self) {
        self.holds += 1;
    }

    /// Keeps a live message back, within the bounds of a queue.
    pub(crate) fn keep(&mut self, delivery: Delivery, limits: QueueLimits) -> Offered {
        self.waiting.offer(delivery, limits)
    }

    /// Whether a message of the topic waits here that was retained: what is read of the topic is that one, or an older one.
    pub(crate) fn has_retained(&self, topic: &str) -> bool {
        self.waiting.iter().any(|delivery| delivery.message.retain && delivery.message.topic == topic)
    }

    /// What waits, as the session's queue counts it.
    pub(crate) fn filled(&self, of_all: bool) -> Filled {
        self.waiting.filled(of_all)
    }

    /// How long something is waited for already.
    pub(crate) fn waits_for(&self) -> Duration {
        self.since.elapsed()
    }

    /// All that waits, whoever else is waited for.
    pub(crate) fn into_waiting(mut self) -> Vec<Delivery> {
        std::iter::from_fn(|| self.waiting.pop()).collect()
    }

    /// One less is waited for; whether it was the last.
    pub(crate) fn let_go(&mut self) -> bool {
        self.holds = self.holds.saturating_sub(1);
        self.holds == 0
    }
}

/// Topics with a live message that was retained while older ones were being read.
#[derive(Debug, Default)]
pub(crate) struct Overtaken {
    topics: HashSet<String>,
    too_many: bool,
}

impl Overtaken {
    pub(crate) fn note(&mut self, topic: &str) {
        if self.topics.len() < NOTED_MAX {
            self.topics.insert(topic.to_owned());
        } else {
            self.too_many = true;
        }
    }

    /// More topics than are noted: it takes a new beginning.
    pub(crate) fn has_lost_count(&self) -> bool {
        self.too_many
    }

    /// Whether a newer message went before; `None` when nobody knows.
    pub(crate) fn has(&self, topic: &str) -> Option<bool> {
        let has = self.topics.contains(topic);
        (has || !self.too_many).then_some(has)
    }
}
