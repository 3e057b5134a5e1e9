//! The law of the reference model: every acknowledged message is delivered, or dropped for a documented reason and counted.
//!
//! It is checked when the queues have drained. A client cannot see when a message enters or leaves a queue, so the model bounds
//! a queue from above: it may have held all that was possibly sent to it since the last checkpoint.

use super::history::{Counters, MessageId};
use super::plan::{CLIENTS, CONNECTED_EXTRA, QueueFull, name};
use super::reference::{Model, Published};
use super::session::{Group, NEVER, Session, Subscription, Time, covers, group_name};
use super::violation::{Rule, Violations};
use std::collections::BTreeMap;
use std::ops::Range;

/// Gets one copy of each message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recipient {
    Session(usize),
    Group(Group),
}

impl Recipient {
    pub(super) fn new(session: usize, group: Option<Group>) -> Self {
        group.map_or(Recipient::Session(session), Recipient::Group)
    }
}

/// A message that a recipient must get, unless it expires or a queue is full.
struct Debt {
    message: MessageId,
    /// It certainly goes through an inbox.
    durable: bool,
    /// A full queue rejects it instead of dropping it.
    protected: bool,
    /// The sessions that were certainly subscribed, and how many messages the queue of each certainly takes.
    capacities: Vec<(usize, usize)>,
}

/// Upper bounds of what entered the queues in this round.
struct Loads {
    sessions: Vec<usize>,
    /// The part that came through a shared subscription, by group and session.
    shared: BTreeMap<(Group, usize), usize>,
}

impl Model {
    /// The violations that a checkpoint with these counters would find.
    pub(super) fn account(&self, counters: &Counters) -> Violations {
        let mut violations = Violations::default();
        let loads = self.loads();
        let mut full = 0;
        let mut expired = 0;
        for (recipient, debts) in self.debts() {
            let (expiring, debts): (Vec<_>, Vec<_>) =
                debts.into_iter().partition(|debt| self.messages[debt.message].message.expires);
            expired += expiring.len();

            let mut dropped = 0;
            let mut dropped_by_inbox = 0;
            let mut debts: Vec<_> = debts.iter().map(|debt| (self.overflow(recipient, debt, &loads), debt)).collect();
            debts.sort_by_key(|(overflow, _)| *overflow);

            for (overflow, debt) in debts {
                if dropped < overflow {
                    dropped += 1;
                    dropped_by_inbox += usize::from(debt.durable);
                } else {
                    let detail = || format!("{}; full queues explain {overflow} drops", self.describe(debt.message));
                    violations.add(Rule::Lost, self.name(recipient), detail);
                }
            }

            full += dropped;
            if let Recipient::Session(index) = recipient
                && let Some(total) = counters.sessions.get(&self.sessions[index].client)
                && let counted = total.saturating_sub(self.sessions[index].dropped)
                && counted < dropped_by_inbox
            {
                let detail = || format!("{dropped_by_inbox} are missing, and dropped_messages grew by {counted}");
                violations.add(Rule::Uncounted, self.name(recipient), detail);
            }
        }

        let before = &self.round.counters_before;
        let full_counted = counters.full.saturating_sub(before.full);
        let expired_counted = counters.expired.saturating_sub(before.expired);
        if !self.round.disturbed && (full_counted < full || full_counted + expired_counted < full + expired) {
            violations.add(Rule::Uncounted, "rollcall_messages_dropped_total".to_owned(), || {
                format!(
                    "since message {}, {full} are missing from full queues and {expired} may have expired; \
                     it grew by {full_counted} and {expired_counted}",
                    self.round.first_message
                )
            });
        }

        violations
    }

    /// For each session, how many of this round's messages could still enter its queue.
    pub(super) fn stragglers(&self) -> Vec<usize> {
        let of_session = |session: &Session| {
            let is_pending = |(id, published): &(MessageId, &Published)| {
                session.possible(&published.message, published.sent).any(|subscription| {
                    let takers = if subscription.is_shared() { &self.sessions } else { std::slice::from_ref(session) };
                    !takers.iter().any(|taker| taker.received.contains(id))
                })
            };

            self.of_round().filter(is_pending).map(|(_, published)| published.attempts).sum()
        };

        self.sessions.iter().map(of_session).collect()
    }

    fn of_round(&self) -> impl Iterator<Item = (MessageId, &Published)> {
        self.messages.iter().enumerate().skip(self.round.first_message)
    }

    fn name(&self, recipient: Recipient) -> String {
        match recipient {
            Recipient::Session(index) => name(self.sessions[index].client),
            Recipient::Group(group) => group_name(group),
        }
    }

