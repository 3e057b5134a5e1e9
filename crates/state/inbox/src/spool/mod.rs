//! The replicated state of a group's spools: the backlogs of sinks, their dead letters, and the histories.
//!
//! The state has no entry per record. It assigns each record an offset, and the replica writes the record there in its
//! spool files. These types are stored, so add no fields, and add enum variants only at the end.

pub(crate) mod coverage;
pub(crate) mod pinned;
pub(crate) mod placement;
pub(crate) mod resync;
pub(crate) mod retries;
pub(crate) mod source_state;
mod transitions;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use rollcall_types::{EncodedRecord, FeedPosition, PartitionId};
use serde::{Deserialize, Serialize};

use coverage::{Coverage, CoverageChange};
use pinned::{PinnedChange, PinnedState};
use placement::{Placement, PlacementChange};
use resync::{ResyncUpdate, Resyncs, RuleHistory};
use source_state::SourceState;

/// A block of a history ends after this many bytes or this much time, whichever comes first.
const BLOCK_BYTES: u64 = 1 << 20;
const BLOCK_DURATION_MS: u64 = 600_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SpoolId {
    Sink(#[serde(deserialize_with = "crate::decoding::text")] Arc<str>),
    DeadLetters(Arc<str>),
    /// Holds the source's status, and the dead letters that are queued for a retry.
    Source(Arc<str>),
    MessageHistory,
    ConnectionHistory,
    /// The [`crate::Deferred`] records of a sink's failing keys. Added in storage format 8.
    Retries(Arc<str>),
    /// Its health is that of the source's retries. Added in storage format 8.
    SourceDeadLetters(Arc<str>),
    /// A checkpoint of the keys in a sink's retry spool, for the next leader. Added in storage format 8.
    RetryKeys(Arc<str>),
}

impl SpoolId {
    #[must_use]
    pub fn is_history(&self) -> bool {
        matches!(self, SpoolId::MessageHistory | SpoolId::ConnectionHistory)
    }

    /// Returns the spool into which [`Advance::moved`] records go.
    fn counterpart(&self) -> Option<SpoolId> {
        match self {
            SpoolId::Sink(name) | SpoolId::Retries(name) => Some(SpoolId::DeadLetters(name.clone())),
            SpoolId::DeadLetters(name) => Some(SpoolId::Sink(name.clone())),
            SpoolId::Source(name) => Some(SpoolId::SourceDeadLetters(name.clone())),
            SpoolId::SourceDeadLetters(name) => Some(SpoolId::Source(name.clone())),
            _ => None,
        }
    }
}

/// A position between two records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolPosition {
    /// The number of records before it.
    pub sequence: u64,
    /// The number of bytes before it.
    pub offset: u64,
}

impl SpoolPosition {
    #[must_use]
    pub fn after(self, record: &EncodedRecord) -> Self {
        SpoolPosition { sequence: self.sequence + 1, offset: self.offset + record.spool_bytes() }
    }
}

/// The state of a connection to an external system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    #[default]
    Connecting,
    Connected,
    Failing(String),
    /// Only for a retry spool, which has no connection: its records before this offset are moving to its tail.
    Compacting(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spool {
    /// Names the spool's files. A group never reuses a number.
    pub number: u64,
    /// The Unix time of the first export. With the number, it tells this spool from one in a restored cluster.
    pub created_ms: u64,
    /// The start of the first pending record.
    pub head: SpoolPosition,
    pub tail: SpoolPosition,
    /// The records before `head` that went to the dead letters, or from there back to the sink. For a source, the
    /// messages that it published.
    pub moved: u64,
    /// The records that were not stored. For a sink's dead letters, its records that expired. For a retry spool, the
    /// total of [`SpoolChange::Delivered`].
    pub dropped: u64,
    pub health: Health,
}

impl Spool {
    #[must_use]
    pub fn pending_records(&self) -> u64 {
        self.tail.sequence - self.head.sequence
    }

    #[must_use]
    pub fn pending_bytes(&self) -> u64 {
        self.tail.offset - self.head.offset
    }
}

/// Consecutive records of a history, and the range of their Unix times. It ends where the next block starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Block {
    start: SpoolPosition,
    earliest_ms: u64,
    latest_ms: u64,
}

