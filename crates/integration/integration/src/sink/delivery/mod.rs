//! The sink loop: reads, sends, retries and commits.
//!
//! A key is in one batch at a time, which keeps the order. The spool's head advances only over records that are settled
//! or move to the retry spool, so the next leader loses none.

mod attempt;
mod commit;
mod pacing;

use super::{
    batch_size::BatchSize,
    key_checkpoint::KeyCheckpoints,
    log::SinkLog,
    rate_limit::RateLimit,
    render::Renderer,
    retained_journal::RetainedJournal,
    retry_spool::RetrySpool,
    sender::{Connectors, Sender},
    stop::StopSignal,
    window::Window,
};
use crate::{backoff::Backoff, clock::Clock};
use rollcall_connectors::http::RESPONSE_LABEL;
use rollcall_inbox::{Health, Spool};
use rollcall_resources::integration::{CompiledSink, ConnectorError, SinkTarget};
use std::{collections::BTreeSet, io, mem, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// While keys wait, their new records are deferred and their timers are checked this often.
const DEFER_INTERVAL: Duration = Duration::from_secs(1);
/// How often an error is stored if only its quoted response differs, as it does with a request id.
const RESPONSE_REPORT_INTERVAL: Duration = Duration::from_secs(5);

fn differs_only_in_response(stored: &Health, failure: Option<&str>) -> bool {
    let (Health::Failing(old), Some(new)) = (stored, failure) else { return false };
    old.as_str() != new && old.split(RESPONSE_LABEL).next() == new.split(RESPONSE_LABEL).next()
}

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
    stop: StopSignal,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
    /// The number of the spool that the window describes. `None` if the window must be rebuilt.
    number: Option<u64>,
    window: Window,
    /// Set for a republish sink with more than one topic.
    passes_busy_keys: bool,
    retry_spool: RetrySpool,
    checkpoints: KeyCheckpoints,
    journal: RetainedJournal,
    /// Batches with deferred records alternate with others, so that a key that catches up starves none.
    was_catch_up: bool,
    /// So do the batches for congested receivers.
    was_lane_batch: bool,
    /// Proposals that defer records alternate with batches too.
    has_deferred: bool,
    /// Set from the start of a compaction or scan until the records that it has kept in memory are deferred.
    has_extra_capacity: bool,
    /// The number of keys that were retried in this round.
    retried_keys: usize,
    working_until: Instant,
    /// The end of a delay that the target has asked for. A concurrent success does not shorten it.
    paused_until: Instant,
    defer_at: Instant,
    size: BatchSize,
    rate_limit: RateLimit,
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
    report_response_at: Instant,
    commit_at: Instant,
    count_at: Instant,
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
    deliver_until(StopSignal::default(), log, connectors, clock, name, settings).await;
}

pub(crate) async fn deliver_until(
    stop: StopSignal,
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
        checkpoints: KeyCheckpoints::new(&name, &settings),
        journal: RetainedJournal::new(&name, 0),
        passes_busy_keys: settings.published_filter().is_some_and(|filter| filter.contains(['+', '#'])),
        log,
        sender: Sender::new(connectors),
        stop,
        clock,
        name,
        settings,
        number: None,
        window: Window::default(),
        retry_spool: RetrySpool::new(Spool::default()),
        was_catch_up: false,
        was_lane_batch: false,
        has_deferred: false,
        has_extra_capacity: false,
        retried_keys: 0,
        working_until: now,
        paused_until: now,
        defer_at: now,
        size: BatchSize::new(),
        rate_limit: RateLimit::new(),
        was_retry: false,
        has_delivered_since_retry: false,
        may_probe: false,
        suspects_keys: false,
        error: None,
        is_report_due: false,
        report_response_at: now,
        commit_at: now,
        count_at: now,
        check_at: now,
        log_at: now,
    };
    while !delivery.stop.is_set() {
        delivery.step().await;
        // A step may finish without waiting, and other sinks share the thread.
        tokio::task::coop::consume_budget().await;
    }
    delivery.commit_settled().await;
}

