//! Maps filters to the sessions that subscribed to them. `trie.rs` stores and matches the filters.

use crate::{id_table::NONE, overlap::overlaps, subscribers::Subscribers, trie::Trie};

/// A set of subscriptions, for a caller that knows each session's filters itself. `S` is the session id and `O` holds
/// the subscription options.
///
/// Filters must be valid and not shared (`check_topic_filter`, `split_shared`). Matching follows at most two branches
/// per level. The table holds at most 2^32 - 3 filter levels.
#[derive(Clone, Debug)]
pub struct FilterTable<S, O> {
    pub(crate) filters: Trie,
    pub(crate) subscriber_slots: Vec<Subscribers<S, O>>,
    free_slots: Vec<u32>,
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

impl<S: Ord, O> Default for FilterTable<S, O> {
    fn default() -> Self {
        Self::with_seed(0)
    }
}

impl<S: Ord, O> FilterTable<S, O> {
    /// Creates an empty table. A secret seed prevents hash flooding, and results do not depend on it.
    #[must_use]
    pub fn with_seed(seed: u64) -> Self {
        FilterTable {
            filters: Trie::with_seed(seed),
            subscriber_slots: Vec::new(),
            free_slots: Vec::new(),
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

    /// Returns the number of different filters.
    #[must_use]
    pub fn filter_count(&self) -> usize {
        self.subscriber_slots.len() - self.free_slots.len()
    }

    /// Adds a subscription. If the session already has one with the same filter, replaces its options.
    pub fn add(&mut self, session: S, filter: &str, options: O) -> AddOutcome {
        self.add_to_trie(session, filter, options).map_or(AddOutcome::Replaced, |_| AddOutcome::New)
    }

    /// Returns the trie node at which the filter ends, if the subscription is new.
    pub(crate) fn add_to_trie(&mut self, session: S, filter: &str, options: O) -> Option<u32> {
        let node = self.filters.find_or_add(filter);
        let end = match self.filters.slot(node) {
            NONE => self.allocate_slot(node),
            end => end,
        };
        if self.subscriber_slots[end as usize].add(session, options) {
            return None;
        }

        self.subscriptions += 1;
        Some(node)
    }

    /// Removes a subscription. Returns false if it did not exist.
    pub fn remove(&mut self, session: &S, filter: &str) -> bool {
        self.remove_from_trie(session, filter).is_some()
    }

    /// Returns the trie node at which the filter ended, if the subscription existed.
    pub(crate) fn remove_from_trie(&mut self, session: &S, filter: &str) -> Option<u32> {
        let node = self.filters.find(filter).filter(|node| self.is_subscribed_at(*node, session))?;
        self.remove_subscriber(session, node);
        self.shrink_if_empty();
        Some(node)
    }

    pub(crate) fn shrink_if_empty(&mut self) {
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
        let mut found = false;
        let mut patterns = Vec::<Vec<&str>>::new();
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
    pub(crate) fn remove_subscriber(&mut self, session: &S, node: u32) {
        self.subscriptions -= 1;
        let end = self.filters.slot(node);
        self.subscriber_slots[end as usize].remove(session);
        if self.subscriber_slots[end as usize].is_empty() {
            self.filters.remove(node);
            self.free_slots.push(end);
        }
    }
}
