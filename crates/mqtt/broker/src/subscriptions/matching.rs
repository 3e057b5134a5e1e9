//! Finds the local sessions whose subscriptions match a message.
//!
//! A *group* is a shared subscription, *plain* means non-shared, and a *condition* is a `$where` expression.

use crate::{
    client_session::ClientSession,
    subscriptions::{
        Inner, Subscriptions,
        options::{InboxSwitch, SubscriptionOptions},
    },
};
use parking_lot::RwLockReadGuard;
use rollcall_contracts::{NodeDelivery, is_event_topic, subject_of_event};
use rollcall_routing::{Affinity, ConditionCheck, MatchedFilter, SubscriptionCondition};
use rollcall_topic_cache::{Generation, Key, TopicCache, Versioned};
use rollcall_types::{Message, QoS};
use smallvec::SmallVec;
use std::{
    cell::{LazyCell, RefCell},
    collections::BTreeSet,
    num::NonZeroU32,
    sync::{Arc, atomic::Ordering},
};

/// A topic that matches more filters than this is not cached.
const CACHED_FILTERS_MAX: usize = 32;

thread_local! {
    static FILTERS: TopicCache<Generation, TopicFilters> = const { TopicCache::empty() };
}

/// The filters that match a topic. Their subscribers are not cached, so the cache keeps no session alive.
#[derive(Clone, Default)]
struct TopicFilters {
    plain: SmallVec<MatchedFilter, 4>,
    shared: SmallVec<MatchedFilter, 4>,
}

/// Returns the filters that match the topic. Each thread caches the result until the table's generation changes.
#[inline]
fn matching_filters(inner: &Versioned<Inner>, topic: &str) -> TopicFilters {
    let scope = 0; // The result depends only on the topic, so all entries share one scope.
    let key = Key::new(topic, scope, inner.generation());
    FILTERS.with(|cache| cache.get(&key)).unwrap_or_else(|| {
        let mut filters = TopicFilters::default();
        inner.table.for_each_filter(topic, |filter| filters.plain.push(filter));
        inner.shared.for_each_filter(topic, |filter| filters.shared.push(filter));

        if filters.plain.len() + filters.shared.len() <= CACHED_FILTERS_MAX {
            FILTERS.with(|cache| cache.insert(key, filters.clone()));
        }

        filters
    })
}

/// Most messages have one recipient on a node, which needs no allocation.
pub(crate) type MatchedSessions = SmallVec<MatchedSession, 1>;

/// A session that should receive a message. Its matching non-shared subscriptions are merged into one entry, and each
/// shared subscription has its own.
pub(crate) struct MatchedSession {
    pub(crate) session: Arc<ClientSession>,
    pub(crate) qos: QoS,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_ids: Vec<NonZeroU32>,
    /// The share key, if the match is a shared subscription.
    pub(crate) group: Option<Arc<str>>,
}

/// A non-shared subscription whose condition was too expensive to evaluate at once.
pub(crate) type Undecided = (MatchedSession, Arc<SubscriptionCondition>);

pub(crate) struct Matches {
    /// Each non-shared subscriber once, ordered by session number, followed by one member per shared subscription.
    pub(crate) sessions: MatchedSessions,
    pub(crate) undecided: Vec<Undecided>,
    /// True if any subscription matched or is undecided, even one that No Local excludes.
    pub(crate) matched: bool,
}

/// Sorts non-shared matches by session number, and merges those of the same session.
#[inline]
pub(crate) fn merge_by_session(matches: &mut MatchedSessions) {
    if matches.len() < 2 {
        return;
    }

    matches.sort_by_key(|matched| matched.session.number);

    // `dedup_by` passes each entry with the one kept before it, and removes the entry if the closure returns true.
    matches.dedup_by(|matched, kept| {
        let is_same = matched.session.number == kept.session.number;
        if is_same {
            kept.merge(matched);
        }
        is_same
    });
}

impl MatchedSession {
    #[inline]
    fn new(session: &Arc<ClientSession>, options: &SubscriptionOptions, group: Option<Arc<str>>) -> Self {
        MatchedSession {
            session: session.clone(),
            qos: options.matched_qos(),
            retain_as_published: options.retain_as_published,
            subscription_ids: options.subscription_id.map_or_else(Vec::new, |id| vec![id]),
            group,
        }
    }

    /// Merges another match of the same session into this one.
    fn merge(&mut self, other: &mut MatchedSession) {
        self.qos = self.qos.max(other.qos); // MQTT-3.3.4-2
        self.retain_as_published |= other.retain_as_published;
        self.subscription_ids.append(&mut other.subscription_ids);
    }
}

