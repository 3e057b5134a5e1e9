//! Derives the size and the time of the next attempts from the result of one.

use super::{
    batch_size::{BatchSize, INITIAL_BYTES, TRANSFER_TIME},
    rate_limit::RateLimit,
    refusals::ACCEPTANCE_VALIDITY,
    sender::{SendKind, Sent},
};
use crate::backoff::Backoff;
use rollcall_resources::integration::{ConnectorError, RecordOutcome};
use std::{mem, time::Duration};
use tokio::time::Instant;

/// After a failed retry, the other keys get this many times its duration, up to the limit.
const SLOW_RETRY_FACTOR: u32 = 4;
const SLOW_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// While the target works, the backoff applies to rounds over all failed keys, and this to the batches of a round.
const ROUND_BATCH_DELAY: Duration = Duration::from_millis(100);
/// What each newly failed key adds to the time between batches. This protects a target that fails everything.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const WORKING_PROBE_INTERVAL: Duration = Duration::from_millis(1);
const PROBE_DELAY_MAX: Duration = Duration::from_secs(1);

/// When the next attempt may start.
pub(super) struct Schedule {
    backoff: Backoff,
    pub(super) due: Instant,
}

impl Schedule {
    fn reset(&mut self, now: Instant) {
        self.backoff.reset();
        self.due = now;
    }

    fn postpone(&mut self, at_least: Option<Duration>, now: Instant) {
        self.due = now + self.backoff.next(at_least);
    }
}

/// The totals of one request.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) delivered: usize,
    failed: usize,
    pub(super) answered_bytes: usize,
    /// An error of the request may then be due to some keys only.
    pub(super) has_unavailable: bool,
    is_congested: bool,
    pub(super) has_settled: bool,
    /// The number of all failed keys, before the outcomes were applied and after.
    pub(super) failed_keys_before: usize,
    pub(super) failed_keys: usize,
}

impl Summary {
    pub(super) fn of(sent: &Sent) -> Self {
        let mut summary = Summary::default();
        for (record, outcome) in sent.batch.iter().zip(&sent.outcome.records) {
            match outcome {
                RecordOutcome::Unsettled => continue,
                RecordOutcome::Delivered => summary.delivered += 1,
                RecordOutcome::Refused(_) => summary.failed += 1,
                RecordOutcome::Unavailable(_) => (summary.failed, summary.has_unavailable) = (summary.failed + 1, true),
                RecordOutcome::Congested(_) => summary.is_congested = true,
                RecordOutcome::Rejected(_) | RecordOutcome::Expired => {}
            }

            summary.answered_bytes += record.size();
        }

        summary
    }
}

pub(super) struct Pacing {
    pub(super) size: BatchSize,
    pub(super) rate_limit: RateLimit,
    /// For any use of the target.
    attempts: Schedule,
    /// For the failed keys.
    pub(super) retries: Schedule,
    /// The end of a delay that the target has requested for all keys. A concurrent success does not shorten it.
    paused_until: Instant,
    working_until: Instant,
    /// The number of keys that were retried since the last backoff.
    retried_keys: usize,
    has_delivered_since_retry: bool,
    /// The last failed request named unavailable records.
    suspects_keys: bool,
}

impl Pacing {
    pub(super) fn new(backoff: impl Fn() -> Backoff, now: Instant) -> Self {
        Pacing {
            size: BatchSize::new(now),
            rate_limit: RateLimit::new(),
            attempts: Schedule { backoff: backoff(), due: now },
            retries: Schedule { backoff: backoff(), due: now },
            paused_until: now,
            working_until: now,
            retried_keys: 0,
            has_delivered_since_retry: false,
            suspects_keys: false,
        }
    }

    pub(super) fn due(&self) -> Instant {
        self.attempts.due.max(self.paused_until)
    }

    /// Keeps what the previous machine has learned about the target. A skipped record may have caused the pause.
    pub(super) fn inherit(&mut self, previous: Pacing, is_skip: bool) {
        self.size = previous.size;
        self.rate_limit = previous.rate_limit;
        self.working_until = previous.working_until;
        if !is_skip {
            self.paused_until = previous.paused_until;
        }
    }

    /// In a triage only retries shrink further, while nothing is delivered. If the size was the cause, one succeeds.
    pub(super) fn batch_bytes(&self, is_retry: bool, is_triage: bool, now: Instant) -> usize {
        let keeps_size = self.suspects_keys && is_triage && (!is_retry || now < self.working_until);
        self.size.bytes().max(if keeps_size { INITIAL_BYTES } else { 0 })
    }

