//! Derives the size and the time of the next attempts from the result of one.

use super::Delivery;
use crate::sink::{
    batch_size::TRANSFER_TIME,
    log::SinkLog,
    rate_limit::RateLimit,
    sender::{SendKind, Sent},
    triage::Triage,
};
use rollcall_resources::integration::{BatchOutcome, ConnectorError, RecordOutcome, SinkRecord};
use std::{mem, time::Duration};
use tokio::time::Instant;

/// How often the connection is checked while there is nothing to send.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After a failed retry, the other keys get this many times its duration, up to the limit.
const SLOW_RETRY_FACTOR: u32 = 4;
const SLOW_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// How long a delivery shows that the target works.
const WORKING_TIME: Duration = Duration::from_secs(15);
/// While it works, the backoff applies to rounds over all blocked keys, and this to the batches of a round.
const ROUND_BATCH_DELAY: Duration = Duration::from_millis(100);
/// What each newly failed key adds to the time between batches. This protects a target that fails everything.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const WORKING_PROBE_INTERVAL: Duration = Duration::from_millis(1);
const PROBE_DELAY_MAX: Duration = Duration::from_secs(1);

impl<L: SinkLog> Delivery<L> {
    pub(super) fn finish_send(&mut self, sent: Sent) {
        let Sent { kind, batch, outcome: BatchOutcome { records, error }, elapsed, stragglers } = sent;
        let delivered = records.iter().filter(|outcome| **outcome == RecordOutcome::Delivered).count();
        let (now, has_delivered) = (Instant::now(), delivered > 0);
        let (is_retry, is_concurrent, is_straggler) =
            (kind.is_retry(), kind == SendKind::ConcurrentRetry, kind == SendKind::Straggler);
        if is_straggler {
            batch.iter().for_each(|record| self.window.end_straggler(record.sequence));
        }
        if has_delivered {
            self.working_until = now + WORKING_TIME;
            self.rate_limit.after_delivery(delivered);
            if kind == SendKind::Batch && self.window.has_stragglers() {
                self.size.after_overtaking(now);
            }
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
            return self.window.start_stragglers(&stragglers, now);
        }
        let mut error =
            error.or_else(|| (bytes == 0).then(|| ConnectorError::new("the target responded to no record")));
        if delivered == batch.len() && !is_straggler {
            self.size.measure(bytes, elapsed);
        }
        let is_due_to_keys = now < self.working_until && (is_concurrent || !failed.is_empty());
        match error {
            None if is_straggler => self.size.after_straggler_response(elapsed, now),
            None => self.size.after_response(bytes, elapsed),
            Some(_) if is_due_to_keys && kind != SendKind::Batch => {}
            Some(_) if is_due_to_keys && elapsed < TRANSFER_TIME => self.size.after_response(bytes, elapsed),
            Some(_) => self.size.after_error(has_delivered),
        }
        self.update_triage(kind, &records, error.is_some());
        let had_failing = self.window.failing_keys() > 0;
        self.window.observe_connection(self.log.delivered_elsewhere(), now);
        let is_congested = records.iter().any(|outcome| matches!(outcome, RecordOutcome::Congested(_)));
        let has_settled = self.window.settle(&batch, records, Instant::now(), self.clock.unix_ms());
        self.window.start_stragglers(&stragglers, now);
        let pause =
            error.as_mut().and_then(|error| self.apply_retry_after(error, is_retry, &batch, &failed, delivered));
        if is_retry {
            let occupied = if is_concurrent { Duration::ZERO } else { elapsed };
            self.schedule_retry(has_settled || is_congested, failed.len(), occupied);
        } else if !had_failing {
            self.retries.reset();
            self.retries.postpone(None);
            self.has_delivered_since_retry = false;
        } else {
            self.has_delivered_since_retry |= has_delivered;
        }
        let have_keys_failed = error.is_some() && self.suspects_keys;
        if is_straggler && !has_settled && (have_keys_failed || now < self.attempts.due) {
            // It delays other keys only in an outage, and stragglers that fail together count as one attempt.
            return self.set_error(error);
        }
        if have_keys_failed && kind == SendKind::Batch {
            // However many keys have failed, the target may accept the next ones.
            self.attempts.reset();
            self.attempts.due += self.probe_delay(failed.len()).saturating_sub(elapsed);
            return self.set_error(error);
        }
        if has_settled {
            self.attempts.reset();
        } else if is_concurrent || (have_keys_failed && is_retry && pause.is_none()) {
            // Retries have their own backoff, which must not delay the other keys.
            return self.set_error(error);
        }
        self.finish_attempt(error);
    }

    fn probe_delay(&self, failed_keys: usize) -> Duration {
        let interval = if Instant::now() < self.working_until { WORKING_PROBE_INTERVAL } else { PROBE_INTERVAL };
        interval.mul_f64(failed_keys as f64).min(PROBE_DELAY_MAX)
    }

    /// Returns the delay that the target has asked for if it applies to all keys, and otherwise takes it from the error.
    fn apply_retry_after(
        &mut self,
        error: &mut ConnectorError,
        is_retry: bool,
        batch: &[SinkRecord],
        failed: &[u64],
        delivered: usize,
    ) -> Option<Duration> {
        let (now, requested) = (Instant::now(), error.retry_after.take()?);
        if self.suspects_keys {
            self.window.pause(failed, now + requested);
            if error.is_rate_limit && !is_retry {
                self.paused_until = self.paused_until.max(now + self.rate_limit.after_limit(delivered, requested));
            }
        } else if is_retry && self.has_delivered_since_retry {
            // If the delay is for all keys after all, their next batch gets it too.
            let sequences: Vec<u64> = batch.iter().map(|record| record.sequence).collect();
            self.window.pause(&sequences, now + requested);
        } else {
            self.paused_until = self.paused_until.max(now + requested);
            (self.rate_limit, error.retry_after) = (RateLimit::new(), Some(requested));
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
    fn schedule_retry(&mut self, has_settled: bool, failed_keys: usize, occupied: Duration) {
        let (now, delays_others) = (Instant::now(), mem::take(&mut self.has_delivered_since_retry));
        let for_others = SLOW_RETRY_DELAY_MAX.min(occupied * SLOW_RETRY_FACTOR);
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

    pub(super) fn finish_attempt(&mut self, error: Option<ConnectorError>) {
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
}
