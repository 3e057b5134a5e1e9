//! The rules at their plainest: each session has full copies of its messages, and everything is found by search.

use std::collections::BTreeMap;

use rollcall_filters::filter_matches;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::world::*;

pub(crate) const MESSAGES_MAX: u32 = 4;
pub(crate) const BYTES_MAX: u64 = 600;

/// Its expiry counts from time 0.
pub(crate) type FullCopy = Item<Message>;

#[derive(Default)]
pub(crate) struct Naive {
    pub(crate) now: u64,
    pub(crate) sessions: BTreeMap<ClientId, Session>,
    pub(crate) orphans: Vec<FullCopy>,
    pub(crate) dropped_full: u64,
    pub(crate) dropped_expired: u64,
}

#[derive(Default)]
pub(crate) struct Session {
    began: Epoch,
    /// Of the connection.
    pub(crate) node: Option<NodeId>,
    ends_at: u64,
    pub(crate) subscriptions: BTreeMap<String, Subscription>,
    pub(crate) queue: Vec<FullCopy>,
    pub(crate) sent: u64,
    pub(crate) next: u64,
}

pub(crate) fn bytes_of(message: &Message) -> u64 {
    (message.topic.len() + message.payload.len() + 64) as u64
}

impl Session {
    fn lives(&self, now: u64) -> bool {
        self.node.is_some() || now < self.ends_at
    }

    fn has_room(&self, message: &Message) -> bool {
        let bytes: u64 = self.queue.iter().flat_map(|copy| &copy.message).chain([message]).map(bytes_of).sum();
        bytes <= BYTES_MAX && (self.node.is_some() || self.queue.len() < MESSAGES_MAX as usize)
    }

    /// False when it is dropped.
    fn deliver(&mut self, message: &Message, by: &[Subscription], now: u64) -> bool {
        let qos = by.iter().map(|one| one.qos).max().unwrap_or(AtMostOnce).min(message.qos);
        if qos == AtMostOnce || !self.has_room(message) {
            return qos == AtMostOnce;
        }

        let mut subscription_ids: Vec<_> = by.iter().filter_map(|one| one.subscription_id).collect();
        subscription_ids.sort();
        self.queue.push(Item {
            number: self.next,
            message: Some(message.clone()),
            qos,
            retain: message.retain && by.iter().any(|one| one.retain_as_published),
            subscription_ids,
            shared: (by[0].filter == JOBS).then(|| JOBS.into()),
            expires_in_ms: message.properties.expiry_s.map(|seconds| now + u64::from(seconds) * 1000),
            relay: None,
        });

        self.next += 1;
        true
    }

    pub(crate) fn report(&mut self, line: &Progress) {
        self.queue.retain(|copy| copy.number >= line.finished_below && !line.finished.contains(&copy.number));
        for copy in self.queue.iter_mut().filter(|copy| copy.qos == ExactlyOnce && line.received.contains(&copy.number))
        {
            copy.message = None;
            copy.shared = None;
            copy.expires_in_ms = None;
            copy.retain = false;
            copy.subscription_ids.clear();
        }
    }

    pub(crate) fn detach(&mut self, sent: u64, ends_at: u64) {
        if self.node.take().is_some() {
            self.sent = sent.clamp(self.sent, self.next);
            self.ends_at = ends_at;
        }
    }

    fn give_up(&mut self, goes: impl Fn(&FullCopy) -> bool) -> Vec<FullCopy> {
        self.queue.extract_if(.., |copy| goes(copy) && (copy.qos != ExactlyOnce || copy.number >= self.sent)).collect()
    }
}

impl Naive {
    /// Whether it is resumed.
    pub(crate) fn attach(&mut self, attach: &Attach, node: NodeId) -> bool {
        let found = self.sessions.get(&attach.client_id);
        let resumed = found.is_some_and(|session| session.began == attach.session && session.lives(self.now));
        if !resumed {
            self.end(&attach.client_id);
        }

        let session = self.sessions.entry(attach.client_id.clone()).or_default();
        session.detach(u64::MAX, 0);
        session.began = attach.session;
        session.node = Some(node);
        resumed
    }

    pub(crate) fn end(&mut self, client_id: &ClientId) {
        if let Some(mut session) = self.sessions.remove(client_id) {
            session.detach(u64::MAX, 0);
            self.orphans.extend(session.give_up(|copy| copy.shared.is_some()));
        }
    }

    pub(crate) fn publish(&mut self, Publish { message, publisher, to, .. }: &Publish) {
        let now = self.now;
        for (client_id, session) in self.sessions.iter_mut().filter(|(_, session)| session.lives(now)) {
            let is_own = publisher.as_ref().is_some_and(|(publisher, _)| publisher == client_id);
            let matches =
                |one: &&Subscription| filter_matches(&one.filter, &message.topic) && !(one.no_local && is_own);
            let by: Vec<_> = session.subscriptions.values().filter(matches).cloned().collect();
            self.dropped_full += u64::from(!session.deliver(message, &by, now));
        }

        let MemberChoice::ByHash(hash) = to.choice else { return };
        let members = self.sessions.iter_mut().filter(|(_, session)| {
            let is_member = session.subscriptions.get(JOBS).is_some_and(|one| one.qos != AtMostOnce);
            is_member && session.lives(now) && session.has_room(message)
        });

        let rank = |client_id: &ClientId| xxh3_64_with_seed(client_id.as_str().as_bytes(), hash);
        if let Some((_, member)) = members.max_by_key(|(client_id, member)| (member.node.is_some(), rank(client_id))) {
            member.deliver(message, &[member.subscriptions[JOBS].clone()], now);
        }
    }

    pub(crate) fn expire(&mut self) {
        let over: Vec<_> = self.sessions.keys().filter(|id| !self.sessions[*id].lives(self.now)).cloned().collect();
        over.iter().for_each(|client_id| self.end(client_id));
        for session in self.sessions.values_mut().filter(|session| session.node.is_none()) {
            let expired = session.give_up(|copy| copy.expires_in_ms.is_some_and(|at| at <= self.now));
            self.dropped_expired += expired.len() as u64;
        }
    }

    pub(crate) fn reassign(&mut self) {
        for session in self.sessions.values_mut().filter(|session| session.node.is_none()) {
            self.orphans.extend(session.give_up(|copy| copy.shared.is_some()));
        }
    }

    pub(crate) fn route(&self, filter: &str) -> Option<Route> {
        let has = |session: &&Session| session.subscriptions.get(filter).is_some_and(|one| one.qos != AtMostOnce);
        let all = self.sessions.values().filter(has).count();
        let (count, offline) = match self.sessions.values().filter(has).filter(|one| one.node.is_some()).count() {
            _ if filter != JOBS => (1, false),
            0 => (all, true),
            connected => (connected, false),
        };

        (all > 0).then(|| Route { filter: filter.into(), count: count as u32, offline })
    }
}