    pub(super) fn after_check(&mut self, error: Option<&ConnectorError>, now: Instant) {
        match error {
            None => self.attempts.reset(now),
            Some(error) => self.attempts.postpone(error.retry_after, now),
        }
    }

    /// Returns the end of a requested delay that applies only to the failed keys of this request.
    pub(super) fn after_send(&mut self, sent: &Sent, summary: &Summary, now: Instant) -> Option<Instant> {
        if summary.delivered > 0 {
            self.working_until = now + ACCEPTANCE_VALIDITY;
            self.rate_limit.after_delivery(summary.delivered);
        }

        if sent.outcome.error.is_some() {
            self.suspects_keys = summary.has_unavailable;
        }

        self.adapt_size(sent, summary, now);
        let key_pause = self.apply_retry_after(sent, summary, now);
        self.schedule_retry(sent, summary, now);
        self.schedule_attempt(sent, summary, now);
        key_pause
    }

    fn adapt_size(&mut self, sent: &Sent, summary: &Summary, now: Instant) {
        let kind = sent.kind;
        let bytes = summary.answered_bytes;
        let elapsed = sent.elapsed;
        let is_due_to_keys = now < self.working_until && (kind == SendKind::ConcurrentRetry || summary.failed > 0);
        match sent.outcome.error {
            None if kind == SendKind::Straggler => self.size.after_straggler_response(elapsed, now),
            None => self.size.after_response(bytes, elapsed),
            Some(_) if is_due_to_keys && kind != SendKind::Batch => {}
            Some(_) if is_due_to_keys && elapsed < TRANSFER_TIME => self.size.after_response(bytes, elapsed),
            Some(_) => self.size.after_error(summary.delivered > 0),
        }
    }

    fn apply_retry_after(&mut self, sent: &Sent, summary: &Summary, now: Instant) -> Option<Instant> {
        let error = sent.outcome.error.as_ref()?;
        let requested = error.retry_after?;
        let is_retry = sent.kind.is_retry();

        // If the delay of such a retry is for all keys after all, their next batch gets it too.
        let is_for_keys = self.suspects_keys || (is_retry && self.has_delivered_since_retry);
        if !is_for_keys {
            self.paused_until = self.paused_until.max(now + requested);
            self.rate_limit = RateLimit::new();
        } else if error.is_rate_limit && !is_retry {
            self.paused_until = self.paused_until.max(now + self.rate_limit.after_limit(summary.delivered, requested));
        }

        is_for_keys.then_some(now + requested)
    }

    fn schedule_retry(&mut self, sent: &Sent, summary: &Summary, now: Instant) {
        if !sent.kind.is_retry() {
            self.has_delivered_since_retry |= summary.delivered > 0;
            if summary.failed_keys_before == 0 {
                self.retries.reset(now);
                self.retries.postpone(None, now);
                self.has_delivered_since_retry = false;
            }

            return;
        }

        let occupied = if sent.kind == SendKind::Retry { sent.elapsed } else { Duration::ZERO };
        let for_others = SLOW_RETRY_DELAY_MAX.min(occupied * SLOW_RETRY_FACTOR);
        let delays_others = mem::take(&mut self.has_delivered_since_retry);
        self.retried_keys += summary.failed;

        if summary.has_settled || summary.is_congested {
            self.retries.reset(now);
        } else if summary.failed > 0 && self.retried_keys < summary.failed_keys && now < self.working_until {
            self.retries.due = now + for_others.max(ROUND_BATCH_DELAY);
        } else {
            self.retried_keys = 0;
            self.retries.postpone(delays_others.then_some(for_others), now);
        }
    }

    fn schedule_attempt(&mut self, sent: &Sent, summary: &Summary, now: Instant) {
        let has_error = sent.outcome.error.is_some();
        let have_keys_failed = has_error && summary.has_unavailable;
        match sent.kind {
            // However many keys have failed, the target may accept the next ones.
            SendKind::Batch if have_keys_failed => {
                let interval = if now < self.working_until { WORKING_PROBE_INTERVAL } else { PROBE_INTERVAL };
                let delay = interval.mul_f64(summary.failed as f64).min(PROBE_DELAY_MAX);
                return self.attempts.reset(now + delay.saturating_sub(sent.elapsed));
            }
            _ if summary.has_settled => self.attempts.reset(now),
            // Retries have their own backoff, which must not delay the other keys.
            SendKind::ConcurrentRetry => return,
            _ if have_keys_failed => return,
            // Stragglers that fail together count as one attempt.
            SendKind::Straggler if now < self.attempts.due => return,
            _ => {}
        }

        if has_error { self.attempts.postpone(None, now) } else { self.attempts.reset(now) }
    }
}
