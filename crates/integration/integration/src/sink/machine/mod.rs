//! The decisions of the sink loop, as a state machine without I/O or a clock.
//!
//! The caller carries out [`Machine::next_action`] and the removals, and passes the results to [`Machine::handle`].

mod batches;
mod outcomes;
mod reads;
mod removals;
#[cfg(test)]
mod tests;

use super::{
    key::{Cause, Class, State},
    key_hash::key_of,
    keys::Keys,
    pacing::Pacing,
    progress::{Progress, Removal},
    refusals::RefusalPolicy,
    render::Renderer,
    retained_order::RetainedOrder,
    sender::Sent,
    triage::Triage,
};
use rollcall_inbox::SpoolPosition;
use rollcall_resources::integration::{CompiledSink, ConnectorError, SinkRecord};
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    mem,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

pub(super) const PAGE_BYTES: usize = 1 << 20;
/// How long reads may delay a batch or a commit.
pub(super) const READ_TIME_MAX: Duration = Duration::from_millis(100);
/// The interval of the maintenance while keys wait: checking their timers, deferring, counting and compacting.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// How often the connection is checked while there is nothing to send.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A congestion that lasts this long is reported as the sink's failure.
const CONGESTION_REPORT_DELAY: Duration = Duration::from_secs(3);

/// All stored records from the sequence number `from` up to `end`, with their positions.
pub(super) struct Page {
    pub(super) from: u64,
    pub(super) records: Vec<(SpoolPosition, EncodedRecord)>,
    pub(super) end: SpoolPosition,
}

