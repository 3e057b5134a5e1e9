//! The subscription table, which maps filters to sessions and sessions to filters. `trie.rs` stores and matches the
//! filters.

use crate::{id_table::NONE, overlap::overlaps, session_filters::SessionFilters, subscribers::Subscribers, trie::Trie};
use std::{collections::BTreeMap, ops::Bound};

/// A set of subscriptions. `S` is the session id and `O` holds the subscription options.
///
/// Filters must be valid and not shared (`check_topic_filter`, `split_shared`). Matching follows at most two branches
/// per level. The table holds at most 2^32 - 3 filter levels.
#[derive(Clone, Debug)]
pub struct SubscriptionTable<S, O> {
    filters: Trie,
    subscriber_slots: Vec<Subscribers<S, O>>,
    free_slots: Vec<u32>,
    filters_by_session: BTreeMap<S, SessionFilters>,
    subscriptions: usize,
}

/// A filter that has matched a topic. It is valid only until its table changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MatchedFilter(u32);

/// The result of adding a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddOutcome {
    /// The session had no subscription with this filter.
    New,
    /// The session already had a subscription with this filter, and its options were replaced (MQTT-3.8.4-3).
    Replaced,
}

impl<S: Ord + Clone, O> Default for SubscriptionTable<S, O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: Ord + Clone, O> SubscriptionTable<S, O> {
    /// Creates an empty table with predictable hashes. Use [`SubscriptionTable::with_seed`] to prevent hash flooding.
    #[must_use]
    pub fn new() -> Self {
        Self::with_seed(0)
    }

    /// Creates an empty table. A secret seed prevents clients from choosing filters that cause hash collisions. Results
    /// do not depend on the seed.
    #[must_use]
    pub fn with_seed(seed: u64) -> Self {
        SubscriptionTable {
            filters: Trie::with_seed(seed),
            subscriber_slots: Vec::new(),
            free_slots: Vec::new(),
            filters_by_session: BTreeMap::new(),
            subscriptions: 0,
        }
    }

