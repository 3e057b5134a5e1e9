//! What operators can see of one connection, including why its messages reached no subscriber.

use crate::{connection::Connection, record_fields::truncated};
use rollcall_contracts::{ConnectionRecord, UndeliveredMessages, filter_matches, wall_clock};
use rollcall_types::split_shared;
use std::sync::atomic::Ordering;

/// Maximum number of topics that one connection remembers for all causes together.
const UNDELIVERED_MAX: usize = 4;

/// Why a permitted message reached no subscriber.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UndeliveredCause {
    NoSubscriber,
    NoReceiver,
    OverQuota,
    RetainedLimit,
    QueueFull,
    SpoolFull,
    /// The message reached the current subscribers, but will reach no later one.
    NotRetained,
    /// A call to this client matched none of its subscriptions.
    NotSubscribed,
}

pub(super) struct Undelivered {
    cause: UndeliveredCause,
    topic: String,
    times: u32,
    at_ms: u64,
}

impl Connection {
    pub(crate) fn record_undelivered(&self, cause: UndeliveredCause, topic: &str) {
        self.metrics.topics.record_undelivered(topic);
        self.record_finding(cause, topic);
    }

    /// Does not wait for other connections, and allocates nothing for a topic that repeats.
    pub(crate) fn record_finding(&self, cause: UndeliveredCause, topic: &str) {
        let topic = truncated(topic);
        let at_ms = wall_clock().unix_ms();
        let mut undelivered = self.undelivered.lock();
        self.has_undelivered.store(true, Ordering::Relaxed);

        let entries = undelivered.get_or_insert_default();
        if cause == UndeliveredCause::NotSubscribed {
            // The topic of each call has a new id, and would evict the other causes.
            entries.retain(|entry| entry.cause != cause);
        }

        if let Some(same) = entries.iter_mut().find(|entry| entry.cause == cause && entry.topic == topic) {
            same.times = same.times.saturating_add(1);
            same.at_ms = at_ms;
        } else if entries.len() < UNDELIVERED_MAX {
            entries.reserve_exact(1);
            entries.push(Undelivered { cause, topic: topic.to_owned(), times: 1, at_ms });
        } else if let Some(oldest) = entries.iter_mut().min_by_key(|entry| (entry.cause != cause, entry.at_ms)) {
            topic.clone_into(&mut oldest.topic);
            oldest.cause = cause;
            oldest.times = 1;
            oldest.at_ms = at_ms;
        }
    }

    /// Forgets that the topic had no subscriber, because a message to it has now matched one.
    #[inline]
    pub(crate) fn record_matched(&self, topic: &str) {
        self.forget(|entry| entry.cause == UndeliveredCause::NoSubscriber && entry.topic == truncated(topic));
    }

    /// Forgets a failed call if the filter would have matched it.
    pub(crate) fn record_subscribed(&self, filter: &str) {
        let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
        self.forget(|entry| entry.cause == UndeliveredCause::NotSubscribed && filter_matches(filter, &entry.topic));
    }

    #[inline]
    fn forget(&self, is_resolved: impl Fn(&Undelivered) -> bool) {
        if self.has_undelivered.load(Ordering::Relaxed) {
            let mut undelivered = self.undelivered.lock();
            undelivered.take_if(|entries| {
                entries.retain(|entry| !is_resolved(entry));
                entries.is_empty()
            });
            self.has_undelivered.store(undelivered.is_some(), Ordering::Relaxed);
        }
    }

    /// Returns for how long the client has had messages in flight without acknowledging any of them.
    pub(crate) fn unacknowledged_ms(&self) -> u64 {
        let now = self.lease.now();
        self.with_session(|session| session.map_or(0, |session| session.unacknowledged_ms(now)))
    }

    /// Describes the connection as open.
    pub(crate) fn describe(&self) -> ConnectionRecord {
        let in_flight = self.with_session(|session| session.map_or(0, |session| session.unacknowledged_count()));
        let undelivered =
            self.undelivered.lock().iter().flat_map(|all| all.iter().map(Undelivered::describe)).collect();
        ConnectionRecord {
            address: self.address().to_string(),
            username: truncated(&self.account.username).to_owned(),
            protocol_version: self.protocol.level(),
            keep_alive_s: *self.keep_alive_s.lock(),
            connected_at_ms: self.connected_at_ms,
            end: None,
            in_flight: u32::try_from(in_flight).unwrap_or(u32::MAX),
            dropped_messages: self.session.dropped_count().into(),
            undelivered,
        }
    }
}

impl Undelivered {
    fn describe(&self) -> UndeliveredMessages {
        let (cause, outcome) = match self.cause {
            UndeliveredCause::NoSubscriber => {
                ("no_subscriber", "was discarded because no subscription matched it; check the topic for a typo")
            }
            UndeliveredCause::NoReceiver => (
                "no_receiver",
                "was discarded because the addressed client is offline and has no session that queues it",
            ),
            UndeliveredCause::OverQuota => (
                "over_quota",
                "exceeded limits.messages_per_second or limits.client_messages_per_second and was not delivered",
            ),
            UndeliveredCause::RetainedLimit => {
                ("retained_limit", "exceeded a limit on retained messages and was not delivered")
            }
            UndeliveredCause::NotRetained => {
                ("retained_limit", "exceeded a limit on retained messages, and was delivered but not retained")
            }
            UndeliveredCause::NotSubscribed => {
                ("not_subscribed", "was a call to this client, and matched none of its filters; check them for a typo")
            }
            UndeliveredCause::QueueFull => (
                "subscriber_queue_full",
                "had to wait or was rejected, because a subscriber's queue is full; see `rollcall alarms`",
            ),
            UndeliveredCause::SpoolFull => ("spool_full", "was rejected because a sink's spool is full"),
        };

        let why = format!("a message to {:?} {outcome}", self.topic);
        UndeliveredMessages {
            cause: cause.to_owned(),
            topic: self.topic.clone(),
            why,
            times: self.times,
            at_ms: self.at_ms,
        }
    }
}