impl Page {
    pub(super) fn new(from: SpoolPosition, stored: Vec<EncodedRecord>) -> Self {
        let mut page = Page { from: from.sequence, records: Vec::with_capacity(stored.len()), end: from };
        for record in stored {
            let end = page.end.after(&record);
            page.records.push((mem::replace(&mut page.end, end), record));
        }
        page
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RetrySpoolState {
    /// Some nodes cannot store one yet.
    Unsupported,
    /// During a scan or a compaction, no record is deferred or read from it.
    Locked,
    Open,
}

pub(super) enum Event<'a> {
    RetrySpool(RetrySpoolState),
    /// A checkpoint names all keys that may be in the retry spool, so the others need not wait for its scan.
    Checkpoint(HashSet<u64>),
    /// The scan has found a record that an earlier loop deferred. It is `None` if it cannot be rendered.
    Inherited {
        sequence: u64,
        record: Option<&'a SinkRecord>,
    },
    ScanFinished,
    Read {
        page: Page,
        renderer: &'a Renderer,
        unix_ms: u64,
    },
    Sent {
        sent: Sent,
        delivered_elsewhere: u64,
        unix_ms: u64,
    },
    /// The result of a connection check, or the error of a read.
    Checked(Result<(), ConnectorError>),
    /// A removal from the sink's spool was applied.
    Removed(&'a Removal),
}

pub(super) enum Action {
    /// A position before the head is in the retry spool.
    Read {
        from: SpoolPosition,
        bytes_max: usize,
    },
    Send {
        batch: Vec<SinkRecord>,
        is_retry: bool,
    },
    Check,
    Wait(Instant),
}

/// The times of one congested receiver.
struct Congestion {
    since: Instant,
    progress_at: Instant,
    due: Instant,
}

pub(super) struct Machine {
    settings: Arc<CompiledSink>,
    /// Set for a republish sink with more than one topic.
    passes_busy_keys: bool,
    pub(super) keys: Keys,
    pub(super) progress: Progress,
    pub(super) retained: RetainedOrder,
    pacing: Pacing,
    triage: Triage,
    refusals: RefusalPolicy,
    congestions: BTreeMap<Class, Congestion>,
    retry_spool: RetrySpoolState,
    /// Every record before it is settled or belongs to a key in the table.
    pub(super) read_position: SpoolPosition,
    /// Set if the machine may be wrong about the stored records, and must be replaced.
    pub(super) is_stale: bool,
    /// Set while a republish sink stores its progress before it stops.
    pub(super) is_closing: bool,
    turns: batches::Turns,
    timers: removals::Timers,
    /// The number of records that are in flight after their batch has returned.
    stragglers: usize,
    /// Allows one read beyond the limit after a failed retry. Only another record can show that the target works.
    may_probe: bool,
    /// The error of the last attempt.
    error: Option<String>,
    pub(super) is_report_due: bool,
    check_at: Instant,
}

impl Machine {
    pub(super) fn new(settings: Arc<CompiledSink>, head: SpoolPosition, pacing: Pacing, now: Instant) -> Self {
        let mut progress = Progress::default();
        progress.advance(head);
        Machine {
            passes_busy_keys: settings.published_filter().is_some_and(|filter| filter.contains(['+', '#'])),
            retained: RetainedOrder::new(&settings),
            settings,
            keys: Keys::default(),
            progress,
            pacing,
            triage: Triage::default(),
            refusals: RefusalPolicy::default(),
            congestions: BTreeMap::new(),
            retry_spool: RetrySpoolState::Open,
            read_position: head,
            is_stale: false,
            is_closing: false,
            turns: batches::Turns::default(),
            timers: removals::Timers::new(now),
            stragglers: 0,
            may_probe: false,
            error: None,
            is_report_due: false,
            check_at: now,
        }
    }

    /// Continues after another machine on the same spool.
    pub(super) fn take_over(&mut self, previous: Machine) {
        self.progress.delivered_earlier = previous.delivered_ahead().split_off(&self.progress.head.sequence);
        let is_skip = previous.progress.head != self.progress.head;
        self.pacing.inherit(previous.pacing, is_skip);
        self.error = previous.error;
        self.is_report_due = is_skip;
        self.retained = previous.retained;
    }

    /// Returns the delivered records that the next machine need not repeat.
    pub(super) fn delivered_ahead(&self) -> BTreeSet<u64> {
        let own = self.progress.delivered_ahead().take_while(|_| !self.is_stale);
        own.chain(self.progress.delivered_earlier.iter().copied()).collect()
    }

    pub(super) fn handle(&mut self, event: Event<'_>, now: Instant) {
        if !self.has_waiting_keys() {
            self.timers.waiting_since = now;
        }

        match event {
            Event::RetrySpool(state) => self.retry_spool = state,
            Event::Checkpoint(ids) => {
                for id in ids {
                    self.keys.update(id, |key| key.state = State::Waiting { until: None, cause: Cause::Scan });
                }
            }
            Event::Inherited { sequence, record } => self.inherit(sequence, record),
            Event::ScanFinished => self.finish_scan(),
            Event::Read { page, renderer, unix_ms } if page.from < self.read_position.sequence => {
                self.reload(page, renderer, unix_ms);
            }
            Event::Read { page, renderer, unix_ms } => self.add_new(page, renderer, unix_ms),
            Event::Sent { sent, delivered_elsewhere, unix_ms } => {
                self.refusals.observe_connection(delivered_elsewhere, now);
                self.finish_send(sent, now, unix_ms);
            }
            Event::Checked(result) => {
                self.pacing.after_check(result.as_ref().err(), now);
                self.set_error(result.err(), now);
            }
            Event::Removed(removal) => self.finish_removal(removal, now),
        }

        self.track_congestions(now);
    }

    /// New records are read up to the sequence number `tail`. The keys of a returned batch are in flight.
    pub(super) fn next_action(&mut self, tail: u64, now: Instant) -> Action {
        if now < self.pacing.due() {
            return Action::Wait(self.pacing.due());
        }

        // This precedes the eviction, so that each reload leads to a batch.
        if let Some(action) = self.continue_turn(now) {
            return action;
        }

        self.keys.evict();
        self.keys.end_pauses(now);

        if let Some(action) = self.read_new(tail, now).or_else(|| self.next_turn(now)) {
            return action;
        }

        let until = if self.keys.failed_count() + self.stragglers > 0 {
            now + TICK
        } else if self.error.is_none() && now < self.check_at {
            self.check_at
        } else {
            return Action::Check;
        };

        Action::Wait(self.due_classes().map(|(due, _)| due).fold(until, Instant::min))
    }

    pub(super) fn has_waiting_keys(&self) -> bool {
        self.keys.failed_count() + self.stragglers + self.congestions.len() > 0
            || self.keys.has(&Class::Backlog)
            || self.progress.has_deferred()
    }

    /// Returns the error for the sink's status.
    pub(super) fn failure(&self, now: Instant) -> Option<&str> {
        let blocking = self.keys.oldest_failure().filter(|(sequence, _)| *sequence <= self.progress.first_pending());
        let congested = match self.congestions.iter().min_by_key(|(_, one)| one.since) {
            Some((Class::Receiver(reason), one)) if now - one.since >= CONGESTION_REPORT_DELAY => Some(&**reason),
            _ => None,
        };
        self.error.as_deref().or(blocking.map(|(_, reason)| reason)).or(congested)
    }

    /// Returns the positions and stored forms of a batch's retained records before the sequence number `end`.
    pub(super) fn retained_before(&self, batch: &[SinkRecord], end: u64) -> (Vec<usize>, Vec<EncodedRecord>) {
        let older = batch.iter().enumerate().filter(|&(_, one)| one.sequence < end && one.record.message.retain);
        let stored = |(index, one): (usize, &SinkRecord)| {
            let key = self.keys.get(key_of(one))?;
            Some((index, key.cached[key.index_of(one.sequence)?].stored.clone()))
        };
        older.filter_map(stored).unzip()
    }

    fn set_error(&mut self, error: Option<ConnectorError>, now: Instant) {
        self.error = error.map(|error| error.message);
        self.is_report_due = true;
        self.check_at = now + IDLE_CHECK_INTERVAL;
    }

    fn track_congestions(&mut self, now: Instant) {
        self.congestions.retain(|class, _| self.keys.has(class));
        for class in self.keys.receivers() {
            let due = now + batches::POLL_DELAY_MIN;
            self.congestions.entry(class.clone()).or_insert(Congestion { since: now, progress_at: now, due });
        }
    }
}
