//! The feed: a partition's ordered, bounded and replicated record of state transitions. Each consumer reads it with its
//! own cursor, which the feed does not track.

use crate::{ConnectionDetails, UnpackedConnectionDetails};
use rollcall_search::SortedList;
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, FeedPosition, LogIndex, Message, Owner, RealTime, Will,
};
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

/// Default limit on the number of entries in a partition's feed.
pub const FEED_ENTRIES_MAX_DEFAULT: u32 = 131_072;

/// Default limit on the age of feed entries: seven days, in milliseconds.
pub const FEED_AGE_MS_MAX_DEFAULT: u64 = 604_800_000;

/// One state transition and its position in the feed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FeedEntry {
    pub position: FeedPosition,
    /// Cluster time of the transition.
    pub at: ClusterTime,
    pub client_id: ClientId,
    /// Epoch of the affected connection.
    pub epoch: Epoch,
    /// The incarnation that holds or held the claim.
    pub owner: Owner,
    pub transition: Transition,
    /// Details of the connection that began or ended. `None` for a will, and for some entries of format version 1.
    pub facts: Option<ConnectionDetails>,
}

impl FeedEntry {
    /// Returns true if this entry is the claim that made `will` due. The claim's node then publishes the will as an
    /// ordinary message.
    #[must_use]
    pub fn triggered_will(&self, will: &FeedEntry) -> bool {
        matches!((&will.transition, &self.transition), (Transition::WillDue(_), Transition::Connected))
            && self.client_id == will.client_id
            && self.position.previous() == will.position
    }

    /// Returns the size of the parts that its client has chosen: the id, the user name and the will.
    #[must_use]
    pub fn content_bytes(&self) -> usize {
        let username = self.facts.as_ref().map_or("", ConnectionDetails::username);
        let will = self.transition.will().map_or(0, |will| message_bytes(&will.message));

        self.client_id.as_str().len() + username.len() + will
    }

    /// Returns the entry with its cluster times converted to real (wall-clock) time.
    #[must_use]
    pub fn in_real_time(self: &Arc<FeedEntry>, real_time: &RealTime) -> Arc<FeedEntry> {
        let connected_at = self.facts.as_ref().map(ConnectionDetails::connected_at);
        if real_time.for_display(self.at) == self.at && connected_at.is_none_or(|at| real_time.for_display(at) == at) {
            return Arc::clone(self);
        }

        let facts = self.facts.clone().map(|facts| {
            let facts = UnpackedConnectionDetails::from(facts);
            UnpackedConnectionDetails { connected_at: real_time.for_display(facts.connected_at), ..facts }.into()
        });

        Arc::new(FeedEntry { at: real_time.for_display(self.at), facts, ..FeedEntry::clone(self) })
    }
}

fn message_bytes(Message { topic, payload, properties, .. }: &Message) -> usize {
    let texts = [&properties.content_type, &properties.response_topic].into_iter().flatten().map(String::len);
    // Add 2 bytes per user property, so that one with an empty name and value also counts towards the size.
    let user = properties.user.iter().map(|(name, value)| name.len() + value.len() + 2);
    let data = properties.correlation_data.as_ref().map_or(0, Vec::len);
    topic.len() + payload.len() + data + texts.chain(user).sum::<usize>()
}

/// A change in a client's state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Transition {
    /// A claim was applied.
    Connected,
    /// The connection ended: released, displaced (`Takeovered`, `Discarded`), kicked, or lost with its node.
    Disconnected(DisconnectReason),
    /// The will of the connection with this entry's epoch must be published now.
    WillDue(Box<Will>),
    /// A fleet's alert was raised or cleared. The content is opaque to this crate, and the entry's epoch and owner are
    /// zero. Since format version 8.
    Alert(Box<[u8]>),
    /// The will of a takeover was not confirmed, so each node delivers it from the feed. The client may have connected
    /// again since. Since format version 8.
    WillReissued(Box<Will>),
}

impl Transition {
    /// Returns the will that is due or reissued.
    #[must_use]
    pub fn will(&self) -> Option<&Will> {
        match self {
            Transition::WillDue(will) | Transition::WillReissued(will) => Some(&**will),
            Transition::Connected | Transition::Disconnected(_) | Transition::Alert(_) => None,
        }
    }
}

/// The retained entries of a partition's feed. The oldest entries are evicted when the count limit is exceeded, or when
/// cluster time advances past their age limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Feed {
    pub(crate) entries_max: u32,
    pub(crate) entries: SortedList<Arc<FeedEntry>>,
    /// Position of the last entry appended, even if it has been evicted.
    pub(crate) last: Option<FeedPosition>,
    /// Position of the last evicted entry. A cursor before this position has missed entries.
    pub(crate) last_dropped: Option<FeedPosition>,
    /// Entries older than this many milliseconds are evicted.
    pub(crate) age_ms_max: u64,
}

