//! One key: its state and its pending records.

use super::refusals::Refusals;
use rollcall_inbox::SpoolPosition;
use rollcall_resources::integration::SinkRecord;
use rollcall_types::EncodedRecord;
use std::{collections::VecDeque, mem, sync::Arc};
use tokio::time::Instant;

#[derive(Default)]
pub(super) enum State {
    #[default]
    Ready,
    /// A key is in one request at a time, which keeps its order. When its `unanswered` records, up to the sequence
    /// number `last`, have their outcomes, it waits for `cause`, or is ready if there is none.
    InFlight { unanswered: usize, last: u64, cause: Option<Cause> },
    /// `until` is a delay that the target has requested. After that, the key waits for the turn of its [`Class`].
    Waiting { until: Option<Instant>, cause: Cause },
}

pub(super) enum Cause {
    /// Only the key's first record is retried.
    Failed(Box<Failure>),
    /// The receiver that the text names had no space. The key follows its pace until it has no more records.
    Congested(Arc<str>),
    /// The retry spool may have older records of the key, and is still being scanned.
    Scan,
}

#[derive(Default)]
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) refusals: Refusals,
    /// The round of its next retry. A round retries each failed key once.
    pub(super) round: u64,
}

/// A part of the queue. The classes take turns, so the keys of one cannot starve those of another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// Gets no turn. It is declared first, so that the queue starts with the next timer.
    Paused(Instant),
    /// Ready keys whose records are all cached. A healthy sink has no others.
    Current,
    /// Ready keys that are catching up.
    Backlog,
    Retry,
    Receiver(Arc<str>),
}

pub(super) struct Cached {
    /// The offset has no meaning once the record is deferred.
    pub(super) start: SpoolPosition,
    pub(super) stored: EncodedRecord,
    pub(super) record: SinkRecord,
    pub(super) size: usize,
}

impl Cached {
    pub(super) fn usage(&self) -> Usage {
        Usage { records: 1, batch_bytes: self.size, memory: self.size + self.stored.0.len() }
    }
}

/// An amount of cached records.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) records: usize,
    pub(super) batch_bytes: usize,
    pub(super) memory: usize,
}

impl Usage {
    pub(super) fn replace(&mut self, old: Usage, new: Usage) {
        self.records = self.records + new.records - old.records;
        self.batch_bytes = self.batch_bytes + new.batch_bytes - old.batch_bytes;
        self.memory = self.memory + new.memory - old.memory;
    }
}

/// The range in which a key's records are only on disk. Any part before the head is in the retry spool.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    pub(super) from: SpoolPosition,
    pub(super) last: u64,
}

#[derive(Default)]
pub(super) struct Key {
    pub(super) state: State,
    /// Its oldest pending records. Those of the cursor follow.
    pub(super) cached: VecDeque<Box<Cached>>,
    /// The start of the first cached record. Every update needs it, and reading the record would miss the CPU cache.
    cached_from: Option<SpoolPosition>,
    pub(super) cursor: Option<Cursor>,
    pub(super) usage: Usage,
    /// Its records arrive faster than the sink sends them.
    pub(super) is_busy: bool,
}

impl Key {
    /// Returns `None` if the key is not in the queue.
    pub(super) fn class(&self) -> Option<Class> {
        match &self.state {
            State::Ready if self.is_busy || self.cursor.is_some() => Some(Class::Backlog),
            State::Ready => Some(Class::Current),
            State::InFlight { .. } | State::Waiting { cause: Cause::Scan, .. } => None,
            State::Waiting { until: Some(until), .. } => Some(Class::Paused(*until)),
            State::Waiting { cause: Cause::Failed(_), .. } => Some(Class::Retry),
            State::Waiting { cause: Cause::Congested(receiver), .. } => Some(Class::Receiver(receiver.clone())),
        }
    }

    pub(super) fn failure(&self) -> Option<&Failure> {
        match &self.state {
            State::Waiting { cause: Cause::Failed(failure), .. }
            | State::InFlight { cause: Some(Cause::Failed(failure)), .. } => Some(failure),
            _ => None,
        }
    }

    pub(super) fn awaits_scan(&self) -> bool {
        matches!(self.state, State::Waiting { cause: Cause::Scan, .. })
    }

    /// Returns the position of its first pending record, or an earlier one if that record is not cached.
    pub(super) fn first(&self) -> Option<SpoolPosition> {
        self.cached_from.or(self.cursor.map(|cursor| cursor.from))
    }

    pub(super) fn index_of(&self, sequence: u64) -> Option<usize> {
        if self.cached_from?.sequence == sequence {
            return Some(0);
        }
        self.cached.binary_search_by_key(&sequence, |one| one.start.sequence).ok()
    }

    pub(super) fn contains(&self, sequence: u64) -> bool {
        self.cursor.is_some_and(|cursor| (cursor.from.sequence..=cursor.last).contains(&sequence))
            || self.index_of(sequence).is_some()
    }

    pub(super) fn cache(&mut self, record: Box<Cached>) {
        self.usage.replace(Usage::default(), record.usage());
        self.cached_from.get_or_insert(record.start);
        self.cached.push_back(record);
    }

    pub(super) fn remove(&mut self, index: usize) -> Option<Box<Cached>> {
        let record = self.cached.remove(index)?;
        self.cached_from = self.cached.front().map(|one| one.start);
        self.usage.replace(record.usage(), Usage::default());
        Some(record)
    }

    /// Extends the cursor to a record that follows all cached ones.
    pub(super) fn leave_on_disk(&mut self, start: SpoolPosition) {
        let cursor = self.cursor.get_or_insert(Cursor { from: start, last: start.sequence });
        cursor.last = cursor.last.max(start.sequence);
        if start.sequence < cursor.from.sequence {
            cursor.from = start;
        }
    }

    /// Drops its newest records from the cache, except for those in flight.
    pub(super) fn evict(&mut self, memory_max: usize) {
        while self.usage.memory > memory_max
            && let Some(start) = self.cached.back().map(|one| one.start)
            && !matches!(self.state, State::InFlight { last, .. } if start.sequence <= last)
        {
            self.remove(self.cached.len() - 1);
            self.leave_on_disk(start);
        }

        self.cached.shrink_to(2 * self.cached.len());
    }

    /// Puts its first `count` records in flight.
    pub(super) fn start_request(&mut self, count: usize) {
        let cause = match mem::take(&mut self.state) {
            State::Waiting { cause, .. } => Some(cause),
            _ => None,
        };
        self.state = State::InFlight { unanswered: count, last: self.cached[count - 1].start.sequence, cause };
    }

    /// Delays the next attempt of a waiting key, or ends that delay.
    pub(super) fn pause(&mut self, end: Option<Instant>) {
        if let State::Waiting { until, .. } = &mut self.state {
            *until = end;
        }
    }
}