/// One record for one or more spools.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Empty if `spools` is.
    #[serde(deserialize_with = "crate::decoding::value")]
    pub record: Arc<EncodedRecord>,
    pub unix_ms: u64,
    pub spools: Vec<SpoolId>,
    /// The spools that the proposer found full. They only count the record.
    pub dropped: Vec<SpoolId>,
}

/// Removes records from the head of a spool, if the head is still at `from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    pub spool: SpoolId,
    pub number: u64,
    pub from: SpoolPosition,
    pub to: SpoolPosition,
    /// Those of the removed records that become dead letters, or that return from the dead letters to their sink.
    pub moved: Vec<Arc<EncodedRecord>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpoolChange {
    Advance(Advance),
    /// Removes a spool, and the others of its sink or source, unless a record has arrived since the proposer saw `tail`.
    Remove {
        spool: SpoolId,
        tail: SpoolPosition,
    },
    /// Sets the health of a sink or source, and adds to the counters of a source.
    Report {
        spool: SpoolId,
        health: Health,
        published: u64,
        dropped: u64,
    },
    /// Stores the records for a range of a partition's feed, if the stored offset is `after`. `None` stands for no offset.
    Feed {
        partition: PartitionId,
        after: Option<FeedPosition>,
        through: Option<FeedPosition>,
        exports: Vec<Export>,
    },
    /// Applies the updates atomically with another change, if that succeeds. Without one, it fails if a list of clients
    /// does not fit. This variant and the next were added in storage format 8.
    Resync {
        with: Option<Box<SpoolChange>>,
        updates: Vec<ResyncUpdate>,
    },
    Coverage(CoverageChange),
    /// Advances a sink's spool, and counts this many of the removed records as expired. Added in storage format 8.
    AdvanceExpired(Advance, u64),
    /// Advances a sink's main spool or its retry spool, and appends some of the removed records to the retry spool.
    /// Added in storage format 8.
    Defer {
        advance: Advance,
        expired: u64,
        /// Each is an encoded [`crate::Deferred`].
        deferred: Vec<Arc<EncodedRecord>>,
    },
    /// Appends records, and counts those for which the proposer found no space. Added in storage format 8.
    Append {
        spool: SpoolId,
        records: Vec<Arc<EncodedRecord>>,
        dropped: u64,
    },
    /// Added in storage format 8.
    Pinned(PinnedChange),
    /// Replaces the state of the named source. Added in storage format 8.
    SourceState(Arc<str>, SourceState),
    /// Raises a sink's count of delivered records, to include those that are still stored behind a pending one. Added in
    /// storage format 8.
    Delivered {
        sink: Arc<str>,
        /// The number of the sink's main spool.
        number: u64,
        total: u64,
    },
    /// Replaces the rule history if it still equals `from`. Added in storage format 8.
    RuleHistory {
        from: RuleHistory,
        to: RuleHistory,
    },
    /// Changes the placement of the named sink. Added in storage format 8.
    Placement(Arc<str>, PlacementChange),
    /// Sets the fingerprint of the settings for which a sink's initial load was requested. It fails if that is stored
    /// already, so a repeated proposal starts no second load. Added in storage format 8.
    InitialLoad(Arc<str>, Option<u64>),
    /// Retries dead letters of which the rules have made more records than there were letters. The additional records
    /// follow the moved ones, and count as accepted. Added in storage format 8.
    AdvanceExpanded(Advance, Vec<Arc<EncodedRecord>>),
    /// Appends records from a backup, if the spool has `first` records so far. It has no effect if it has more, and fails
    /// if it has fewer. Added in storage format 11.
    Restore {
        spool: SpoolId,
        first: u64,
        records: Vec<Arc<EncodedRecord>>,
    },
}

impl SpoolChange {
    /// Adds the updates to this change.
    #[must_use]
    pub fn with_resyncs(self, updates: Vec<ResyncUpdate>) -> Self {
        if updates.is_empty() { self } else { SpoolChange::Resync { with: Some(Box::new(self)), updates } }
    }
}

/// A record that the replica must write to its spool files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpoolAppend {
    pub number: u64,
    pub offset: u64,
    pub record: Arc<EncodedRecord>,
}