    /// Returns the total number of subscriptions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.subscriptions
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.subscriptions == 0
    }

    /// Returns the number of subscriptions of a session.
    #[must_use]
    pub fn count_of(&self, session: &S) -> usize {
        self.filters_by_session.get(session).map_or(0, SessionFilters::len)
    }

    /// Returns true if the session has a subscription with exactly this filter.
    #[must_use]
    pub fn has(&self, session: &S, filter: &str) -> bool {
        self.filters.find(filter).is_some_and(|node| self.is_subscribed_at(node, session))
    }

    /// Returns the options of the session's subscription with exactly this filter.
    #[must_use]
    pub fn options_of(&self, session: &S, filter: &str) -> Option<&O> {
        let node = self.filters.find(filter)?;
        self.subscriber_slots.get(self.filters.slot(node) as usize)?.get(session)
    }

    /// Returns a session's filters in sorted order.
    pub fn filters_of(&self, session: &S) -> impl Iterator<Item = String> {
        let nodes = self.filters_by_session.get(session).map(SessionFilters::nodes).unwrap_or_default();
        let mut filters: Vec<String> = nodes.into_iter().map(|node| self.filters.filter_text(node)).collect();
        filters.sort_unstable();
        filters.into_iter()
    }

    /// Returns each session that has at least one subscription.
    pub fn sessions(&self) -> impl Iterator<Item = &S> {
        self.filters_by_session.keys()
    }

    /// Like [`Self::sessions`], but starts after this session.
    pub fn sessions_after(&self, after: Option<&S>) -> impl Iterator<Item = &S> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.filters_by_session.range::<S, _>((start, Bound::Unbounded)).map(|(session, _)| session)
    }

    /// Returns the number of different filters.
    #[must_use]
    pub fn filter_count(&self) -> usize {
        self.subscriber_slots.len() - self.free_slots.len()
    }

    /// Adds a subscription. If the session already has one with the same filter, replaces its options.
    pub fn add(&mut self, session: S, filter: &str, options: O) -> AddOutcome {
        let node = self.filters.find_or_add(filter);
        let end = match self.filters.slot(node) {
            NONE => self.allocate_slot(node),
            end => end,
        };
        if self.subscriber_slots[end as usize].add(session.clone(), options) {
            return AddOutcome::Replaced;
        }
        self.filters_by_session
            .entry(session)
            .and_modify(|filters| filters.insert(node))
            .or_insert(SessionFilters::One(node));
        self.subscriptions += 1;
        AddOutcome::New
    }

    /// Removes a subscription. Returns false if it did not exist.
    pub fn remove(&mut self, session: &S, filter: &str) -> bool {
        let Some(node) = self.filters.find(filter).filter(|node| self.is_subscribed_at(*node, session)) else {
            return false;
        };
        if self.filters_by_session.get_mut(session).is_some_and(|filters| filters.remove(node)) {
            self.filters_by_session.remove(session);
        }
        self.remove_subscriber(session, node);
        self.shrink_if_empty();
        true
    }

    /// Removes all subscriptions of a session and returns their number.
    pub fn remove_all(&mut self, session: &S) -> usize {
        let nodes = self.filters_by_session.remove(session).map(|filters| filters.nodes()).unwrap_or_default();
        for node in &nodes {
            self.remove_subscriber(session, *node);
        }
        self.shrink_if_empty();
        nodes.len()
    }

    fn shrink_if_empty(&mut self) {
        if self.subscriptions == 0 && self.filters.has_allocated_nodes() {
            *self = Self::with_seed(self.filters.seed());
        }
    }

    /// Visits each subscription that matches a valid topic name. A session is visited once per matching filter.
    pub fn for_each_match<'a>(&'a self, topic: &str, mut visit: impl FnMut(&'a S, &'a O)) {
        self.for_each_filter(topic, |filter| self.for_each_subscriber(&[filter], &mut visit));
    }

    /// The first half of [`Self::for_each_match`], whose result a caller can reuse.
    pub fn for_each_filter(&self, topic: &str, mut visit: impl FnMut(MatchedFilter)) {
        if self.is_empty() {
            return;
        }
        self.filters.for_each_match(topic, |slot| {
            if slot != NONE {
                visit(MatchedFilter(slot));
            }
        });
    }

    /// The second half of [`Self::for_each_match`].
    #[inline]
    pub fn for_each_subscriber<'a>(&'a self, filters: &[MatchedFilter], mut visit: impl FnMut(&'a S, &'a O)) {
        for subscribers in filters.iter().filter_map(|filter| self.subscriber_slots.get(filter.0 as usize)) {
            subscribers.visit(&mut visit);
        }
    }

    /// Returns true if `test` accepts a session that subscribes to a topic that one of the filters matches. Filters with
    /// wildcards need a scan of the table.
    pub fn any_overlapping(&self, filters: &[String], test: impl Fn(&S) -> bool) -> bool {
        let (mut found, mut patterns) = (false, Vec::<Vec<&str>>::new());
        for filter in filters {
            if filter.contains(['+', '#']) {
                patterns.push(filter.split('/').collect());
            } else {
                self.for_each_match(filter, |session, _| found = found || test(session));
            }
        }
        if found || patterns.is_empty() {
            return found;
        }
        self.filters.any_filter(|levels, slot| {
            if patterns.iter().any(|pattern| overlaps(pattern, levels))
                && let Some(subscribers) = self.subscriber_slots.get(slot as usize)
            {
                subscribers.visit(&mut |session, _| found = found || test(session));
            }
            found
        })
    }

    fn is_subscribed_at(&self, node: u32, session: &S) -> bool {
        self.subscriber_slots.get(self.filters.slot(node) as usize).is_some_and(|end| end.has(session))
    }

    fn allocate_slot(&mut self, node: u32) -> u32 {
        let end = self.free_slots.pop().unwrap_or_else(|| {
            self.subscriber_slots.push(Subscribers::default());
            u32::try_from(self.subscriber_slots.len() - 1).unwrap_or(NONE)
        });
        self.filters.set_slot(node, end);
        end
    }

    /// Removes a session from the filter that ends at `node`, and frees the trie nodes that become unused.
    fn remove_subscriber(&mut self, session: &S, node: u32) {
        self.subscriptions -= 1;
        let end = self.filters.slot(node);
        self.subscriber_slots[end as usize].remove(session);
        if self.subscriber_slots[end as usize].is_empty() {
            self.filters.remove(node);
            self.free_slots.push(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_slots_are_reused() {
        let mut table = SubscriptionTable::<u8, ()>::new();
        table.add(1, "stays/+", ());
        for round in 0..100 {
            for filter in ["a", "a/b", "a/+/c", "a/#", "#"] {
                table.add(2, &format!("{round}/{filter}"), ());
            }
            assert_eq!(table.remove_all(&2), 5);
        }
        assert_eq!(table.subscriber_slots.len() - table.free_slots.len(), 1);
        assert!(table.subscriber_slots.len() <= 6);
        let (used, room) = table.filters.node_counts();
        assert!(used == 3 && room <= 12, "the root and two levels: {used} of {room}");
        assert_eq!(table.remove_all(&1), 1);
        assert_eq!(table.filters.node_counts(), (1, 1), "an empty table gives everything back");
    }
}
