//! The topic filters that lead to a queue which is over half full, as the inbox groups announce them.

use parking_lot::RwLock;
use rollcall_filters::FilterTable;
use rollcall_types::InboxGroup;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub(crate) struct FillingQueues {
    /// Lets a publish skip the lock in the usual case.
    has_any: AtomicBool,
    filters: RwLock<FilterTable<InboxGroup, ()>>,
}

impl FillingQueues {
    pub(crate) fn set(&self, group: InboxGroup, filter: &str, is_filling: bool) {
        let mut filters = self.filters.write();
        if is_filling {
            filters.add(group, filter, ());
        } else {
            filters.remove(&group, filter);
        }

        self.has_any.store(!filters.is_empty(), Ordering::Release);
    }

    #[inline]
    pub(crate) fn matches(&self, topic: &str) -> bool {
        let mut is_found = false;
        if self.has_any.load(Ordering::Acquire) {
            self.filters.read().for_each_match(topic, |_, ()| is_found = true);
        }

        is_found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_matches_until_every_group_has_withdrawn_its_filter() {
        let queues = FillingQueues::default();
        let matches = || ["a/1", "b/1"].map(|topic| queues.matches(topic));

        queues.set(InboxGroup(0), "a/#", true);
        queues.set(InboxGroup(1), "a/#", true);
        queues.set(InboxGroup(0), "a/#", false);
        assert_eq!(matches(), [true, false]);

        queues.set(InboxGroup(1), "a/#", false);
        assert_eq!(matches(), [false, false]);
    }
}
