//! What the reference model knows about one session: when it must or may have been connected and subscribed.

use super::history::MessageId;
use super::plan::{CLIENTS, ClientId};
use std::collections::BTreeSet;
use std::ops::Range;

/// A position in the history.
pub(super) type Time = usize;
/// The time of what has not happened yet.
pub(super) const NEVER: Time = Time::MAX;

pub(super) struct Subscription {
    pub(super) filter: &'static str,
    /// From SUBACK to UNSUBSCRIBE: it certainly exists.
    pub(super) must: Range<Time>,
    /// From SUBSCRIBE to UNSUBACK: it possibly exists.
    pub(super) may: Range<Time>,
    /// Until when its QoS was possibly 0, for each time that it was.
    qos_0: Vec<Range<Time>>,
}

impl Subscription {
    pub(super) fn is_shared(&self) -> bool {
        self.filter.starts_with("$share/")
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        let filter = if self.is_shared() { self.filter.splitn(3, '/').last().unwrap() } else { self.filter };
        matches(filter, topic)
    }

    pub(super) fn may_have_qos_0(&self, during: &Range<Time>) -> bool {
        self.qos_0.iter().any(|span| span.start < during.end && during.start < span.end)
    }
}

pub(super) fn matches(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    for part in filter.split('/') {
        match (part, levels.next()) {
            ("#", _) => return true,
            (_, Some(level)) if part == "+" || part == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

pub(super) fn covers(span: &Range<Time>, inner: &Range<Time>) -> bool {
    span.start < inner.start && inner.end <= span.end
}

#[derive(Default)]
pub(super) struct Session {
    pub(super) client: ClientId,
    /// As in [`super::history::Event::Connected`].
    pub(super) user: u32,
    /// It has ended or is about to, for a documented reason.
    pub(super) ended: bool,
    /// When it was certainly connected.
    pub(super) connections: Vec<Range<Time>>,
    pub(super) subscriptions: Vec<Subscription>,
    pub(super) received: BTreeSet<MessageId>,
    /// Queue space that others than this round's messages may take: retained copies, and stragglers of the last round.
    pub(super) extra_load: usize,
    /// `dropped_messages` at the last checkpoint.
    pub(super) dropped: usize,
}

impl Session {
    pub(super) fn is_persistent(&self) -> bool {
        CLIENTS[self.client].persistent
    }

    pub(super) fn is_connected(&self, during: &Range<Time>) -> bool {
        self.connections.iter().any(|connection| covers(connection, during))
    }

    /// The subscriptions that could deliver a message first sent at that time.
    pub(super) fn possible<'a>(&'a self, topic: &'a str, sent: Time) -> impl Iterator<Item = &'a Subscription> {
        self.subscriptions.iter().filter(move |one| sent < one.may.end && one.matches(topic))
    }

    pub(super) fn subscribing(&mut self, filter: &'static str, qos: u8, now: Time) {
        if self.open(filter).is_none() {
            self.subscriptions.push(Subscription { filter, must: NEVER..NEVER, may: now..NEVER, qos_0: Vec::new() });
        }
        if qos == 0 {
            self.open(filter).unwrap().qos_0.push(now..NEVER);
        }
    }

    pub(super) fn subscribed(&mut self, filter: &str, qos: u8, now: Time) {
        let Some(subscription) = self.open(filter) else { return };
        subscription.must.start = subscription.must.start.min(now);
        if qos > 0 {
            subscription.qos_0.iter_mut().for_each(|span| span.end = span.end.min(now));
        }
    }

    /// The subscription that possibly exists now.
    pub(super) fn open(&mut self, filter: &str) -> Option<&mut Subscription> {
        self.subscriptions.iter_mut().find(|one| one.filter == filter && one.may.end == NEVER)
    }
}