impl Inner {
    /// Chooses one member of each of these shared subscriptions, and appends it to `sessions`. `client_hash` is the
    /// hash of the publisher's client id.
    #[inline]
    fn add_chosen_members(&self, groups: &[u64], message: &Message, client_hash: u64, sessions: &mut MatchedSessions) {
        // All events about one client go to the same member. The payload is inspected only if there is a group.
        let affinity = LazyCell::new(|| affinity_of(message));
        for &group in groups {
            let member = self.groups.choose_by_affinity(group, message.qos, *affinity, client_hash);
            if let Some((session, options)) = member {
                sessions.push(MatchedSession::new(session, options, self.groups.name(group).cloned()));
            }
        }
    }
}

impl Subscriptions {
    /// Returns the local sessions that must receive the message. `recipients` says whether this node serves its
    /// non-shared subscribers, and which shared subscriptions it serves. `publisher` is needed for No Local.
    ///
    /// `check` evaluates conditions. An expensive condition of a non-shared subscription is returned as undecided. That
    /// of a shared subscription is always evaluated; see [`Self::check_shared_conditions`].
    pub(crate) fn matching_sessions(
        &self,
        message: &Message,
        check: &dyn ConditionCheck,
        publisher: Option<&ClientSession>,
        recipients: &NodeDelivery,
    ) -> Matches {
        let mut inner = self.inner.read();
        let filters = matching_filters(&inner, &message.topic);

        // Collect the non-shared subscriptions. Those with a condition are decided below.
        let mut sessions = MatchedSessions::new();
        let mut conditional_sessions = Vec::new();
        let mut has_match = false;
        if recipients.plain {
            inner.table.for_each_subscriber(&filters.plain, |subscriber, options| {
                let is_own_message =
                    options.no_local && publisher.is_some_and(|publisher| publisher.number == subscriber.0.number);
                let is_switching_to_inbox =
                    options.inbox_switch == InboxSwitch::Adding && message.qos > QoS::AtMostOnce;

                // No Local excludes the client's own messages. A subscription that is still being added to the inbox
                // gets no QoS 1 or 2 message from here. Both still count as a match.
                if is_own_message || is_switching_to_inbox {
                    has_match = true;
                    return;
                }

                let session = MatchedSession::new(&subscriber.0, options, None);
                match &options.condition {
                    None => sessions.push(session),
                    Some(condition) => conditional_sessions.push((session, condition.clone())),
                }
            });
        }

        // Collect the shared subscriptions that this node is to serve: those in `recipients.groups` and, if `except` is
        // set, all others that it does not list. The publisher's node has already evaluated the conditions of those in
        // `recipients.groups`. Any other condition is evaluated below.
        let mut groups = SmallVec::<u64, 4>::new();
        let mut conditional_groups = Vec::new();
        let serves_unlisted_groups = recipients.except.is_some();
        let serves_any_group = !recipients.groups.is_empty() || serves_unlisted_groups;
        if serves_any_group {
            inner.shared.for_each_subscriber(&filters.shared, |group, ()| {
                let Some(name) = inner.groups.name(*group).filter(|name| recipients.includes_group(name)) else {
                    return;
                };

                match inner.groups.condition(*group) {
                    Some(condition) if !recipients.groups.contains(name) => {
                        conditional_groups.push((*group, condition.clone()))
                    }
                    _ => groups.push(*group),
                }
            });
        }

        // Release the table's lock while the conditions are evaluated, because parsing a large payload takes long.
        let mut undecided = Vec::new();
        if !conditional_sessions.is_empty() || !conditional_groups.is_empty() {
            RwLockReadGuard::unlocked(&mut inner, || {
                groups.extend(
                    conditional_groups
                        .iter()
                        .filter(|(_, condition)| check.evaluate_now(condition))
                        .map(|(group, _)| *group),
                );

                for (session, condition) in conditional_sessions {
                    match check.try_evaluate(&condition) {
                        Some(true) => sessions.push(session),
                        Some(false) => {}
                        None => undecided.push((session, condition)),
                    }
                }
            });
        }

        // A session gets one copy for all its non-shared subscriptions.
        merge_by_session(&mut sessions);
        inner.add_chosen_members(&groups, message, recipients.client_hash, &mut sessions);

        has_match |= !sessions.is_empty() || !undecided.is_empty();
        Matches { sessions, undecided, matched: has_match }
    }

    /// Returns the sessions with a matching filter, including all members of shared subscriptions. Ignores conditions.
    pub(crate) fn possible_recipients(&self, topic: &str) -> Vec<Arc<ClientSession>> {
        let inner = self.inner.read();
        let mut sessions = Vec::new();
        inner.table.for_each_match(topic, |subscriber, _| sessions.push(subscriber.0.clone()));
        inner.shared.for_each_match(topic, |group, ()| {
            if let Some(name) = inner.groups.name(*group) {
                sessions.extend(inner.groups.sessions_of(name).cloned());
            }
        });

        sessions
    }

