//! The sink loop: reads, sends, retries and commits.
//!
//! One batch is in flight at a time, which keeps the order. The spool's head advances only over records that the target
//! has settled, so the next leader loses none.

use super::{
    batch_size::{BatchSize, INITIAL_BYTES},
    log::SinkLog,
    triage::Triage,
    window::{BatchLimit, Window},
};
use crate::{backoff::Backoff, clock::Clock, metrics};
use rollcall_contracts::{
    integration::{
        BatchOutcome, CompiledSink, ConnectorError, DeadLetter, RecordOutcome, Sink, SinkRecord, SinkTarget,
        decode_deliverable,
    },
    mutants::Mutant,
};
use rollcall_inbox::{Advance, Health, Spool, SpoolId};
use std::{mem, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// The smallest read, and the size of a read beyond the limits of the read-ahead.
const READ_BYTES_MIN: usize = 64 << 10;
/// How far such reads may exceed the limits.
const PROBE_CAPACITY_FACTOR: usize = 2;
/// A triage reads beyond the next batch, to find other keys.
const TRIAGE_READ_BYTES: usize = 1 << 20;
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often the connection is checked while there is nothing to send.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After a failed retry, the other keys get this many times its duration, up to the limit.
const SLOW_RETRY_FACTOR: u32 = 4;
const SLOW_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
const DEAD_LETTER_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// When the next attempt may start.
struct Schedule {
    backoff: Backoff,
    due: Instant,
}

impl Schedule {
    fn reset(&mut self) {
        self.backoff.reset();
        self.due = Instant::now();
    }

    fn postpone(&mut self, at_least: Option<Duration>) {
        self.due = Instant::now() + self.backoff.next(at_least);
    }
}

struct Delivery<L> {
    log: L,
    sink: Box<dyn Sink>,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
    window: Window,
    size: BatchSize,
    /// For any use of the target.
    attempts: Schedule,
    /// For the blocked keys.
    retries: Schedule,
    /// Retries alternate with other batches, so that neither starves.
    was_retry: bool,
    has_delivered_since_retry: bool,
    /// Allows one read although the read-ahead is full. Only another record can show that the target works.
    may_probe: bool,
    /// The last failed batch named unavailable records, so the error may be due to their keys only.
    suspects_keys: bool,
    /// The error of the last attempt.
    error: Option<String>,
    is_report_due: bool,
    commit_at: Instant,
    check_at: Instant,
    log_at: Instant,
}

/// Delivers the spool of the sink `name` until the future is dropped.
pub async fn deliver(
    log: impl SinkLog,
    sink: Box<dyn Sink>,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
) {
    let now = Instant::now();
    let mut delivery = Delivery {
        attempts: Schedule { backoff: clock.backoff(), due: now },
        retries: Schedule { backoff: clock.backoff(), due: now },
        log,
        sink,
        clock,
        name,
        settings,
        window: Window::default(),
        size: BatchSize::new(),
        was_retry: false,
        has_delivered_since_retry: false,
        may_probe: false,
        suspects_keys: false,
        error: None,
        is_report_due: false,
        commit_at: now,
        check_at: now,
        log_at: now,
    };
    loop {
        delivery.step().await;
        // A step may finish without waiting, and other sinks share the thread.
        tokio::task::coop::consume_budget().await;
    }
}

impl<L: SinkLog> Delivery<L> {
    async fn step(&mut self) {
        let spool = self.log.observe();
        if self.window.follow(&spool) {
            self.attempts.reset();
            self.is_report_due = true;
        }
        let (to, moved) = self.window.settled_prefix();
        let failure = self.error.as_ref().or(self.window.blocking_reason()).cloned();
        // Operators take the head for the record that has failed, so it advances before a failure is reported.
        if to != spool.head && (Instant::now() >= self.commit_at || !moved.is_empty() || failure.is_some()) {
            return self.commit(&spool).await;
        }
        if mem::take(&mut self.is_report_due) {
            return self.log.report(failure.map_or(Health::Connected, Health::Failing)).await;
        }
        if let Some(due) = self.attempt(&spool).await {
            let wake_at = if to == spool.head { due } else { due.min(self.commit_at) };
            let _ = timeout_at(wake_at, self.log.changed()).await;
        }
    }

    /// Does the next read, send or check. If none is due, returns when one will be.
    async fn attempt(&mut self, spool: &Spool) -> Option<Instant> {
        let now = Instant::now();
        if now < self.attempts.due {
            return Some(self.attempts.due);
        }
        // In MQTT, the order across keys decides which message stays retained.
        let may_reorder = !matches!(self.settings.target, SinkTarget::Mqtt(_));
        let mut limit = BatchLimit { records: self.settings.batch_records, bytes: self.size.bytes(), may_reorder };
        let read = self.read(spool, limit).await;
        let (has_ready, has_blocked) = (self.window.has_ready(), self.window.has_blocked());
        let is_retry = has_blocked && now >= self.retries.due && !(self.was_retry && has_ready);
        if !is_retry && self.suspects_keys && self.window.triage.is_some() {
            // Only retries shrink further. If the size was the cause, one of them succeeds and ends the triage.
            limit.bytes = limit.bytes.max(INITIAL_BYTES);
        }
        match read {
            _ if is_retry || has_ready => self.send(spool, is_retry, limit).await,
            Err(error) => self.finish_attempt(Some(error)),
            Ok(true) => {}
            Ok(false) if has_blocked => return Some(self.retries.due),
            Ok(false) if self.error.is_none() && now < self.check_at => return Some(self.check_at),
            Ok(false) => {
                let result = self.sink.check().await;
                self.finish_attempt(result.err());
            }
        }
        None
    }

    /// Adds records to the window, with the sink's templates applied. Returns false if it needs or can take none.
    async fn read(&mut self, spool: &Spool, limit: BatchLimit) -> Result<bool, ConnectorError> {
        let from = self.window.read_position();
        let is_triage = self.window.triage.is_some();
        if from == spool.tail || (!is_triage && self.window.has_full_batch(limit)) {
            return Ok(false);
        }
        let (factor, bytes_max) = if self.window.has_capacity(1) {
            (1, limit.bytes.max(if is_triage { TRIAGE_READ_BYTES } else { READ_BYTES_MIN }))
        } else if mem::take(&mut self.may_probe) && self.window.has_capacity(PROBE_CAPACITY_FACTOR) {
            (PROBE_CAPACITY_FACTOR, READ_BYTES_MIN)
        } else {
            return Ok(false);
        };
        let read = self.log.read(spool, from.offset, bytes_max).await;
        let stored = read.map_err(|error| ConnectorError::new(format!("cannot read the spool: {error}")))?;
        let (cluster_id, group) = self.log.origin();
        let stream: Arc<str> = format!("{}-{}-{}", group.0, spool.number, spool.created_ms).into();
        let via: Arc<str> = format!("{cluster_id}/{}", self.name).into();
        let unix_ms = self.clock.unix_ms();
        for (encoded, sequence) in stored.into_iter().zip(from.sequence..) {
            let rendered = decode_deliverable(&encoded).and_then(|record| {
                let request = self.settings.render_request(&record)?;
                let (topic, key, record) = self.settings.render(record)?;
                Ok(SinkRecord { stream: stream.clone(), sequence, via: via.clone(), topic, key, record, request })
            });
            self.window.push(encoded, rendered, unix_ms);
            // A template can make a record much larger than it is stored.
            if !self.window.has_capacity(factor) {
                break;
            }
        }
        Ok(true)
    }

    async fn send(&mut self, spool: &Spool, is_retry: bool, limit: BatchLimit) {
        let batch = self.window.take_batch(is_retry, limit);
        self.was_retry = is_retry;
        self.log.confirm().await;
        if Mutant::CursorBeforeSinkAcknowledges.is_on() {
            self.window.settle(&batch, BatchOutcome::delivered(batch.len()).records, Instant::now(), 0);
            self.commit(spool).await;
        }
        let began = Instant::now();
        let BatchOutcome { records, error } = self.sink.send(&batch).await;
        let (elapsed, has_delivered) = (began.elapsed(), records.contains(&RecordOutcome::Delivered));
        let answered = batch.iter().zip(&records).filter(|(_, outcome)| **outcome != RecordOutcome::Unsettled);
        let bytes: usize = answered.map(|(record, _)| record.size()).sum();
        let error = error.or_else(|| (bytes == 0).then(|| ConnectorError::new("the target responded to no record")));
        match error {
            None => self.size.after_response(bytes, elapsed),
            Some(_) => self.size.after_error(has_delivered),
        }
        let pause = error.as_ref().and_then(|error| error.retry_after);
        self.update_triage(is_retry, &records, error.is_some());
        let had_blocked = self.window.has_blocked();
        let has_settled = self.window.settle(&batch, records, Instant::now(), self.clock.unix_ms());
        if is_retry {
            self.schedule_retry(has_settled, elapsed, pause.unwrap_or_default());
        } else if !had_blocked {
            self.retries.reset();
            self.retries.postpone(None);
            self.has_delivered_since_retry = false;
        } else {
            self.has_delivered_since_retry |= has_delivered;
        }
        let have_keys_failed = error.is_some() && self.suspects_keys;
        let may_be_up = self.window.triage.as_ref().is_some_and(|triage| !triage.suspects_outage());
        if has_settled || (have_keys_failed && !is_retry && may_be_up) {
            // The target has made progress, or may accept the next keys.
            self.attempts.reset();
        } else if have_keys_failed && is_retry && pause.is_none() {
            // Retries have their own backoff, which must not delay the other keys.
            return self.set_error(error);
        }
        self.finish_attempt(error);
    }

    fn update_triage(&mut self, is_retry: bool, outcomes: &[RecordOutcome], has_failed: bool) {
        let (now, triage) = (Instant::now(), &mut self.window.triage);
        if has_failed {
            self.suspects_keys = outcomes.iter().any(|outcome| matches!(outcome, RecordOutcome::Unavailable(_)));
        }
        if is_retry {
            if outcomes.contains(&RecordOutcome::Delivered) {
                *triage = None;
            }
        } else if has_failed && self.suspects_keys {
            // The other keys get a turn before the first retry.
            self.was_retry = triage.is_none();
            triage.get_or_insert_with(|| Triage::new(now)).batch_failed(now);
        } else if !has_failed && triage.as_ref().is_some_and(|triage| triage.is_quiet(now)) {
            *triage = None;
        }
    }

    fn schedule_retry(&mut self, has_settled: bool, elapsed: Duration, pause: Duration) {
        let delays_others = mem::take(&mut self.has_delivered_since_retry);
        self.may_probe = !has_settled;
        if has_settled {
            self.retries.reset();
        } else {
            let for_others = SLOW_RETRY_DELAY_MAX.min((elapsed + pause) * SLOW_RETRY_FACTOR);
            self.retries.postpone(delays_others.then_some(pause + for_others));
        }
    }

    fn finish_attempt(&mut self, error: Option<ConnectorError>) {
        match &error {
            None => self.attempts.reset(),
            Some(error) => self.attempts.postpone(error.retry_after),
        }
        self.set_error(error);
    }

    fn set_error(&mut self, error: Option<ConnectorError>) {
        self.error = error.map(|error| error.message);
        (self.is_report_due, self.check_at) = (true, Instant::now() + IDLE_CHECK_INTERVAL);
    }

    async fn commit(&mut self, spool: &Spool) {
        let ((to, moved), from) = (self.window.settled_prefix(), spool.head);
        let (dead, sample) = (moved.len() as u64, moved.first().cloned());
        let id = SpoolId::Sink(self.name.clone());
        let advance = Advance { spool: id, number: spool.number, from, to, moved };
        let expired = self.window.expired_before(to);
        if expired == 0 {
            self.log.advance(advance).await;
        } else {
            self.log.advance_expired(advance, expired).await;
        }
        let (after, now) = (self.log.observe(), Instant::now());
        self.commit_at = now + COMMIT_INTERVAL;
        if after.head.sequence < to.sequence {
            return;
        }
        metrics::count_settled(&self.name, to.sequence - from.sequence - dead - expired, dead, expired);
        if let Some(letter) = sample.filter(|_| now >= self.log_at).and_then(|letter| DeadLetter::decode(&letter)) {
            let (sink, (_, group), reason) = (&*self.name, self.log.origin(), letter.reason);
            tracing::warn!(sink, group = group.0, total = after.moved, ?reason, "moved records to the dead letters");
            self.log_at = now + DEAD_LETTER_LOG_INTERVAL;
        }
    }
}