    /// What was owed and has not arrived.
    fn debts(&self) -> BTreeMap<Recipient, Vec<Debt>> {
        let mut debts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, published) in self.of_round() {
            let Published { message, sent, acknowledged, .. } = published;
            if *acknowledged == NEVER || message.qos == 0 || message.will && self.round.disturbed {
                continue;
            }

            let mut recipients: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (index, session) in self.sessions.iter().enumerate() {
                for one in session.possible(message, *sent) {
                    recipients.entry(Recipient::new(index, one.group)).or_default().push((index, one));
                }
            }

            for (recipient, candidates) in recipients {
                if !candidates.iter().any(|(index, _)| self.sessions[*index].received.contains(&id))
                    && let Some(debt) = self.debt(id, recipient, &candidates)
                {
                    debts.entry(recipient).or_default().push(debt);
                }
            }
        }

        debts
    }

    /// `None` if the message may be missing: no subscription certainly matched, or it may have ended with a session or a
    /// connection.
    fn debt(&self, message: MessageId, recipient: Recipient, candidates: &[(usize, &Subscription)]) -> Option<Debt> {
        let published = &self.messages[message];
        let routing = routing(published);
        let until_now = published.sent..NEVER;
        let is_certain = |one: &Subscription| {
            covers(&one.must, &routing) && one.verdicts(&published.message, routing.clone()).all(|accepts| accepts)
        };
        let certain: Vec<_> = candidates.iter().filter(|(_, one)| is_certain(one)).collect();

        let is_durable = |(index, one): &(usize, &Subscription), during: &Range<Time>| {
            self.sessions[*index].is_persistent() && !one.may_have_qos_0(during)
        };
        let durable = match recipient {
            Recipient::Session(_) => certain.iter().any(|candidate| is_durable(candidate, &routing)),
            // It can move between members at any time.
            Recipient::Group(_) => candidates.iter().all(|candidate| is_durable(candidate, &until_now)),
        };

        let keeps_it = |candidate: &(usize, &Subscription)| {
            let session = &self.sessions[candidate.0];
            let is_in_inbox = durable || matches!(recipient, Recipient::Group(_)) && is_durable(candidate, &until_now);
            !session.ended && (is_in_inbox || session.is_connected(&until_now))
        };
        if certain.is_empty() || !candidates.iter().all(keeps_it) {
            return None;
        }

        // A later message can push this one out.
        let at_risk = if self.queue_full == QueueFull::DropOldest { &until_now } else { &routing };
        let capacity = |(index, _): &&(usize, &Subscription)| {
            let has_extra = durable && self.sessions[*index].is_connected(at_risk);
            (*index, self.queue_limit + if has_extra { CONNECTED_EXTRA as usize } else { 0 })
        };
        let mut capacities: Vec<_> = certain.iter().map(capacity).collect();
        capacities.dedup();

        // A will has no publisher that could be rejected.
        let is_above_qos_0 = durable || candidates.iter().all(|(_, one)| !one.may_have_qos_0(&until_now));
        let protected = self.queue_full == QueueFull::Reject && is_above_qos_0 && !published.message.will;
        Some(Debt { message, durable, protected, capacities })
    }

    fn loads(&self) -> Loads {
        let sessions = self.sessions.iter().map(|session| session.extra_load).collect();
        let mut loads = Loads { sessions, shared: BTreeMap::new() };
        for (_, Published { message, sent, attempts, .. }) in self.of_round() {
            // A retained message can arrive both live and as a copy.
            let copies = attempts + usize::from(message.retain);
            for (index, session) in self.sessions.iter().enumerate() {
                for source in session.sources(message, *sent) {
                    loads.sessions[index] += copies;
                    if let Some(group) = source {
                        *loads.shared.entry((group, index)).or_default() += copies;
                    }
                }
            }
        }

        loads
    }

    /// How many messages like this one the recipient's queues can have dropped. A group drops only if all its members are full.
    fn overflow(&self, recipient: Recipient, debt: &Debt, loads: &Loads) -> usize {
        if debt.protected {
            return 0;
        }

        let mut offered = 0;
        let mut free = 0;
        for (index, capacity) in &debt.capacities {
            let own = match recipient {
                Recipient::Session(_) => loads.sessions[*index],
                Recipient::Group(group) => loads.shared[&(group, *index)],
            };
            offered = offered.max(own);
            free += capacity.saturating_sub(loads.sessions[*index] - own);
        }

        offered.saturating_sub(free)
    }
}

/// When an acknowledged message may have been matched and queued. A will, and QoS 2 of a persistent publisher, can reach an inbox
/// after the acknowledgement.
fn routing(Published { message, sent, acknowledged, .. }: &Published) -> Range<Time> {
    let is_deferred = message.will || message.qos == 2 && CLIENTS[message.publisher].persistent;
    *sent..if is_deferred { NEVER } else { *acknowledged }
}