    /// Returns every member of the shared subscriptions that match the topic. Ignores conditions.
    pub(crate) fn all_members(&self, topic: &str) -> MatchedSessions {
        let inner = self.inner.read();
        let mut members = MatchedSessions::new();
        inner.shared.for_each_match(topic, |group, ()| {
            let all = inner.groups.members_of(*group).iter();
            members.extend(all.map(|(session, options)| MatchedSession::new(session, options, None)));
        });

        members
    }

    /// Returns true if `test` accepts a session with a non-shared subscription that overlaps one of the filters.
    pub(crate) fn any_overlapping(&self, filters: &[String], test: impl Fn(&Arc<ClientSession>) -> bool) -> bool {
        self.inner.read().table.any_overlapping(filters, |subscriber| test(&subscriber.0))
    }

    /// Returns the keys of up to `max` shared subscriptions whose filter overlaps one of `filters`, and that have a
    /// member for which `test` returns true.
    pub(crate) fn overlapping_groups(
        &self,
        filters: &[String],
        max: usize,
        test: impl Fn(&Arc<ClientSession>) -> bool,
    ) -> BTreeSet<Arc<str>> {
        let inner = self.inner.read();
        let found = RefCell::new(BTreeSet::<Arc<str>>::new());
        inner.shared.any_overlapping(filters, |group| {
            let mut found = found.borrow_mut();
            if let Some(key) = inner.groups.name(*group)
                && inner.groups.sessions_of(key).any(&test)
            {
                found.insert(key.clone());
            }

            // Returning true ends the search.
            found.len() >= max
        });

        found.into_inner()
    }

    /// Returns the keys of the session's shared subscriptions.
    pub(crate) fn share_keys_of(&self, session: &ClientSession) -> Vec<Arc<str>> {
        self.inner.read().groups.filters_of(session.number).to_vec()
    }

    /// Tries to evaluate the conditions of the shared subscriptions that match the topic. `check` records those that
    /// are too expensive to evaluate at once, so that the caller can evaluate them before it routes the message.
    #[inline]
    pub(crate) fn check_shared_conditions(&self, topic: &str, check: &dyn ConditionCheck) {
        if !self.has_shared_conditions.load(Ordering::SeqCst) {
            return;
        }

        let inner = self.inner.read();
        let mut conditions = Vec::new();
        let filters = matching_filters(&inner, topic);
        inner.shared.for_each_subscriber(&filters.shared, |group, ()| {
            conditions.extend(inner.groups.condition(*group).cloned())
        });
        drop(inner);

        for condition in &conditions {
            let _ = check.try_evaluate(condition);
        }
    }

    /// Returns the members that have an inbox, of all shared subscriptions that match the topic.
    pub(crate) fn members_with_inbox(&self, topic: &str) -> Vec<Arc<ClientSession>> {
        self.all_members(topic).into_iter().map(|member| member.session).filter(|member| member.has_inbox()).collect()
    }

    /// Returns up to `max` connected members of a shared subscription, and whether each reads it from an inbox.
    pub(crate) fn connected_members(&self, key: &str, max: usize) -> Vec<(Arc<ClientSession>, bool)> {
        let inner = self.inner.read();
        inner.groups.connected_members(key).take(max).map(|(member, has_inbox)| (member.clone(), has_inbox)).collect()
    }

    pub(crate) fn has_shared_match(&self, topic: &str) -> bool {
        let mut found = false;
        self.inner.read().shared.for_each_match(topic, |_, ()| found = true);
        found
    }

    /// Returns true if any local subscription matches the topic.
    pub(crate) fn has_match(&self, topic: &str) -> bool {
        let inner = self.inner.read();
        let mut found = false;
        inner.table.for_each_match(topic, |_, _| found = true);
        inner.shared.for_each_match(topic, |_, ()| found = true);
        found
    }

    /// Chooses a member of the shared subscription with the key `group`, after `tried` other members could not accept
    /// the message. `client_hash` is the hash of the publisher's client id.
    pub(crate) fn choose_member(
        &self,
        group: &Arc<str>,
        qos: QoS,
        client_hash: u64,
        tried: usize,
    ) -> Option<MatchedSession> {
        let inner = self.inner.read();
        let (session, options) = inner.groups.choose(inner.groups.number(group)?, qos, client_hash, tried)?;
        Some(MatchedSession::new(session, options, Some(group.clone())))
    }
}

/// If the message is an event about a client or a fleet, returns the hash of its id or name, which selects the
/// shared-subscription member. Returns `None` for other messages.
#[inline]
fn affinity_of(message: &Message) -> Option<Affinity> {
    if !is_event_topic(&message.topic) {
        return None;
    }

    subject_of_event(&message.payload).map(|subject| Affinity::of(&subject))
}
