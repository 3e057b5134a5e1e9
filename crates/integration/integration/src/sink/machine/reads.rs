//! Decides when to read new records, and gives the records of a page to their keys.
//!
//! Reading continues until the current keys have a batch. It thus passes any backlog of the other keys, which need only
//! a cursor.

use super::{Action, Machine, PAGE_BYTES, Page, RetrySpoolState};
use crate::sink::{
    key::{Cached, Cause, Class, Cursor, Failure, Key, State},
    key_hash::{NO_KEY, key_of},
    render::Renderer,
};
use rollcall_inbox::SpoolPosition;
use rollcall_resources::integration::SinkRecord;
use std::{mem, time::Duration};
use tokio::time::Instant;

const READ_BYTES_MIN: usize = 64 << 10;
/// What one page may add to the cache. A template can make a record much larger than it is stored.
const PAGE_MEMORY_MAX: usize = 4 << 20;
/// No new record is read while the cache has this size, or the current keys take half of it.
const CACHE_BYTES_MAX: usize = 64 << 20;
/// The limit while there is no retry spool.
const UNDEFERRED_BYTES_MAX: usize = 8 << 20;
/// Probes may exceed that limit and those for settled records by this factor.
const PROBE_FACTOR: usize = 2;
/// A triage reads beyond the next batch to find other keys, but sorts them for each batch.
const TRIAGE_RECORDS_MAX: usize = 20_000;
/// A key is busy if it has this fraction of the records and this much memory, once the sink lags by this time.
const BUSY_DIVISOR: u64 = 8;
const BUSY_BYTES_MIN: usize = 64 << 10;
const BUSY_LAG_MIN: Duration = Duration::from_millis(200);
const INHERITED_REASON: &str = "retrying records that failed earlier";

impl Machine {
    pub(super) fn read_new(&mut self, tail: u64, now: Instant) -> Option<Action> {
        if self.passes_busy_keys && self.has_full_batch() {
            self.find_busy_keys(now);
        }

        let (has_enough, mut bytes_max) = if self.reorders_keys() {
            (self.keys.current.records >= TRIAGE_RECORDS_MAX, PAGE_BYTES)
        } else {
            (self.has_full_batch(), self.pacing.size.bytes().max(READ_BYTES_MIN))
        };

        let memory = self.keys.cached.memory;
        let is_cache_full = memory >= CACHE_BYTES_MAX || self.keys.current.memory >= CACHE_BYTES_MAX / 2;
        if has_enough || is_cache_full || self.read_position.sequence >= tail {
            return None;
        }

        let is_blocked = self.retry_spool == RetrySpoolState::Unsupported && memory >= UNDEFERRED_BYTES_MAX;
        if is_blocked || self.is_too_far_ahead() {
            let has_space =
                memory < PROBE_FACTOR * UNDEFERRED_BYTES_MAX && self.settled_percent() < 100 * PROBE_FACTOR as u64;
            if !mem::take(&mut self.may_probe) || !has_space {
                return None;
            }
            bytes_max = READ_BYTES_MIN;
        }

        Some(Action::Read { from: self.read_position, bytes_max })
    }

    fn has_full_batch(&self) -> bool {
        let current = self.keys.current;
        current.records >= self.settings.batch_records || current.batch_bytes >= self.pacing.size.bytes()
    }

    /// Moves the keys that fill the spool to [`Class::Backlog`], where the others can pass them.
    fn find_busy_keys(&mut self, now: Instant) {
        let Some(oldest) = self.keys.front(&Class::Current).and_then(|key| key.cached.front()) else { return };
        if now.into_std() < oldest.record.received_at + BUSY_LAG_MIN && !self.keys.has(&Class::Backlog) {
            return;
        }

        let records_min = (self.read_position.sequence - oldest.start.sequence) / BUSY_DIVISOR;
        self.keys.update_where(
            |key| key.usage.memory >= BUSY_BYTES_MIN && key.usage.records as u64 >= records_min,
            |_, key| key.is_busy = true,
        );
    }

    /// Takes a page from the read position.
    pub(super) fn add_new(&mut self, page: Page, renderer: &Renderer, unix_ms: u64) {
        let memory_max = self.keys.cached.memory + PAGE_MEMORY_MAX;
        for (start, stored) in page.records {
            if self.keys.cached.memory >= memory_max {
                break;
            }

            self.read_position = start.after(&stored);
            if self.progress.delivered_earlier.contains(&start.sequence) {
                self.progress.settle(start, &stored);
                continue;
            }

            match renderer.render(start.sequence, &stored) {
                Ok(record) => self.keys.update(key_of(&record), |key| {
                    if key.cursor.is_some() || key.awaits_scan() {
                        key.leave_on_disk(start);
                    } else {
                        key.cache(Box::new(Cached { start, stored, size: record.size(), record }));
                    }
                }),
                Err(reason) => self.progress.reject(start, stored, reason, unix_ms),
            }
        }
    }

    /// Takes a page from before the read position. All keys whose cursors start in it cache their records.
    pub(super) fn reload(&mut self, page: Page, renderer: &Renderer, unix_ms: u64) {
        let Page { from, records, mut end } = page;
        let memory_max = self.keys.cached.memory + PAGE_MEMORY_MAX;
        let starts_before = |key: &Key, end: u64| {
            !key.awaits_scan() && key.cursor.is_some_and(|cursor| (from..end).contains(&cursor.from.sequence))
        };
        for (start, stored) in records {
            if self.keys.cached.memory >= memory_max || start.sequence >= self.read_position.sequence {
                end = start;
                break;
            }

            if self.progress.is_settled(start.sequence) {
                continue;
            }

            let rendered = renderer.render(start.sequence, &stored);
            let id = rendered.as_ref().map_or(NO_KEY, key_of);
            match (self.keys.owner(id, start.sequence), rendered) {
                // A read can clear the retain flag of a retried dead letter, and a template can make a key from that.
                (None, _) => self.is_stale |= start.sequence >= self.progress.head.sequence,
                (Some(key), _) if !starts_before(key, start.sequence + 1) => {}
                (Some(_), Ok(record)) => {
                    self.keys
                        .update(id, |key| key.cache(Box::new(Cached { start, stored, size: record.size(), record })));
                }
                (Some(_), Err(reason)) => self.progress.reject(start, stored, reason, unix_ms),
            }
        }

        let advance = |cursor: Cursor| (end.sequence <= cursor.last).then_some(Cursor { from: end, ..cursor });
        self.keys
            .update_where(|key| starts_before(key, end.sequence), |_, key| key.cursor = key.cursor.and_then(advance));
    }

    pub(super) fn inherit(&mut self, sequence: u64, record: Option<&SinkRecord>) {
        let id = record.map_or(NO_KEY, key_of);
        self.progress.add_deferred(id);
        if let Some(record) = record {
            self.retained.deferred(record);
        }

        self.keys.update(id, |key| {
            key.state = State::Waiting { until: None, cause: Cause::Scan };
            key.leave_on_disk(SpoolPosition { sequence, offset: 0 });
        });
    }

    /// The keys in the retry spool start as failed, so that their timeouts delay no other key.
    pub(super) fn finish_scan(&mut self) {
        self.keys.update_where(Key::awaits_scan, |id, key| {
            key.state = if id != NO_KEY && self.progress.is_deferred(id) {
                let failure = Failure { reason: INHERITED_REASON.to_owned(), ..Failure::default() };
                State::Waiting { until: None, cause: Cause::Failed(Box::new(failure)) }
            } else {
                State::Ready
            };
        });
    }
}
