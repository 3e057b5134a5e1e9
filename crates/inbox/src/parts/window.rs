//! The latest changes, each with its log entry, for those who follow the state.

use std::collections::VecDeque;

use rollcall_types::LogIndex;

/// Whoever is further behind reads everything again.
const CHANGES_MAX: usize = 65_536;

#[derive(Clone, Debug)]
pub(crate) struct Window<T> {
    changes: VecDeque<(LogIndex, T)>,
    /// All changes behind this entry are kept.
    begins_after: LogIndex,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        Window::beginning_after(LogIndex(0))
    }
}

impl<T> Window<T> {
    pub(crate) fn beginning_after(index: LogIndex) -> Self {
        Window { changes: VecDeque::new(), begins_after: index }
    }

    /// Returns the change that made room.
    pub(crate) fn push(&mut self, index: LogIndex, change: T) -> Option<T> {
        let oldest = if self.changes.len() == CHANGES_MAX { self.pop() } else { None };
        self.changes.push_back((index, change));
        oldest
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let (index, oldest) = self.changes.pop_front()?;
        self.begins_after = index;
        Some(oldest)
    }

    /// The entry of the latest change.
    pub(crate) fn last_index(&self) -> Option<LogIndex> {
        self.changes.back().map(|(index, _)| *index)
    }

    /// `None` when some are not kept any more.
    pub(crate) fn after(&self, after: LogIndex) -> Option<impl Iterator<Item = &(LogIndex, T)>> {
        let first = self.changes.partition_point(|(index, _)| *index <= after);
        (after >= self.begins_after).then(|| self.changes.range(first..))
    }
}
