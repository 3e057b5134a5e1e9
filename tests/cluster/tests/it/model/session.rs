//! What the reference model knows about one session: when it must or may have been connected and subscribed.

use super::condition::Condition;
use super::history::{Message, MessageId};
use super::plan::{CLIENTS, ClientId};
use std::collections::BTreeSet;
use std::ops::Range;

/// A position in the history.
pub(super) type Time = usize;
/// The time of what has not happened yet.
pub(super) const NEVER: Time = Time::MAX;

/// A shared subscription: its filter and its condition.
pub(super) type Group = (&'static str, Option<Condition>);

fn group_of(filter: &'static str, condition: Option<Condition>) -> Option<Group> {
    filter.starts_with("$share/").then_some((filter, condition))
}

pub(super) fn group_name((filter, condition): Group) -> String {
    condition.map_or_else(|| filter.to_owned(), |condition| format!("{filter} where {}", condition.text()))
}

pub(super) struct Subscription {
    filter: &'static str,
    pub(super) group: Option<Group>,
    /// From SUBACK to UNSUBSCRIBE: it certainly exists.
    pub(super) must: Range<Time>,
    /// From SUBSCRIBE to UNSUBACK: it possibly exists.
    pub(super) may: Range<Time>,
    /// Until when its QoS was possibly 0, for each time that it was.
    qos_0: Vec<Range<Time>>,
    /// When each condition was possibly in effect: from its SUBSCRIBE to the SUBACK of its replacement.
    conditions: Vec<(Range<Time>, Option<Condition>)>,
}

impl Subscription {
    pub(super) fn is_shared(&self) -> bool {
        self.group.is_some()
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        let filter = if self.is_shared() { self.filter.splitn(3, '/').last().unwrap() } else { self.filter };
        matches(filter, topic)
    }

    /// Ends a suspension. A subscription that was granted and not removed must deliver again.
    pub(super) fn resume(&mut self, now: Time) {
        if self.may.end == NEVER {
            self.must = self.must.start.max(now)..NEVER;
        }
    }

    pub(super) fn may_have_qos_0(&self, during: &Range<Time>) -> bool {
        self.qos_0.iter().any(|span| overlaps(span, during))
    }

    /// Whether the message passes, for each condition that was possibly in effect during that time.
    pub(super) fn verdicts(&self, message: &Message, during: Range<Time>) -> impl Iterator<Item = bool> {
        let in_effect = self.conditions.iter().filter(move |(span, _)| overlaps(span, &during));
        in_effect.map(move |(_, condition)| condition.is_none_or(|condition| condition.accepts(message)))
    }
}

fn overlaps(one: &Range<Time>, other: &Range<Time>) -> bool {
    one.start < other.end && other.start < one.end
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
    pub(super) fn possible<'a>(&'a self, message: &'a Message, sent: Time) -> impl Iterator<Item = &'a Subscription> {
        let may_accept = move |one: &&Subscription| one.verdicts(message, sent..NEVER).any(|accepts| accepts);
        self.matching(&message.topic, sent).filter(may_accept)
    }

    /// The same without regard to conditions.
    pub(super) fn matching<'a>(&'a self, topic: &'a str, sent: Time) -> impl Iterator<Item = &'a Subscription> {
        self.subscriptions.iter().filter(move |one| sent < one.may.end && one.matches(topic))
    }

    /// The groups through which the session could get a copy of a message. `None` stands for its non-shared subscriptions.
    pub(super) fn sources(&self, message: &Message, sent: Time) -> BTreeSet<Option<Group>> {
        self.possible(message, sent).map(|one| one.group).collect()
    }

    /// A member that changes its condition leaves one group and joins another.
    pub(super) fn subscribing(&mut self, filter: &'static str, qos: u8, condition: Option<Condition>, now: Time) {
        let group = group_of(filter, condition);
        if self.open(filter).all(|one| one.group != group) {
            let must = NEVER..NEVER;
            let may = now..NEVER;
            self.subscriptions.push(Subscription {
                filter,
                group,
                must,
                may,
                qos_0: Vec::new(),
                conditions: Vec::new(),
            });
        }

        for subscription in self.open(filter) {
            if subscription.group != group {
                subscription.must.end = subscription.must.end.min(now);
                continue;
            }

            subscription.conditions.push((now..NEVER, condition));
            if qos == 0 {
                subscription.qos_0.push(now..NEVER);
            }
        }
    }

    pub(super) fn subscribed(&mut self, filter: &'static str, qos: u8, condition: Option<Condition>, now: Time) {
        for subscription in self.open(filter) {
            if subscription.group != group_of(filter, condition) {
                subscription.may.end = now;
                continue;
            }

            subscription.must.start = subscription.must.start.min(now);
            let replaced = subscription.conditions.iter_mut().filter(|(_, other)| *other != condition);
            replaced.for_each(|(span, _)| span.end = span.end.min(now));

            if qos > 0 {
                subscription.qos_0.iter_mut().for_each(|span| span.end = span.end.min(now));
            }
        }
    }

    /// The subscriptions with this filter that possibly exist now. There are several while a member changes its group.
    pub(super) fn open(&mut self, filter: &'static str) -> impl Iterator<Item = &mut Subscription> {
        self.subscriptions.iter_mut().filter(move |one| one.filter == filter && one.may.end == NEVER)
    }
}
