//! The sink loop: reads, sends, retries and commits.
//!
//! A key is in one batch at a time, which keeps the order. The spool's head advances only over records that are settled
//! or move to the retry spool, so the next leader loses none.

use super::{
    batch_size::{BatchSize, INITIAL_BYTES},
    log::SinkLog,
    render::Renderer,
    retry_spool::RetrySpool,
    sender::{Connectors, SendKind, Sender, Sent},
    triage::Triage,
    window::{BatchLimit, Defer, Removal, Window},
};
use crate::{backoff::Backoff, clock::Clock, metrics};
use rollcall_contracts::{
    integration::{BatchOutcome, CompiledSink, ConnectorError, DeadLetter, RecordOutcome, SinkTarget},
    mutants::Mutant,
};
use rollcall_inbox::{Advance, Health, Spool, SpoolId};
use std::{io, mem, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// The smallest read, and the size of a read beyond the limits of the read-ahead.
const READ_BYTES_MIN: usize = 64 << 10;
/// How far such reads may exceed the limits.
const PROBE_CAPACITY_FACTOR: usize = 2;
/// How far the read-ahead may exceed its limits because of a compaction, during which nothing is deferred.
const COMPACTION_CAPACITY_FACTOR: usize = 8;
const SEARCH_READ_BYTES: usize = 256 << 10;
/// A triage reads beyond the next batch, to find other keys.
const TRIAGE_READ_BYTES: usize = 1 << 20;
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often the connection is checked while there is nothing to send.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After a failed retry, the other keys get this many times its duration, up to the limit.
const SLOW_RETRY_FACTOR: u32 = 4;
const SLOW_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
const DEAD_LETTER_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a failing record stays at the head before it is deferred. Most failures pass sooner.
const DEFER_DELAY: Duration = Duration::from_secs(30);
/// While keys wait, their new records are deferred and their timers are checked this often.
const DEFER_INTERVAL: Duration = Duration::from_secs(1);
/// Records are deferred at once when the read-ahead of one group takes this fraction of the sink's space.
const SPOOL_SHARE_DIVISOR: u64 = 32;
/// How long a delivery shows that the target works.
const WORKING_TIME: Duration = Duration::from_secs(15);
/// While it works, the backoff applies to rounds over all blocked keys, and this to the batches of a round.
const ROUND_BATCH_DELAY: Duration = Duration::from_millis(100);

fn read_error(error: io::Error) -> ConnectorError {
    ConnectorError::new(format!("cannot read the spool: {error}"))
}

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
    sender: Sender,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
    /// The number of the spool that the window describes. `None` if the window must be rebuilt.
    number: Option<u64>,
    window: Window,
    retry_spool: RetrySpool,
    /// Batches with deferred records alternate with others, so that a key that catches up starves none.
    was_catch_up: bool,
    /// Proposals that defer records alternate with batches too.
    has_deferred: bool,
    /// Set from the start of a compaction until the records that it has kept in memory are deferred.
    has_extra_capacity: bool,
    /// The number of keys that were retried in this round.
    retried_keys: usize,
    working_until: Instant,
    /// The end of a delay that the target has asked for. A concurrent success does not shorten it.
    paused_until: Instant,
    defer_at: Instant,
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
    connectors: Connectors,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
) {
    let now = Instant::now();
    let mut delivery = Delivery {
        attempts: Schedule { backoff: clock.backoff(), due: now },
        retries: Schedule { backoff: clock.backoff(), due: now },
        log,
        sender: Sender::new(connectors),
        clock,
        name,
        settings,
        number: None,
        window: Window::default(),
        retry_spool: RetrySpool::new(Spool::default()),
        was_catch_up: false,
        has_deferred: false,
        has_extra_capacity: false,
        retried_keys: 0,
        working_until: now,
        paused_until: now,
        defer_at: now,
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
        while let Some(sent) = self.sender.try_join_next() {
            self.finish_send(sent);
        }
        let spool = self.log.observe();
        if self.number != Some(spool.number) || !self.retry_spool.matches(&self.log.retry_spool()) {
            return self.rebuild(spool.number).await;
        }
        if self.window.follow(&spool) {
            self.finish_background().await;
            self.attempts.reset();
            (self.is_report_due, self.paused_until) = (true, Instant::now());
            return;
        }
        let has_maintained = match self.maintain_retry_spool(&spool).await {
            Ok(has_maintained) => has_maintained,
            Err(error) => {
                self.log.report(Health::Failing(read_error(error).message)).await;
                self.is_report_due = true;
                return tokio::time::sleep(DEFER_INTERVAL).await;
            }
        };
        if self.number.is_none() || !self.retry_spool.is_scanned() {
            return;
        }
        self.has_extra_capacity =
            self.retry_spool.is_compacting() || (self.has_extra_capacity && self.window.is_half_full());
        let has_deferred = mem::take(&mut self.has_deferred);
        let removal = self.next_removal(&spool);
        let can_advance = removal.to != spool.head;
        let failure = self.error.as_ref().or(self.window.blocking_reason()).cloned();
        // Operators take the head for the record that has failed, so it advances before a failure is reported.
        let is_urgent = !removal.dead.is_empty()
            || !removal.deferred.is_empty()
            || (failure.is_some() && self.retry_spool.is_empty());
        if can_advance && !has_deferred && (is_urgent || Instant::now() >= self.commit_at) {
            return self.commit(&spool, removal).await;
        }
        if mem::take(&mut self.is_report_due) {
            return self.log.report(failure.map_or(Health::Connected, Health::Failing)).await;
        }
        if let Some(due) = self.attempt(&spool).await.filter(|_| !has_maintained && !has_deferred) {
            self.wait(if can_advance { due.min(self.commit_at) } else { due }).await;
        }
    }

    async fn wait(&mut self, mut until: Instant) {
        if self.has_waiting_keys() {
            until = until.min(Instant::now() + DEFER_INTERVAL);
        }
        let sent = tokio::select! {
            biased;
            Some(sent) = self.sender.join_next() => sent,
            _ = timeout_at(until, self.log.changed()) => return,
        };
        self.finish_send(sent);
    }

    /// A record in flight that the window forgets could otherwise arrive after later records of its key.
    async fn finish_background(&mut self) {
        while let Some(sent) = self.sender.join_next().await {
            self.finish_send(sent);
        }
    }

    fn has_waiting_keys(&self) -> bool {
        self.window.has_blocked() || !self.retry_spool.is_empty()
    }

    fn renderer(&self, spool: &Spool) -> Renderer {
        Renderer::new(self.log.origin(), &self.name, self.settings.clone(), spool)
    }

    /// Starts again from the stored state, like a new leader.
    async fn rebuild(&mut self, number: u64) {
        self.finish_background().await;
        (self.number, self.window) = (Some(number), Window::default());
        self.retry_spool = RetrySpool::new(self.log.retry_spool());
        self.attempts.reset();
        self.retries.reset();
        self.check_at = Instant::now();
    }

    /// Does one step of scanning or cleaning the retry spool. Returns false if none is due.
    async fn maintain_retry_spool(&mut self, spool: &Spool) -> io::Result<bool> {
        if self.retry_spool.is_empty() {
            return Ok(false);
        }
        let renderer = self.renderer(spool);
        if !self.retry_spool.is_scanned() {
            self.retry_spool.scan(&mut self.log, &mut self.window, &renderer).await?;
            return Ok(true);
        }
        let removal = self.retry_spool.clean(&mut self.log, &mut self.window, &renderer).await?;
        self.retry_spool.update_mark(&mut self.log).await;
        let Some(removal) = removal else { return Ok(false) };
        let before = self.retry_spool.spool.clone();
        self.propose(SpoolId::Retries(self.name.clone()), &before, &removal).await;
        if self.retry_spool.changed(removal.to, &removal.deferred, self.log.retry_spool()) {
            self.count(&before, &removal);
        } else {
            self.number = None;
        }
        Ok(true)
    }

    fn next_removal(&mut self, spool: &Spool) -> Removal {
        let (now, read_ahead) = (Instant::now(), self.window.read_position().offset - spool.head.offset);
        let defer = if !self.has_waiting_keys() {
            self.defer_at = now + DEFER_DELAY;
            Defer::Nothing
        } else if self.retry_spool.is_compacting() || !self.log.can_defer() {
            Defer::Nothing
        } else if self.window.is_half_full() {
            Defer::FailingKeys
        } else if now >= self.defer_at || read_ahead >= self.settings.spool_bytes_max / SPOOL_SHARE_DIVISOR {
            Defer::Overtaken
        } else {
            Defer::Nothing
        };
        self.window.removal(defer)
    }

    /// Does the next read, send or check. If none is due, returns when one will be.
    async fn attempt(&mut self, spool: &Spool) -> Option<Instant> {
        let (now, due) = (Instant::now(), self.attempts.due.max(self.paused_until));
        if now < due {
            return Some(due);
        }
        // In MQTT, the order across keys decides which message stays retained.
        let may_reorder = !matches!(self.settings.target, SinkTarget::Mqtt(_));
        let mut limit = BatchLimit { records: self.settings.batch_records, bytes: self.size.bytes(), may_reorder };
        let read = match self.read(spool, limit).await {
            Ok(has_read) => self.load(spool, limit).await.map(|has_loaded| has_read || has_loaded),
            Err(error) => Err(error),
        };
        let (has_ready, has_blocked) = (self.window.has_ready(), self.window.has_blocked());
        let can_retry = !self.sender.is_retrying() && self.window.has_retries(now);
        let is_retry = can_retry && now >= self.retries.due && !(self.was_retry && has_ready);
        if self.suspects_keys && self.window.triage.is_some() && (!is_retry || now < self.working_until) {
            // Only retries shrink further, while nothing is delivered. If the size was the cause, one of them succeeds.
            limit.bytes = limit.bytes.max(INITIAL_BYTES);
        }
        match read {
            _ if is_retry || has_ready => self.send(spool, is_retry, limit).await,
            Err(error) => self.finish_attempt(Some(read_error(error))),
            Ok(true) => {}
            Ok(false) if can_retry => return Some(self.retries.due),
            Ok(false) if has_blocked => return Some(now + DEFER_INTERVAL),
            Ok(false) if self.error.is_none() && now < self.check_at => return Some(self.check_at),
            Ok(false) => {
                let result = self.sender.check().await;
                self.finish_attempt(result.err());
            }
        }
        None
    }

    /// Adds records to the window, with the sink's templates applied. Returns false if it needs or can take none.
    async fn read(&mut self, spool: &Spool, limit: BatchLimit) -> io::Result<bool> {
        let from = self.window.read_position();
        let is_triage = self.window.triage.is_some();
        if from == spool.tail || (!is_triage && self.window.has_full_batch(limit)) {
            return Ok(false);
        }
        let (factor, bytes_max) = if self.window.has_capacity(1) {
            (1, limit.bytes.max(if is_triage { TRIAGE_READ_BYTES } else { READ_BYTES_MIN }))
        } else if self.has_extra_capacity
            && self.window.has_capacity(COMPACTION_CAPACITY_FACTOR)
            && !self.window.has_full_batch(limit)
        {
            (COMPACTION_CAPACITY_FACTOR, limit.bytes.max(READ_BYTES_MIN))
        } else if mem::take(&mut self.may_probe) && self.window.has_capacity(PROBE_CAPACITY_FACTOR) {
            (PROBE_CAPACITY_FACTOR, READ_BYTES_MIN)
        } else {
            return self.search(spool).await;
        };
        let stored = self.log.read(spool, from.offset, bytes_max).await?;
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

    /// Looks beyond a full window for a key that may work. Without one, deferring records would only copy them.
    async fn search(&mut self, spool: &Spool) -> io::Result<bool> {
        let is_useful = self.has_waiting_keys() && self.log.can_defer();
        let Some(from) = self.window.search_position().filter(|from| is_useful && *from != spool.tail) else {
            return Ok(false);
        };
        let records = self.log.read(spool, from.offset, SEARCH_READ_BYTES).await?;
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
        let (renderer, unix_ms) = (self.renderer(spool), self.clock.unix_ms());
        self.retry_spool.load(&mut self.log, &mut self.window, &renderer, limit, unix_ms).await
    }

    async fn send(&mut self, spool: &Spool, is_retry: bool, limit: BatchLimit) {
        let batch = self.window.take_batch(is_retry, limit);
        self.was_retry = is_retry;
        if !is_retry {
            self.was_catch_up = batch.iter().any(|record| record.sequence < spool.head.sequence);
        }
        self.log.confirm().await;
        if Mutant::CursorBeforeSinkAcknowledges.is_on() {
            self.window.settle(&batch, BatchOutcome::delivered(batch.len()).records, Instant::now(), 0);
            let removal = self.window.removal(Defer::Nothing);
            self.commit(spool, removal).await;
        }
        if let Some(sent) = self.sender.send(batch, is_retry).await {
            self.finish_send(sent);
        }
    }

    fn finish_send(&mut self, sent: Sent) {
        let Sent { kind, batch, outcome: BatchOutcome { records, error }, elapsed, stragglers } = sent;
        let (now, has_delivered) = (Instant::now(), records.contains(&RecordOutcome::Delivered));
        let (is_retry, is_concurrent, is_straggler) =
            (kind.is_retry(), kind == SendKind::ConcurrentRetry, kind == SendKind::Straggler);
        if is_straggler {
            batch.iter().for_each(|record| self.window.end_straggler(record.sequence));
        }
        if has_delivered {
            self.working_until = now + WORKING_TIME;
        }
        let failed = batch
            .iter()
            .zip(&records)
            .filter(|(_, outcome)| matches!(outcome, RecordOutcome::Refused(_) | RecordOutcome::Unavailable(_)));
        let failed: Vec<u64> = failed.map(|(record, _)| record.sequence).collect();
        let answered = batch.iter().zip(&records).filter(|(_, outcome)| **outcome != RecordOutcome::Unsettled);
        let bytes: usize = answered.map(|(record, _)| record.size()).sum();
        if bytes == 0 && error.is_none() && !stragglers.is_empty() {
            // Nothing is known about the target yet.
            self.window.settle(&batch, records, now, self.clock.unix_ms());
            return self.window.start_stragglers(&stragglers);
        }
        let mut error =
            error.or_else(|| (bytes == 0).then(|| ConnectorError::new("the target responded to no record")));
        match error {
            None if is_straggler => {}
            None => self.size.after_response(bytes, elapsed),
            Some(_) if kind != SendKind::Batch && !failed.is_empty() && now < self.working_until => {}
            Some(_) => self.size.after_error(has_delivered),
        }
        self.update_triage(kind, &records, error.is_some());
        let had_failing = self.window.failing_keys() > 0;
        let has_settled = self.window.settle(&batch, records, Instant::now(), self.clock.unix_ms());
        self.window.start_stragglers(&stragglers);
        let pause = error.as_mut().and_then(|error| self.apply_retry_after(error, is_retry, &failed));
        if is_retry {
            let occupied = if is_concurrent { Duration::ZERO } else { elapsed };
            self.schedule_retry(has_settled, failed.len(), occupied, pause.unwrap_or_default());
        } else if !had_failing {
            self.retries.reset();
            self.retries.postpone(None);
            self.has_delivered_since_retry = false;
        } else {
            self.has_delivered_since_retry |= has_delivered;
        }
        let have_keys_failed = error.is_some() && self.suspects_keys;
        // An MQTT sink cannot look ahead for keys that work, so it must try each key once to reach them.
        let may_be_up = matches!(self.settings.target, SinkTarget::Mqtt(_))
            || self.window.triage.as_ref().is_some_and(|triage| !triage.suspects_outage());
        if is_straggler && !has_settled && ((have_keys_failed && may_be_up) || now < self.attempts.due) {
            // It delays other keys only in an outage, and stragglers that fail together count as one attempt.
            return self.set_error(error);
        }
        if has_settled || (have_keys_failed && !is_retry && may_be_up) {
            // The target has made progress, or may accept the next keys.
            self.attempts.reset();
        } else if is_concurrent || (have_keys_failed && is_retry && pause.is_none()) {
            // Retries have their own backoff, which must not delay the other keys.
            return self.set_error(error);
        }
        self.finish_attempt(error);
    }

    /// Returns the delay that the target has asked for if it applies to all keys, and otherwise takes it from the error.
    fn apply_retry_after(&mut self, error: &mut ConnectorError, is_retry: bool, failed: &[u64]) -> Option<Duration> {
        let until = Instant::now() + error.retry_after?;
        let do_all_fail = !is_retry && self.window.triage.as_ref().is_some_and(Triage::pauses_all);
        if error.is_rate_limit || !self.suspects_keys || do_all_fail {
            self.paused_until = self.paused_until.max(until);
        } else {
            self.window.pause(failed, until);
            error.retry_after = None;
        }
        error.retry_after
    }

    fn update_triage(&mut self, kind: SendKind, outcomes: &[RecordOutcome], has_failed: bool) {
        let (now, triage) = (Instant::now(), &mut self.window.triage);
        if has_failed {
            self.suspects_keys = outcomes.iter().any(|outcome| matches!(outcome, RecordOutcome::Unavailable(_)));
        }
        if kind.is_retry() {
            if outcomes.contains(&RecordOutcome::Delivered) {
                *triage = None;
            }
        } else if has_failed && self.suspects_keys {
            // The other keys get a turn before the first retry.
            self.was_retry = triage.is_none();
            let is_new_round = kind == SendKind::Batch || triage.is_none();
            let triage = triage.get_or_insert_with(|| Triage::new(now));
            triage.request_failed(now);
            if is_new_round {
                triage.next_round();
            }
        } else if !has_failed && triage.as_ref().is_some_and(|triage| triage.is_quiet(now)) {
            *triage = None;
        }
    }

    /// `occupied` is how long the retry has kept the other keys waiting.
    fn schedule_retry(&mut self, has_settled: bool, failed_keys: usize, occupied: Duration, pause: Duration) {
        let (now, delays_others) = (Instant::now(), mem::take(&mut self.has_delivered_since_retry));
        let for_others = pause + SLOW_RETRY_DELAY_MAX.min((occupied + pause) * SLOW_RETRY_FACTOR);
        self.may_probe = !has_settled;
        self.retried_keys += failed_keys;
        if has_settled {
            self.retries.reset();
        } else if failed_keys > 0 && self.retried_keys < self.window.failing_keys() && now < self.working_until {
            self.retries.due = now + for_others.max(ROUND_BATCH_DELAY);
        } else {
            self.retried_keys = 0;
            self.retries.postpone(delays_others.then_some(for_others));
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

    async fn commit(&mut self, spool: &Spool, removal: Removal) {
        self.propose(SpoolId::Sink(self.name.clone()), spool, &removal).await;
        let (after, now) = (self.log.observe(), Instant::now());
        self.commit_at = now + COMMIT_INTERVAL;
        if after.head.sequence < removal.to.sequence {
            return;
        }
        if !removal.deferred.is_empty() {
            let head = self.retry_spool.spool.head;
            if !self.retry_spool.changed(head, &removal.deferred, self.log.retry_spool()) {
                self.number = None;
                return;
            }
            self.window.advance(removal.to);
            self.has_deferred = true;
            self.defer_at = if removal.is_full { now } else { now + DEFER_INTERVAL };
        }
        self.count(spool, &removal);
    }

    async fn propose(&mut self, id: SpoolId, spool: &Spool, removal: &Removal) {
        let uses_retry_spool = matches!(id, SpoolId::Retries(_)) || !removal.deferred.is_empty();
        let advance =
            Advance { spool: id, number: spool.number, from: spool.head, to: removal.to, moved: removal.dead.clone() };
        if uses_retry_spool {
            let deferred = removal.deferred.iter().map(|(_, record)| record.clone()).collect();
            self.log.defer(advance, removal.expired, deferred).await;
        } else if removal.expired == 0 {
            self.log.advance(advance).await;
        } else {
            self.log.advance_expired(advance, removal.expired).await;
        }
    }

    /// Updates the metrics and logs dead letters after a removal from a spool.
    fn count(&mut self, before: &Spool, removal: &Removal) {
        let (now, dead, expired) = (Instant::now(), removal.dead.len() as u64, removal.expired);
        let settled = removal.to.sequence - before.head.sequence - removal.deferred.len() as u64;
        metrics::count_settled(&self.name, settled - dead - expired, dead, expired);
        if let Some(letter) =
            removal.dead.first().filter(|_| now >= self.log_at).and_then(|letter| DeadLetter::decode(letter))
        {
            let (sink, (_, group), reason) = (&*self.name, self.log.origin(), letter.reason);
            tracing::warn!(
                sink,
                group = group.0,
                total = before.moved + dead,
                ?reason,
                "moved records to the dead letters"
            );
            self.log_at = now + DEAD_LETTER_LOG_INTERVAL;
        }
    }
}
