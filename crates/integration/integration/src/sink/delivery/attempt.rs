//! Fills the window and starts the next batch, retry or connection check.

use super::{DEFER_INTERVAL, Delivery, read_error};
use crate::sink::{
    batch_size::INITIAL_BYTES,
    log::SinkLog,
    window::{BatchLimit, Defer},
};
use rollcall_contracts::mutants::Mutant;
use rollcall_inbox::Spool;
use rollcall_resources::integration::{BatchOutcome, HttpMode, SinkRecord, SinkTarget};
use rollcall_types::EncodedRecord;
use std::{io, mem, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The smallest read, and the size of a read beyond the limits of the read-ahead.
const READ_BYTES_MIN: usize = 64 << 10;
/// How far such reads may exceed the limits.
const PROBE_CAPACITY_FACTOR: usize = 2;
/// How far the read-ahead may exceed its limits because of a compaction, during which nothing is deferred.
const COMPACTION_CAPACITY_FACTOR: usize = 8;
/// How far it may exceed them to reach a key that has not failed, which then need not wait until records are deferred.
const SEARCH_CAPACITY_FACTOR: usize = 4;
/// The number of reads before one batch, while keys wait.
const READS_MAX: usize = 48;
/// A triage sorts the ready records for each batch, so it reads no further for more than these.
const TRIAGE_RECORDS_MAX: usize = 20_000;
const SEARCH_READ_BYTES: usize = 256 << 10;
/// A triage reads beyond the next batch, to find other keys.
const TRIAGE_READ_BYTES: usize = 1 << 20;
/// How long the lookahead runs between two batches.
const LOOKAHEAD_TIME_MAX: Duration = Duration::from_millis(100);
const LOOKAHEAD_READ_BYTES: usize = 1 << 20;

impl<L: SinkLog> Delivery<L> {
    /// Does the next read, send or check. If none is due, returns when one will be.
    pub(super) async fn attempt(&mut self, spool: &Spool) -> Option<Instant> {
        let (now, due) = (Instant::now(), self.attempts.due.max(self.paused_until));
        if now < due {
            return Some(due);
        }
        // In MQTT, the order across keys decides which message stays retained.
        let may_reorder = !matches!(self.settings.target, SinkTarget::Mqtt(_));
        let mut limit =
            BatchLimit { records: self.settings.batch_records, bytes: self.size.bytes(), may_reorder, is_probe: false };
        let read = match self.fill(spool, limit).await {
            Ok(has_read) => self.load(spool, limit).await.map(|has_loaded| has_read || has_loaded),
            Err(error) => Err(error),
        };
        let read = self.look_ahead(spool).await.and(read);
        let (has_ready, has_blocked) = (self.window.has_ready(), self.window.has_blocked());
        let can_retry = !self.sender.is_retrying() && self.window.has_retries(now);
        let is_retry = can_retry && now >= self.retries.due && !(self.was_retry && has_ready);
        if self.suspects_keys && self.window.triage.is_some() && (!is_retry || now < self.working_until) {
            // Only retries shrink further, while nothing is delivered. If the size was the cause, one of them succeeds.
            limit.bytes = limit.bytes.max(INITIAL_BYTES);
        }
        // In batch mode the connector probes, and smaller batches would need more requests.
        if !matches!(&self.settings.target, SinkTarget::Http(http) if matches!(http.mode, HttpMode::Batch)) {
            let records = self.rate_limit.records(is_retry);
            (limit.records, limit.is_probe) = (limit.records.min(records), records == 1);
        }
        if !is_retry && self.window.has_stragglers() {
            limit.bytes = limit.bytes.max(self.size.bytes_with_stragglers(now));
        }
        let lanes_due = self.window.lanes.due();
        let or_lanes = |due: Instant| Some(lanes_due.map_or(due, |other| other.min(due)));
        let is_lane_batch = !is_retry && lanes_due.is_some_and(|due| due <= now) && !(self.was_lane_batch && has_ready);
        match read {
            _ if is_lane_batch || is_retry || has_ready => {
                let batch = if is_lane_batch {
                    self.window.take_from_lanes(limit, now)
                } else {
                    self.window.take_batch(is_retry, limit)
                };
                self.was_lane_batch = is_lane_batch;
                self.send(spool, is_retry, batch).await;
            }
            Err(error) => self.finish_attempt(Some(read_error(error))),
            Ok(true) => {}
            Ok(false) if can_retry => return or_lanes(self.retries.due),
            Ok(false) if has_blocked => return or_lanes(now + DEFER_INTERVAL),
            Ok(false) if self.error.is_none() && now < self.check_at => return or_lanes(self.check_at),
            Ok(false) => {
                self.report_removed(spool);
                let result = self.sender.check().await;
                self.finish_attempt(result.err());
            }
        }
        None
    }

    /// Reads past the records of failing keys in one step, because each step may wait for a request and a commit.
    async fn fill(&mut self, spool: &Spool, limit: BatchLimit) -> io::Result<bool> {
        if !self.read(spool, limit).await? {
            return Ok(false);
        }
        for _ in 1..READS_MAX {
            if !self.needs_other_keys(limit) || !self.read(spool, limit).await? {
                break;
            }
        }
        Ok(true)
    }

    fn needs_other_keys(&self, limit: BatchLimit) -> bool {
        if !self.has_waiting_keys() || !self.log.can_defer() {
            return false;
        }
        if self.window.triage.is_some() {
            self.window.ready_records() < TRIAGE_RECORDS_MAX
        } else {
            !self.window.has_full_batch(limit)
        }
    }

    /// Adds records to the window, with the sink's templates applied. Returns false if it needs or can take none.
    async fn read(&mut self, spool: &Spool, limit: BatchLimit) -> io::Result<bool> {
        let from = self.window.read_position();
        let is_triage = self.window.triage.is_some();
        if from.offset >= spool.tail.offset || (!is_triage && self.window.has_full_batch(limit)) {
            return Ok(false);
        }
        let (factor, bytes_max) = if self.window.has_capacity(1) {
            (1, limit.bytes.max(if is_triage { TRIAGE_READ_BYTES } else { READ_BYTES_MIN }))
        } else if self.has_extra_capacity
            && self.window.has_capacity(COMPACTION_CAPACITY_FACTOR)
            && !self.window.has_full_batch(limit)
        {
            (COMPACTION_CAPACITY_FACTOR, limit.bytes.max(READ_BYTES_MIN))
        } else if !self.window.lanes.is_empty() {
            // The next proposal makes space.
            return Ok(false);
        } else if self.window.search_position().is_none()
            && self.window.has_capacity(SEARCH_CAPACITY_FACTOR)
            && self.needs_other_keys(limit)
        {
            (SEARCH_CAPACITY_FACTOR, TRIAGE_READ_BYTES)
        } else if mem::take(&mut self.may_probe) && self.window.has_capacity(PROBE_CAPACITY_FACTOR) {
            (PROBE_CAPACITY_FACTOR, READ_BYTES_MIN)
        } else {
            return self.search(spool).await;
        };
        let Some(stored) = self.read_page(spool, from.offset, bytes_max).await? else { return Ok(false) };
        let (renderer, unix_ms) = (self.renderer(spool), self.clock.unix_ms());
        for (encoded, sequence) in stored.into_iter().zip(from.sequence..) {
            let rendered = renderer.render(sequence, &encoded);
            self.window.push(encoded, rendered, unix_ms);
            // A template can make a record much larger than it is stored.
            if !self.window.has_capacity(factor) {
                break;
            }
        }
        Ok(true)
    }

    async fn look_ahead(&mut self, spool: &Spool) -> io::Result<()> {
        if !self.passes_busy_keys {
            return Ok(());
        }
        let (until, unix_ms) = (Instant::now() + LOOKAHEAD_TIME_MAX, self.clock.unix_ms());
        self.window.update_busy_keys(Instant::now());
        while Instant::now() < until
            && let Some(from) = self.window.lookahead_position().filter(|from| from.offset < spool.tail.offset)
        {
            let Some(page) = self.read_page(spool, from.offset, LOOKAHEAD_READ_BYTES).await? else { break };
            if page.is_empty() {
                break;
            }
            let renderer = self.renderer(spool);
            self.window.look_ahead(from, page, &renderer, unix_ms);
        }
        Ok(())
    }

    /// Returns `None` if the loop must stop. A read never returns once the settings have changed.
    async fn read_page(
        &mut self,
        spool: &Spool,
        offset: u64,
        bytes_max: usize,
    ) -> io::Result<Option<Vec<EncodedRecord>>> {
        tokio::select! {
            biased;
            () = self.stop.wait() => Ok(None),
            page = self.log.read(spool, offset, bytes_max) => page.map(Some),
        }
    }

    /// Looks beyond a full window for a key that may work. Without one, deferring records would only copy them.
    async fn search(&mut self, spool: &Spool) -> io::Result<bool> {
        let is_useful = self.has_waiting_keys() && self.log.can_defer();
        let Some(from) = self.window.search_position().filter(|from| is_useful && from.offset < spool.tail.offset)
        else {
            return Ok(false);
        };
        let Some(records) = self.read_page(spool, from.offset, SEARCH_READ_BYTES).await? else { return Ok(false) };
        let renderer = self.renderer(spool);
        self.window.search(&records, &renderer);
        Ok(true)
    }

    /// Like [`Self::read`], for the retry spool.
    async fn load(&mut self, spool: &Spool, limit: BatchLimit) -> io::Result<bool> {
        if self.retry_spool.is_empty()
            || self.retry_spool.is_compacting()
            || (self.was_catch_up && self.window.has_ready())
        {
            return Ok(false);
        }
        self.window.reload_evicted();
        let (renderer, unix_ms) = (self.renderer(spool), self.clock.unix_ms());
        self.retry_spool.load(&mut self.log, &mut self.window, &renderer, limit, unix_ms).await
    }

    /// Keeps overtaken records from replacing a newer retained message at the target.
    async fn clear_replaced_retain(&mut self, batch: &mut [SinkRecord]) -> io::Result<()> {
        let (indexes, stored) = self.window.retained_before(batch, self.log.overtaken_end());
        let replaced = self.log.find_replaced(&stored).await?;
        for (index, is_replaced) in indexes.into_iter().zip(replaced) {
            if is_replaced {
                Arc::make_mut(&mut batch[index].record.message).retain = false;
            }
        }
        for one in batch {
            let topic = self.window.retained_topic(one);
            if topic.is_some_and(|topic| self.journal.is_overtaken(topic, one.sequence)) {
                Arc::make_mut(&mut one.record.message).retain = false;
            }
        }
        Ok(())
    }

    fn report_removed(&mut self, spool: &Spool) {
        let deferred = if self.retry_spool.is_empty() { u64::MAX } else { self.retry_spool.removed_before };
        let stream = self.renderer(spool).stream;
        self.sender.set_removed_before(&stream, spool.head.sequence.min(deferred));
    }

    async fn send(&mut self, spool: &Spool, is_retry: bool, mut batch: Vec<SinkRecord>) {
        self.was_retry = is_retry;
        if !is_retry {
            self.was_catch_up = batch.iter().any(|record| record.sequence < spool.head.sequence);
        }
        let checked = self.clear_replaced_retain(&mut batch).await;
        if let Err(error) = checked {
            self.window.settle(&batch, Vec::new(), Instant::now(), self.clock.unix_ms());
            self.retries.postpone(None);
            return self.finish_attempt(Some(read_error(error)));
        }
        self.log.confirm().await;
        if Mutant::CursorBeforeSinkAcknowledges.is_on() {
            self.window.settle(&batch, BatchOutcome::delivered(batch.len()).records, Instant::now(), 0);
            let removal = self.window.removal(Defer::Nothing);
            self.commit(spool, removal).await;
        }
        self.report_removed(spool);
        if let Some(sent) = self.sender.send(batch, is_retry).await {
            self.finish_send(sent);
        }
    }
}