/// All spools of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spools {
    by_id: BTreeMap<SpoolId, Spool>,
    /// The time index of each history.
    blocks: BTreeMap<SpoolId, VecDeque<Block>>,
    last_number: u64,
    /// How far the wills and events of each partition have been exported.
    feed_offsets: BTreeMap<PartitionId, FeedPosition>,
    /// Snapshots store this field and the following ones in sections of their own.
    #[serde(skip)]
    pub(crate) resyncs: Resyncs,
    #[serde(skip)]
    pub(crate) coverage: Coverage,
    #[serde(skip)]
    pub(crate) pinned: PinnedState,
    #[serde(skip)]
    pub(crate) sources: BTreeMap<Arc<str>, SourceState>,
    #[serde(skip)]
    pub(crate) rule_history: RuleHistory,
    #[serde(skip)]
    pub(crate) placements: BTreeMap<Arc<str>, Placement>,
    #[serde(skip)]
    pub(crate) initial_loads: BTreeMap<Arc<str>, u64>,
    /// What the current command has discarded. Empty between commands, and never stored.
    #[serde(skip)]
    pub(crate) losses: crate::losses::LossCounts,
}

impl Spools {
    #[must_use]
    pub fn rule_history(&self) -> &RuleHistory {
        &self.rule_history
    }

    /// Returns the fingerprint of the sink's last [`SpoolChange::InitialLoad`].
    #[must_use]
    pub fn initial_load(&self, sink: &str) -> Option<u64> {
        self.initial_loads.get(sink).copied()
    }

    #[must_use]
    pub fn resyncs(&self) -> &Resyncs {
        &self.resyncs
    }

    #[must_use]
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    #[must_use]
    pub fn source_state(&self, name: &str) -> Option<&SourceState> {
        self.sources.get(name)
    }

    #[must_use]
    pub fn all(&self) -> &BTreeMap<SpoolId, Spool> {
        &self.by_id
    }

    #[must_use]
    pub fn feed_offsets(&self) -> &BTreeMap<PartitionId, FeedPosition> {
        &self.feed_offsets
    }

    #[must_use]
    pub fn with_number(&self, number: u64) -> Option<&Spool> {
        self.by_id.values().find(|spool| spool.number == number)
    }

    /// Returns the offset from which a spool's bytes are needed: none of a removed spool, and all of a spool that this
    /// state does not know yet.
    #[must_use]
    pub fn needed_from(&self, number: u64) -> u64 {
        let absent = if number > self.last_number { 0 } else { u64::MAX };
        self.with_number(number).map_or(absent, |spool| spool.head.offset)
    }

    /// Returns offsets between which lie all records of a history from this range of Unix times.
    #[must_use]
    pub fn offsets_between(&self, id: &SpoolId, from_ms: u64, to_ms: u64) -> Range<u64> {
        let (Some(spool), Some(blocks)) = (self.by_id.get(id), self.blocks.get(id)) else { return 0..0 };
        let overlaps = |block: &Block| block.latest_ms >= from_ms && block.earliest_ms <= to_ms;
        let start_of = |index: usize| blocks.get(index).map_or(spool.tail, |block| block.start).offset;
        let found = blocks.iter().position(overlaps).zip(blocks.iter().rposition(overlaps));
        found.map_or(0..0, |(first, last)| start_of(first)..start_of(last + 1))
    }

    /// Returns the Unix time of a history's oldest block.
    #[must_use]
    pub fn earliest_ms(&self, id: &SpoolId) -> Option<u64> {
        self.blocks.get(id)?.front().map(|block| block.earliest_ms)
    }

    /// Returns the latest Unix time in a history's newest block.
    #[must_use]
    pub fn latest_ms(&self, id: &SpoolId) -> Option<u64> {
        self.blocks.get(id)?.back().map(|block| block.latest_ms)
    }

    /// Returns the command that removes the oldest blocks of a history until it fits this size, if there are any.
    #[must_use]
    pub fn trim(&self, id: &SpoolId, bytes_max: u64) -> Option<Advance> {
        let spool = self.by_id.get(id)?;
        let blocks = self.blocks.get(id)?;
        let fits = |block: &&Block| spool.tail.offset - block.start.offset <= bytes_max;
        let to = blocks.iter().find(fits).map_or(spool.tail, |block| block.start);
        let number = spool.number;
        let from = spool.head;
        (to != from).then(|| Advance { spool: id.clone(), number, from, to, moved: Vec::new() })
    }
}