impl<L: SinkLog> Delivery<L> {
    async fn step(&mut self) {
        while let Some(sent) = self.sender.try_join_next() {
            self.finish_send(sent);
        }
        let spool = self.log.observe();
        if self.number != Some(spool.number) || !self.retry_spool.matches(&self.log.retry_spool()) {
            return self.rebuild(&spool).await;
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
        let is_scanning = !self.retry_spool.is_scanned();
        if self.number.is_none() || (is_scanning && !self.window.has_background_scan()) {
            return;
        }
        self.store_delivered(&spool).await;
        self.has_extra_capacity =
            is_scanning || self.retry_spool.is_compacting() || (self.has_extra_capacity && self.window.is_half_full());
        let has_deferred = mem::take(&mut self.has_deferred);
        let removal = self.next_removal(&spool);
        let can_advance = removal.to != spool.head;
        let failure = self.error.as_ref().or(self.window.blocking_reason()).cloned();
        let failure = failure.or_else(|| self.window.lanes.lasting_reason());
        // Operators take the head for the record that has failed, so it advances before a failure is reported.
        let is_urgent = !removal.dead.is_empty()
            || !removal.deferred.is_empty()
            || (failure.is_some() && self.retry_spool.is_empty());
        if can_advance && !has_deferred && (is_urgent || Instant::now() >= self.commit_at) {
            return self.commit(&spool, removal).await;
        }
        // During a scan, the failing keys are not retried, so nothing shows that they have recovered.
        self.is_report_due &= failure.is_some() || !is_scanning;
        let is_similar = differs_only_in_response(&spool.health, failure.as_deref());
        if (!is_similar || Instant::now() >= self.report_response_at) && mem::take(&mut self.is_report_due) {
            if is_similar {
                self.report_response_at = Instant::now() + RESPONSE_REPORT_INTERVAL;
            }
            return self.log.report(failure.map_or(Health::Connected, Health::Failing)).await;
        }
        let readable = Spool { tail: self.log.read_limit().unwrap_or(spool.tail), ..spool };
        if let Some(due) = self.attempt(&readable).await.filter(|_| !has_maintained && !has_deferred) {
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
            () = self.stop.wait() => return,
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
        self.window.has_blocked() || !self.window.lanes.is_empty() || !self.retry_spool.is_empty()
    }

    fn renderer(&self, spool: &Spool) -> Renderer {
        Renderer::new(self.log.origin(), &self.name, self.settings.clone(), spool, self.clock.ages())
    }

    /// Starts again from the stored state, like a new leader.
    async fn rebuild(&mut self, spool: &Spool) {
        self.finish_background().await;
        (self.number, self.window) = (Some(spool.number), Window::new(self.settings.orders_retained()));
        self.window.skip_delivered(self.log.swap_delivered_ahead(self.renderer(spool).stream, BTreeSet::new()));
        if let SinkTarget::Mqtt(mqtt) = &self.settings.target {
            self.window.prefixes = mqtt.prefixes.clone();
        }
        self.journal = RetainedJournal::new(&self.name, spool.number);
        if self.settings.orders_retained() {
            let loaded = self.journal.load(&mut self.log).await;
            if let Err(error) = loaded {
                (self.number, self.is_report_due) = (None, true);
                self.log.report(Health::Failing(read_error(error).message)).await;
                return tokio::time::sleep(DEFER_INTERVAL).await;
            }
        }
        self.retry_spool = RetrySpool::new(self.log.retry_spool());
        self.checkpoints = KeyCheckpoints::new(&self.name, &self.settings);
        let renderer = self.renderer(spool);
        let keys = self.checkpoints.read_keys(&mut self.log, &self.retry_spool.spool, &self.window, &renderer).await;
        if let Some(keys) = keys {
            self.window.start_background_scan(keys);
        }
        self.attempts.reset();
        self.retries.reset();
        self.check_at = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_status_or_a_recovery_is_more_than_a_new_response() {
        let stored = Health::Failing("503; response: id 1".into());
        assert!(differs_only_in_response(&stored, Some("503; response: id 2")));
        assert!(!differs_only_in_response(&stored, Some("500; response: id 1")));
        assert!(!differs_only_in_response(&stored, None));
        assert!(!differs_only_in_response(&Health::Connected, Some("503")));
    }
}
