//! Applies the outcomes of a request: settles its records, or makes their keys wait.

use super::Machine;
use crate::sink::{
    key::{Cause, Class, Failure, State},
    key_hash::key_of,
    pacing::Summary,
    refusals::Refusals,
    sender::{SendKind, Sent},
};
use rollcall_resources::integration::{ConnectorError, RecordOutcome, SinkRecord};
use tokio::time::Instant;

impl Machine {
    pub(super) fn finish_send(&mut self, mut sent: Sent, now: Instant, unix_ms: u64) {
        sent.outcome.records.resize(sent.batch.len(), RecordOutcome::Unsettled);
        sent.stragglers.sort_unstable();
        let mut summary = Summary::of(&sent);
        if summary.answered_bytes == 0 && sent.stragglers.is_empty() {
            sent.outcome.error.get_or_insert_with(|| ConnectorError::new("the target responded to no record"));
        }
        match sent.kind {
            SendKind::Batch if summary.delivered > 0 && self.stragglers > 0 => self.pacing.size.after_overtaking(now),
            SendKind::Batch => {}
            SendKind::Straggler => self.stragglers -= sent.batch.len(),
            SendKind::Retry | SendKind::ConcurrentRetry => self.turns.is_retrying = false,
        }
        self.stragglers += sent.stragglers.len();
        self.update_triage(&sent, &summary, now);

        summary.failed_keys_before = self.keys.failed_count();
        for (record, outcome) in sent.batch.iter().zip(&sent.outcome.records) {
            if sent.stragglers.binary_search(&record.sequence).is_err() {
                summary.has_settled |= self.apply(record, outcome.clone(), sent.kind.is_retry(), now, unix_ms);
            }
        }
        summary.failed_keys = self.keys.failed_count();
        self.refusals.finish_batch(summary.delivered > 0, now);
        self.may_probe |= sent.kind.is_retry() && !summary.has_settled;
        if !sent.stragglers.is_empty() {
            self.triage.straggled(now);
        }

        // A batch with only stragglers shows nothing about the target yet.
        if summary.answered_bytes > 0 || sent.outcome.error.is_some() {
            if let Some(until) = self.pacing.after_send(&sent, &summary, now) {
                self.pause_keys(&sent, &summary, until);
            }
            self.set_error(sent.outcome.error, now);
        }
    }

    /// Applies the outcome of one record to its key. Returns true if the record is settled.
    fn apply(
        &mut self,
        record: &SinkRecord,
        mut outcome: RecordOutcome,
        is_retry: bool,
        now: Instant,
        unix_ms: u64,
    ) -> bool {
        let id = key_of(record);
        let next_round = self.turns.retry_round + 1;
        let settled = self.keys.update(id, |key| {
            let State::InFlight { unanswered, cause, .. } = &mut key.state else { return None };
            match (&outcome, &mut *cause) {
                // A retry that was not sent keeps its round, so a record that ends each batch early cannot starve it.
                (RecordOutcome::Unsettled, _) => {}
                (RecordOutcome::Refused(reason) | RecordOutcome::Unavailable(reason), Some(Cause::Failed(failure))) => {
                    failure.reason = reason.clone();
                    failure.round = next_round;

                    let is_refused_again = is_retry && matches!(outcome, RecordOutcome::Refused(_));
                    if is_refused_again && self.refusals.gives_up(id, &mut failure.refusals, now) {
                        // The key keeps waiting, and its next record is retried in place of this one.
                        failure.refusals = Refusals::default();
                        outcome = RecordOutcome::Rejected(format!(
                            "kept failing while other records were accepted: {reason}"
                        ));
                    }
                }
                (RecordOutcome::Refused(reason) | RecordOutcome::Unavailable(reason), _) => {
                    self.refusals.failed(id);
                    // A first failure often passes, so it does not wait for the keys that have failed for long.
                    let goes_first = self.progress.has_deferred() && !self.progress.is_deferred(id);
                    let round = if goes_first { 0 } else { next_round };
                    *cause =
                        Some(Cause::Failed(Box::new(Failure { reason: reason.clone(), round, ..Failure::default() })));
                }
                // An earlier record of the key is still pending.
                (_, Some(Cause::Failed(_))) if key.cached[0].start.sequence < record.sequence => {}
                (RecordOutcome::Congested(receiver), _) => *cause = Some(Cause::Congested(receiver.as_str().into())),
                (_, Some(Cause::Congested(receiver))) => {
                    if let Some(congestion) = self.congestions.get_mut(&Class::Receiver(receiver.clone())) {
                        congestion.progress_at = now;
                        congestion.due = now;
                    }
                }
                (RecordOutcome::Delivered | RecordOutcome::Rejected(_) | RecordOutcome::Expired, _) => *cause = None,
            }

            *unanswered -= 1;
            if *unanswered == 0 {
                key.state = cause.take().map_or(State::Ready, |cause| State::Waiting { until: None, cause });
            }

            let index = outcome.is_settled().then(|| key.index_of(record.sequence))??;
            Some((key.remove(index)?, index == 0))
        });

        let Some((cached, was_first)) = settled else { return false };
        match outcome {
            RecordOutcome::Rejected(reason) => self.progress.reject(cached.start, cached.stored, reason, unix_ms),
            RecordOutcome::Expired => self.progress.expire(cached.start, &cached.stored),
            _ => {
                self.progress.settle(cached.start, &cached.stored);
                if was_first {
                    self.progress.add_barrier_if_deferred(id, cached.start);
                }

                self.retained.delivered(&cached.record, &self.progress);
                self.refusals.delivered(id);
                self.triage.delivered(id);
            }
        }

        true
    }

    /// Pauses the keys that the response names, or all of the request if it names none.
    fn pause_keys(&mut self, sent: &Sent, summary: &Summary, until: Instant) {
        for (record, outcome) in sent.batch.iter().zip(&sent.outcome.records) {
            if !summary.has_unavailable || *outcome != RecordOutcome::Unsettled {
                self.keys.update(key_of(record), |key| key.pause(Some(until)));
            }
        }
    }

    fn update_triage(&mut self, sent: &Sent, summary: &Summary, now: Instant) {
        match (sent.kind.is_retry(), &sent.outcome.error) {
            (true, _) if summary.delivered > 0 => self.triage.succeeded(true, now),
            (false, None) if summary.answered_bytes > 0 => self.triage.succeeded(false, now),
            (false, Some(_)) if summary.has_unavailable => self.triage.failed(sent.kind == SendKind::Batch, now),
            _ => {}
        }
    }
}
