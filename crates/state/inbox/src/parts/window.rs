//! A bounded list of recent changes with their log indexes, for readers that follow the state incrementally.

use std::collections::VecDeque;

use rollcall_types::LogIndex;

/// A reader that lags by more changes than this must read the full state again.
const CHANGES_MAX: usize = 65_536;

#[derive(Clone, Debug)]
pub(crate) struct ChangeWindow<T> {
    changes: VecDeque<(LogIndex, T)>,
    /// The list contains every change after this log index.
    begins_after: LogIndex,
}

impl<T> Default for ChangeWindow<T> {
    fn default() -> Self {
        ChangeWindow::beginning_after(LogIndex(0))
    }
}

impl<T> ChangeWindow<T> {
    pub(crate) fn beginning_after(index: LogIndex) -> Self {
        ChangeWindow { changes: VecDeque::new(), begins_after: index }
    }

    /// Appends a change, and returns the oldest change if it was evicted.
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

    /// Returns the log index of the latest change.
    pub(crate) fn last_index(&self) -> Option<LogIndex> {
        self.changes.back().map(|(index, _)| *index)
    }

    /// Returns the changes after an entry, or `None` if some of them have been evicted.
    pub(crate) fn after(&self, after: LogIndex) -> Option<impl Iterator<Item = &(LogIndex, T)>> {
        let first = self.changes.partition_point(|(index, _)| *index <= after);
        (after >= self.begins_after).then(|| self.changes.range(first..))
    }
}
