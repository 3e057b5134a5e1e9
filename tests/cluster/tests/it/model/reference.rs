//! The reference model: it replays a history, and checks the rules that a single event can break.
//!
//! Its specification is `docs/concepts/sessions.md` and `docs/concepts/messages.md`. It knows no nodes and no clock.

use super::accounting::Recipient;
use super::history::{Counters, Event, Message, MessageId};
use super::plan::{CLIENTS, ClientId, QUEUE_LIMIT, QueueFull, name};
use super::session::{NEVER, Session, Time, group_name, matches};
use super::violation::{Rule, Violations};
use std::collections::{BTreeMap, BTreeSet};

/// A message and what became of it.
pub(super) struct Published {
    pub(super) message: Message,
    operation: usize,
    pub(super) sent: Time,
    pub(super) acknowledged: Time,
    /// How often it was sent.
    pub(super) attempts: usize,
}

/// What is reset at a checkpoint.
#[derive(Default)]
pub(super) struct Round {
    pub(super) first_message: MessageId,
    pub(super) counters_before: Counters,
    /// A node changed or closed a connection. Metrics may have been reset, and a will may have been lost.
    pub(super) disturbed: bool,
    denied: Vec<&'static str>,
    /// The will of each takeover, by the first message of the new connection.
    wills: BTreeMap<MessageId, MessageId>,
    /// The sessions that received such a message and not yet the will, by will.
    overtaken: BTreeSet<(MessageId, usize)>,
    will_order: Violations,
}

pub(super) struct Model {
    pub(super) queue_full: QueueFull,
    /// The lowest limit that any node has had. A client cannot know whose limit applies.
    pub(super) queue_limit: usize,
    pub(super) messages: Vec<Published>,
    pub(super) sessions: Vec<Session>,
    pub(super) round: Round,
    pub(super) violations: Violations,
    /// The number of events applied.
    pub(super) now: Time,
    operation: usize,
    /// The index of each client's latest session.
    current: BTreeMap<ClientId, usize>,
    users_deleted: u32,
    /// QoS 2 deliveries.
    exactly_once: BTreeSet<(MessageId, Recipient)>,
}

impl Model {
    pub(super) fn new(queue_full: QueueFull) -> Self {
        Model {
            queue_full,
            queue_limit: QUEUE_LIMIT as usize,
            messages: Vec::new(),
            sessions: Vec::new(),
            round: Round::default(),
            violations: Violations::default(),
            now: 0,
            operation: 0,
            current: BTreeMap::new(),
            users_deleted: 0,
            exactly_once: BTreeSet::new(),
        }
    }

    pub(super) fn apply(&mut self, event: Event) {
        self.now += 1;
        let now = self.now;
        match event {
            Event::Operation(index) => self.operation = index,
            Event::Connected { client, clean_start, present, user, uncertain } => {
                self.connected(client, clean_start, present, user, uncertain);
            }
            Event::Leaving(client) => self.session(client).connections.last_mut().unwrap().end = now,
            Event::Lost(client) => {
                self.session(client).connections.pop();
                self.round.disturbed = true;
            }
            Event::Subscribing { client, filter, qos, condition } => {
                let is_copied = |one: &&Published| one.message.retain && matches(filter, &one.message.topic);
                self.session(client).extra_load += self.messages.iter().filter(is_copied).count();
                self.session(client).subscribing(filter, qos, condition, now);
                self.doubt_denied();
            }
            Event::Subscribed { client, filter, qos, condition } => {
                self.session(client).subscribed(filter, qos, condition, now);
            }
            Event::Unsubscribing { client, filter } => {
                self.session(client).open(filter).for_each(|one| one.must.end = one.must.end.min(now));
            }
            Event::Unsubscribed { client, filter } => {
                self.session(client).open(filter).for_each(|one| one.may.end = now);
            }
            Event::Publishing(message) => {
                let operation = self.operation;
                self.messages.push(Published { message, operation, sent: now, acknowledged: NEVER, attempts: 1 });
            }
            Event::Resending(id) => self.messages[id].attempts += 1,
            Event::Acknowledged(id) => self.messages[id].acknowledged = now,
            Event::TookOver { will, message } => drop(self.round.wills.insert(message, will)),
            Event::Received { client, message, qos, retain } => self.received(client, message, qos, retain),
            Event::Denying(topic) => {
                self.round.denied.push(topic);
                self.doubt_denied();
            }
            Event::DeletingUser => {
                self.users_deleted += 1;
                self.sessions.iter_mut().for_each(|session| session.ended |= CLIENTS[session.client].tenant);
            }
            Event::NodeChanging => self.round.disturbed = true,
            Event::QueueLimit(limit) => self.queue_limit = self.queue_limit.min(limit as usize),
            Event::Checkpoint(counters) => self.checkpoint(counters),
        }
    }

