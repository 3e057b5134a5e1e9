//! Remembers the filters of a source's earlier settings, because MQTT cannot list the subscriptions of a session.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

const FILTERS_MAX: usize = 400;
/// The filters are stored in one proposal.
const BYTES_MAX: usize = 1 << 20;
/// A broker may close the connection instead of refusing an UNSUBSCRIBE.
const ATTEMPTS_MAX: u8 = 3;

/// The filters of one session. Clones share them.
#[derive(Clone, Default)]
pub struct FilterHistory {
    /// The filters that the session may have, each with the number of attempts to unsubscribe it.
    known: Arc<Mutex<BTreeMap<String, u8>>>,
    /// The earlier filters, while added ones wait for their first SUBACK.
    before_addition: Arc<Mutex<Option<Vec<String>>>>,
}

impl FilterHistory {
    /// Returns the filters that the session may have.
    #[must_use]
    pub fn filters(&self) -> Vec<String> {
        self.known.lock().keys().cloned().collect()
    }

    pub fn remember(&self, filters: &[String]) {
        let mut known = self.known.lock();
        for filter in filters {
            let bytes = filter.len() + known.keys().map(String::len).sum::<usize>();
            if known.len() < FILTERS_MAX && bytes <= BYTES_MAX {
                known.insert(filter.clone(), 0);
            }
        }
    }

    /// Remembers the filters of a new connection. Returns the earlier ones, if any of these is known to be new.
    pub(super) fn begin_subscribing(&self, filters: &[String]) -> Option<Vec<String>> {
        let earlier = self.filters();
        self.remember(filters);

        let has_added = !earlier.is_empty() && self.filters() != earlier;
        let mut before = self.before_addition.lock();
        if has_added && before.is_none() {
            *before = Some(earlier);
        }

        before.clone()
    }

    pub(super) fn finish_subscribing(&self) {
        *self.before_addition.lock() = None;
    }

    /// Returns the filters to unsubscribe, and counts an attempt for each.
    pub(super) fn begin_removal(&self, current: &[String]) -> Vec<String> {
        let mut known = self.known.lock();
        let mut removed = Vec::new();
        known.retain(|filter, attempts| {
            if !current.contains(filter) {
                removed.push(filter.clone());
                *attempts += 1;
            }
            *attempts < ATTEMPTS_MAX
        });

        removed
    }

    pub(super) fn forget(&self, filter: &str) {
        self.known.lock().remove(filter);
    }
}
