//! Remembers the filters of a source's earlier settings, because MQTT cannot list the subscriptions of a session.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

const FILTERS_MAX: usize = 400;
/// The filters are stored in one proposal.
const BYTES_MAX: usize = 1 << 20;
/// A broker may close the connection instead of refusing an UNSUBSCRIBE.
const ATTEMPTS_MAX: u8 = 3;

/// The filters that the session may have, each with the number of attempts to unsubscribe it. Clones share them.
#[derive(Clone, Default)]
pub struct FilterHistory(Arc<Mutex<BTreeMap<String, u8>>>);

impl FilterHistory {
    /// Returns the filters that the session may have.
    #[must_use]
    pub fn filters(&self) -> Vec<String> {
        self.0.lock().keys().cloned().collect()
    }

    pub fn remember(&self, filters: &[String]) {
        let mut known = self.0.lock();
        for filter in filters {
            let bytes = filter.len() + known.keys().map(String::len).sum::<usize>();
            if known.len() < FILTERS_MAX && bytes <= BYTES_MAX {
                known.insert(filter.clone(), 0);
            }
        }
    }

    /// Returns the filters to unsubscribe, and counts an attempt for each.
    pub(super) fn begin_removal(&self, current: &[String]) -> Vec<String> {
        let (mut known, mut removed) = (self.0.lock(), Vec::new());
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
        self.0.lock().remove(filter);
    }
}
