//! The positions of the recent feed entries that each reader needs, on one replica.
//!
//! An entry's readers are computed once. A repeated read therefore skips the same entries, and does not deliver an old
//! will to a subscription that was made since.

use rollcall_types::{Destination, Epoch, FeedPosition};
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::watch;

/// The maximum number of positions kept for one reader. A reader that is further behind receives all entries.
pub(super) const POSITIONS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct ReaderIndex {
    /// The entries up to this position are indexed. `None` while no replica is being indexed.
    through: Option<FeedPosition>,
    last_entry: FeedPosition,
    last_epoch: Epoch,
    /// The entries whose readers could not be determined.
    for_all: Positions,
    readers: BTreeMap<Destination, Reader>,
}

#[derive(Default)]
struct Reader {
    positions: Positions,
    /// The reader's poll ends when the index has reached this position.
    awaited: Option<FeedPosition>,
    /// Wakes the reader's poll. Dropping it ends that poll.
    poll: Option<watch::Sender<()>>,
}

#[derive(Default)]
struct Positions {
    complete_after: FeedPosition,
    ascending: VecDeque<FeedPosition>,
}

/// The entries after a cursor that one reader needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) positions: Vec<FeedPosition>,
    /// The reader's next cursor.
    pub(super) last: FeedPosition,
    /// Set if the feed has any entries after the cursor. All claims up to this epoch are at or before `last`.
    pub(super) passed_epoch: Option<Epoch>,
}

impl Positions {
    fn push(&mut self, position: FeedPosition) {
        if self.ascending.back() == Some(&position) {
            return;
        }
        if self.ascending.len() >= POSITIONS_MAX {
            self.complete_after = self.ascending.pop_front().unwrap_or(position);
        }
        self.ascending.push_back(position);
    }

    fn after(&self, cursor: FeedPosition) -> Option<impl Iterator<Item = FeedPosition>> {
        let start = self.ascending.partition_point(|position| *position <= cursor);
        (cursor >= self.complete_after).then(|| self.ascending.range(start..).copied())
    }
}

impl ReaderIndex {
    pub(super) fn starting_after(position: FeedPosition) -> Self {
        let for_all = Positions { complete_after: position, ..Positions::default() };
        ReaderIndex { through: Some(position), for_all, ..ReaderIndex::default() }
    }

    /// Adds the next entry of the feed. `None` stands for all readers.
    pub(super) fn push(&mut self, position: FeedPosition, epoch: Epoch, readers: Option<&[Destination]>) {
        self.last_entry = position;
        self.last_epoch = epoch.max(self.last_epoch);
        let Some(readers) = readers else { return self.for_all.push(position) };
        for reader in readers {
            self.readers.entry(*reader).or_default().positions.push(position);
        }
    }

    /// Records that all entries up to `through` have been pushed, and wakes the polls that they concern.
    pub(super) fn advance(&mut self, through: FeedPosition) {
        let before = self.through.replace(through);
        let has_grown = |positions: &Positions| positions.ascending.back().copied() > before;
        for Reader { positions, awaited, poll } in self.readers.values_mut() {
            let is_reached = awaited.take_if(|awaited| *awaited <= through).is_some();
            if let Some(poll) = poll
                && (is_reached || has_grown(positions) || has_grown(&self.for_all))
            {
                poll.send_replace(());
            }
        }
    }

    /// Registers a poll and ends the reader's previous one, so that abandoned polls do not accumulate.
    pub(super) fn begin_poll(&mut self, reader: Destination, awaited: Option<FeedPosition>) -> watch::Receiver<()> {
        let reader = self.readers.entry(reader).or_default();
        reader.awaited = awaited;
        reader.poll.insert(watch::Sender::new(())).subscribe()
    }

    pub(super) fn remove_readers(&mut self, has_departed: impl Fn(Destination) -> bool) {
        self.readers.retain(|reader, _| !has_departed(*reader));
    }

    /// Returns `None` if the index does not reach back to the cursor.
    pub(super) fn select(&self, reader: Destination, cursor: FeedPosition, limit: usize) -> Option<Selection> {
        let through = self.through?;
        let mut positions: Vec<_> = self.for_all.after(cursor)?.take(limit).collect();

        if let Some(reader) = self.readers.get(&reader) {
            positions.extend(reader.positions.after(cursor)?.take(limit));
        }

        positions.sort_unstable();
        positions.truncate(limit);

        let (last, epoch) = match positions.last() {
            Some(last) if positions.len() >= limit => (*last, Epoch::default()),
            // The cursor may come from a replica that is ahead of this one.
            _ => (through.max(cursor), self.last_epoch),
        };

        Some(Selection { positions, last, passed_epoch: (self.last_entry > cursor).then_some(epoch) })
    }
}