/// The error for a feed read whose next entries have already been evicted. To recover, read the current state and
/// resume from its [`Feed::last_position`], or resume from `last_dropped` to read all retained entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the feed has dropped entries and now starts at {oldest_kept}")]
pub struct FeedGap {
    /// The oldest entry that can still be read. Equals `last_dropped` if the feed is empty.
    pub oldest_kept: FeedPosition,
    /// The position of the newest evicted entry. A read with this cursor returns the entries that the feed still holds.
    pub last_dropped: FeedPosition,
}

impl Feed {
    pub(crate) fn new(entries_max: u32, age_ms_max: u64) -> Feed {
        Feed { entries_max, entries: SortedList::default(), last: None, last_dropped: None, age_ms_max }
    }

    /// Returns up to `limit` entries after the cursor, oldest first. `None` reads from the beginning. The cursor need
    /// not be the position of an entry; a cursor past the end returns no entries.
    ///
    /// # Errors
    /// Returns [`FeedGap`] if entries after the cursor have been evicted. A cursor at the last evicted entry is still
    /// valid.
    pub fn after(&self, cursor: Option<FeedPosition>, limit: usize) -> Result<Vec<Arc<FeedEntry>>, FeedGap> {
        Ok(self.iter_after(cursor)?.take(limit).cloned().collect())
    }

    /// Like [`Feed::after`], but borrows the entries.
    pub(crate) fn iter_after(
        &self,
        cursor: Option<FeedPosition>,
    ) -> Result<impl Iterator<Item = &Arc<FeedEntry>>, FeedGap> {
        if let Some(last_dropped) = self.last_dropped
            && cursor.is_none_or(|cursor| cursor < last_dropped)
        {
            let oldest_kept = self.entries.first().map_or(last_dropped, |entry| entry.position);
            return Err(FeedGap { oldest_kept, last_dropped });
        }

        Ok(self.kept_after(cursor))
    }

    /// Iterates over the entries after the cursor that have not been evicted.
    pub(crate) fn kept_after(&self, cursor: Option<FeedPosition>) -> impl Iterator<Item = &Arc<FeedEntry>> {
        let start = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let at = self.entries.seek(start, |entry, cursor: FeedPosition| entry.position.cmp(&cursor));
        self.entries.iter_from(at)
    }

    /// Returns the position of the last entry appended, even if it has been evicted, or `None` if there never was one.
    /// A consumer that starts here sees all future entries.
    #[must_use]
    pub fn last_position(&self) -> Option<FeedPosition> {
        self.last
    }

    #[must_use]
    pub fn oldest_kept(&self) -> Option<FeedPosition> {
        self.entries.first().map(|entry| entry.position)
    }

    #[must_use]
    pub fn entries_max(&self) -> u32 {
        self.entries_max
    }

    /// Returns the time of the newest entry that a limit of `entries_max` would evict, or `None` if it would evict
    /// nothing.
    #[must_use]
    pub fn newest_evicted_by_limit(&self, entries_max: u32) -> Option<ClusterTime> {
        let beyond = self.entries.len().checked_sub(usize::try_from(entries_max).unwrap_or(usize::MAX))?;
        self.entries.iter().nth(beyond.checked_sub(1)?).map(|entry| entry.at)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Appends an entry to the feed. Its position is the log index plus an ordinal, which counts the feed entries of
    /// that index from 0. Positions always increase, even if `index` is lower than the previous one.
    pub(crate) fn push(
        &mut self,
        index: LogIndex,
        at: ClusterTime,
        client_id: ClientId,
        (epoch, owner): (Epoch, Owner),
        transition: Transition,
        facts: Option<ConnectionDetails>,
    ) -> Arc<FeedEntry> {
        let position = match self.last {
            Some(last) if last.index >= index => {
                FeedPosition { index: last.index, ordinal: last.ordinal.saturating_add(1) }
            }
            _ => FeedPosition { index, ordinal: 0 },
        };
        let entry = Arc::new(FeedEntry { position, at, client_id, epoch, owner, transition, facts });

        self.last = Some(position);
        self.entries.push(entry.clone());
        self.evict_over_limit();
        entry
    }

    /// Sets the entry limit and evicts the entries that exceed it.
    pub(crate) fn set_entries_max(&mut self, entries_max: u32) {
        self.entries_max = entries_max;
        self.evict_over_limit();
    }

    fn evict_over_limit(&mut self) {
        let entries_max = usize::try_from(self.entries_max).unwrap_or(usize::MAX);
        while self.entries.len() > entries_max {
            self.drop_oldest();
        }
    }

    /// Evicts the entries that exceed the age limit at `now`.
    pub(crate) fn evict_expired(&mut self, now: ClusterTime) {
        while self.entries.first().is_some_and(|oldest| now.since(oldest.at) > self.age_ms_max) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(dropped) = self.entries.pop_first() {
            self.last_dropped = Some(dropped.position);
        }
    }
}