    /// Describes a message for a report.
    pub(super) fn describe(&self, id: MessageId) -> String {
        let Published { message: Message { publisher, topic, qos, .. }, operation, .. } = &self.messages[id];
        format!("message {id} ({topic}, QoS {qos}, sent by {} during operation {operation})", name(*publisher))
    }

    fn session(&mut self, client: ClientId) -> &mut Session {
        &mut self.sessions[self.current[&client]]
    }

    fn connected(&mut self, client: ClientId, clean_start: bool, present: bool, user: u32, uncertain: bool) {
        let previous = self.current.get(&client).map(|index| &self.sessions[*index]);
        let resumable = previous.filter(|session| session.is_persistent() && !clean_start && session.user == user);
        let may_resume = resumable.is_some();
        let must_resume = resumable.is_some_and(|session| !session.ended);
        let detail = || format!("Session Present is {present} during operation {}", self.operation);

        if must_resume && !present {
            self.violations.add(Rule::SessionLost, name(client), detail);
        } else if present && !may_resume && !uncertain {
            self.violations.add(Rule::SessionInherited, name(client), detail);
        }

        // An inherited session continues, so that its subscriptions cause no further reports.
        if !(present && previous.is_some() && (may_resume || !uncertain)) {
            if let Some(previous) = self.current.insert(client, self.sessions.len()) {
                let session = &mut self.sessions[previous];
                session.ended = true;
                session.subscriptions.iter_mut().for_each(|one| one.may.end = one.may.end.min(self.now));
            }

            let ended = CLIENTS[client].tenant && user < self.users_deleted;
            self.sessions.push(Session { client, ended, ..Session::default() });
        }

        let now = self.now;
        self.session(client).user = user;
        self.session(client).connections.push(now..NEVER);
    }

    fn received(&mut self, client: ClientId, id: MessageId, qos: u8, retain: bool) {
        let index = self.current[&client];
        let described = self.describe(id);
        let session = &mut self.sessions[index];
        let Published { message, sent, .. } = &self.messages[id];
        let is_first = session.received.insert(id);

        let sources = session.sources(message, *sent);
        let Some(&group) = sources.first() else {
            let is_subscribed = session.matching(&message.topic, *sent).next().is_some();
            let rule = if is_subscribed { Rule::Unwanted } else { Rule::NotSubscribed };
            return self.violations.add(rule, name(client), || described);
        };

        let is_exactly_once = qos == 2 && !retain && session.is_persistent() && CLIENTS[message.publisher].persistent;

        // Each attempt to connect may leave the same will, and an unconfirmed one is reissued if its node fails.
        let is_repeated_will = message.will && (self.messages[id].attempts > 1 || self.round.disturbed);

        // A member that has changed its group may get a copy from each, and a delivery does not name its group.
        let is_checked = is_exactly_once && !is_repeated_will && sources.len() == 1;
        if is_checked && !self.exactly_once.insert((id, Recipient::new(index, group))) {
            self.violations.add(Rule::Duplicated, group.map_or_else(|| name(client), group_name), || described.clone());
        }

        if let Some(will) = self.round.wills.get(&id).filter(|will| !session.received.contains(will)) {
            self.round.overtaken.insert((*will, index));
        }

        // A will that waited in the inbox of an offline client may follow a live message of QoS 0.
        if is_first && self.round.overtaken.contains(&(id, index)) && session.is_connected(&(*sent..self.now)) {
            self.round.will_order.add(Rule::WillOrder, name(client), || described);
        }
    }

    fn doubt_denied(&mut self) {
        for subscription in self.sessions.iter_mut().flat_map(|session| &mut session.subscriptions) {
            if self.round.denied.iter().any(|topic| subscription.matches(topic)) {
                subscription.must.end = subscription.must.end.min(self.now);
            }
        }
    }

    fn checkpoint(&mut self, counters: Counters) {
        self.violations.merge(self.account(&counters));
        for (index, stragglers) in self.stragglers().into_iter().enumerate() {
            let session = &mut self.sessions[index];
            session.extra_load = stragglers;
            session.dropped = counters.sessions.get(&session.client).copied().unwrap_or(0);

            for subscription in &mut session.subscriptions {
                if self.round.denied.iter().any(|topic| subscription.matches(topic)) {
                    subscription.resume(self.now);
                }
            }
        }

        let next = Round { first_message: self.messages.len(), counters_before: counters, ..Round::default() };
        let round = std::mem::replace(&mut self.round, next);
        if !round.disturbed {
            self.violations.merge(round.will_order);
        }
    }
}
