//! An in-memory window of the newest entries of one partition's feed. All readers on this node share it, whether or not
//! the partition has a local replica.

use rollcall_presence::FeedEntry;
use rollcall_types::FeedPosition;
use std::{collections::VecDeque, sync::Arc};

/// Holds the feed entries after `from`, up to and including `through`.
#[derive(Debug, Default)]
pub(crate) struct FeedWindow {
    /// The feed position after which the cached entries start. `None` until the task that reads the feed has reported
    /// its position.
    from: Option<FeedPosition>,
    entries: VecDeque<Arc<FeedEntry>>,
    through: FeedPosition,
}

/// The result of reading from a [`FeedWindow`].
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum WindowRead {
    /// The next entries, and the reader's new cursor.
    Entries(Vec<Arc<FeedEntry>>, FeedPosition),
    /// The reader's cursor is before the start of the window.
    BeforeWindow,
}

impl FeedWindow {
    /// Empties the window, because the next entries may not directly follow the current ones.
    pub(crate) fn reset(&mut self) {
        self.from = None;
        self.entries.clear();
    }

    /// Appends entries in order, and evicts the oldest ones if the window holds more than `most`.
    pub(crate) fn push(&mut self, entries: &[Arc<FeedEntry>], max: usize) {
        self.entries.extend(entries.iter().cloned());
        while self.entries.len() > max {
            if let Some(oldest) = self.entries.pop_front() {
                self.from = self.from.max(Some(oldest.position));
            }
        }

        if let Some(newest) = self.entries.back() {
            self.through = self.through.max(newest.position);
        }
    }

    /// Advances the end of the cached range to `position` without adding entries. Every feed entry up to it must be
    /// either cached or older than the cache.
    pub(crate) fn advance_to(&mut self, position: FeedPosition) {
        self.from.get_or_insert(position);
        self.through = self.through.max(position);
    }

    pub(crate) fn end(&self) -> Option<FeedPosition> {
        self.from.map(|_| self.through)
    }

    /// Returns up to `limit` entries after the cursor.
    pub(crate) fn read_after(&self, cursor: FeedPosition, limit: usize) -> WindowRead {
        if self.from.is_none_or(|from| cursor < from) {
            return WindowRead::BeforeWindow;
        }

        let start = self.entries.partition_point(|entry| entry.position <= cursor);
        let entries: Vec<_> = self.entries.range(start..).take(limit).cloned().collect();
        let through = match entries.last() {
            Some(last) if start + entries.len() < self.entries.len() => last.position,
            // A reader's cursor may be ahead of this node's cache of the feed, and must not move back.
            _ => self.through.max(cursor),
        };

        WindowRead::Entries(entries, through)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use proptest::prelude::*;
    use rollcall_presence::Transition;
    use rollcall_types::{ClientId, ClusterTime, Epoch, Incarnation, LogIndex, NodeId, Owner};

    fn at(index: u64, ordinal: u32) -> FeedPosition {
        FeedPosition { index: LogIndex(index), ordinal }
    }

    fn entry(position: FeedPosition) -> Arc<FeedEntry> {
        Arc::new(FeedEntry {
            position,
            at: ClusterTime(1),
            client_id: ClientId::new("a").unwrap(),
            epoch: Epoch(1),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
            transition: Transition::Connected,
            facts: None,
        })
    }

    fn positions(seen: WindowRead) -> Option<(Vec<FeedPosition>, FeedPosition)> {
        match seen {
            WindowRead::Entries(entries, through) => Some((entries.iter().map(|e| e.position).collect(), through)),
            WindowRead::BeforeWindow => None,
        }
    }

    #[test]
    fn a_reader_behind_the_window_is_notified_and_no_entry_is_skipped() {
        let mut window = FeedWindow::default();
        assert_eq!(window.read_after(at(5, 0), 10), WindowRead::BeforeWindow, "nothing is known yet");

        window.advance_to(at(5, u32::MAX));
        window.push(&[entry(at(7, 0)), entry(at(7, 1)), entry(at(9, 0))], 2);
        assert_eq!(positions(window.read_after(at(5, u32::MAX), 10)), None, "7.0 fell out");
        assert_eq!(positions(window.read_after(at(7, 0), 10)), Some((vec![at(7, 1), at(9, 0)], at(9, 0))));
        assert_eq!(positions(window.read_after(at(7, 0), 1)), Some((vec![at(7, 1)], at(7, 1))));

        window.advance_to(FeedPosition::end_of_entry(LogIndex(12)));
        assert_eq!(
            positions(window.read_after(at(9, 0), 10)),
            Some((vec![], FeedPosition::end_of_entry(LogIndex(12))))
        );
        assert_eq!(positions(window.read_after(at(20, 0), 10)), Some((vec![], at(20, 0))), "further than this node");
    }

    #[test]
    fn the_window_restarts_after_a_gap() {
        let mut window = FeedWindow::default();
        window.advance_to(at(5, 0));
        window.push(&[entry(at(6, 0))], 10);
        window.reset();
        window.push(&[entry(at(30, 0))], 10);
        assert_eq!(window.read_after(at(6, 0), 10), WindowRead::BeforeWindow, "what lies between is not known");

        window.reset();
        window.advance_to(at(40, 0));
        window.push(&[entry(at(41, 0))], 10);
        assert_eq!(window.read_after(at(30, 0), 10), WindowRead::BeforeWindow);
        assert_eq!(positions(window.read_after(at(40, 0), 10)), Some((vec![at(41, 0)], at(41, 0))));
    }

    proptest! {
        #[test]
        fn readers_of_any_pace_see_every_entry_once(
            steps in proptest::collection::vec((1_u64..4, 0_usize..4, any::<bool>()), 1..40),
            max in 1_usize..12,
            limit in 1_usize..5,
        ) {
            let mut window = FeedWindow::default();
            window.advance_to(at(0, u32::MAX));

            let mut all = Vec::new();
            let mut index = 0;
            let mut cursor = at(0, u32::MAX);
            let mut seen = Vec::new();
            for (ahead, count, reads) in steps {
                index += ahead;
                let entries: Vec<_> = (0..count).map(|o| entry(at(index, u32::try_from(o).unwrap()))).collect();
                all.extend(entries.iter().map(|e| e.position));
                window.push(&entries, max);
                window.advance_to(FeedPosition::end_of_entry(LogIndex(index)));

                if reads {
                    match window.read_after(cursor, limit) {
                        WindowRead::BeforeWindow => {
                            // From the whole feed, as far as the window's beginning at least.
                            seen = all.clone();
                            cursor = FeedPosition::end_of_entry(LogIndex(index));
                        }
                        WindowRead::Entries(entries, through) => {
                            prop_assert!(through >= cursor && entries.len() <= limit);
                            seen.extend(entries.iter().map(|e| e.position));
                            cursor = through;
                        }
                    }

                    let expected: Vec<_> = all.iter().copied().filter(|p| *p <= cursor).collect();
                    prop_assert_eq!(&seen, &expected);
                }
            }
        }
    }
}
