//! The sink loop: connects the state machine to the log, the connectors and the clock.

mod attempt;
mod commit;

use super::{
    key_checkpoint::KeyCheckpoints,
    log::SinkLog,
    machine::{Event, Machine, TICK},
    pacing::Pacing,
    render::Renderer,
    retained_journal::RetainedJournal,
    retry_spool::RetrySpool,
    sender::{Connectors, Sender, Sent},
};
use crate::{clock::Clock, failing_node};
use rollcall_connectors::http::RESPONSE_LABEL;
use rollcall_inbox::{Health, Spool};
use rollcall_resources::integration::{CompiledSink, ConnectorError};
use std::{collections::BTreeSet, io, mem, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

/// How often an error is stored if only its quoted response differs, as it does with a request id.
const RESPONSE_REPORT_INTERVAL: Duration = Duration::from_secs(5);

fn differs_only_in_response(stored: &Health, failure: Option<&str>) -> bool {
    let (Health::Failing(old), Some(new)) = (stored, failure) else { return false };
    let (_, old) = failing_node::split(old);

    old != new && old.split(RESPONSE_LABEL).next() == new.split(RESPONSE_LABEL).next()
}

fn read_error(error: io::Error) -> ConnectorError {
    ConnectorError::new(format!("cannot read the spool: {error}"))
}

/// The machine is stale until the stored state is loaded.
fn new_machine(settings: &Arc<CompiledSink>, spool: &Spool, clock: &Clock) -> Machine {
    let now = Instant::now();
    let mut machine = Machine::new(settings.clone(), spool.head, Pacing::new(|| clock.backoff(), now), now);
    machine.is_stale = true;
    machine
}

struct Delivery<L> {
    log: L,
    sender: Sender,
    stop: CancellationToken,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
    machine: Machine,
    /// The sink's spool, as last observed.
    spool: Spool,
    retry_spool: RetrySpool,
    checkpoints: KeyCheckpoints,
    /// Without a checkpoint, all keys wait for the scan of the retry spool.
    has_checkpoint: bool,
    journal: RetainedJournal,
    report_response_at: Instant,
    count_at: Instant,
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
    deliver_until(CancellationToken::default(), log, connectors, clock, name, settings).await;
}

/// Once `stop` is cancelled, finishes the batch, stores the progress and returns.
pub(crate) async fn deliver_until(
    stop: CancellationToken,
    log: impl SinkLog,
    connectors: Connectors,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSink>,
) {
    let now = Instant::now();
    let mut delivery = Delivery {
        machine: new_machine(&settings, &Spool::default(), &clock),
        checkpoints: KeyCheckpoints::new(&name, &settings),
        journal: RetainedJournal::new(&name, 0),
        log,
        sender: Sender::new(connectors),
        stop,
        clock,
        name,
        settings,
        spool: Spool::default(),
        retry_spool: RetrySpool::new(Spool::default()),
        has_checkpoint: false,
        report_response_at: now,
        count_at: now,
        log_at: now,
    };

    while !delivery.stop.is_cancelled() {
        if let Err(error) = delivery.step().await {
            delivery.log.report(Health::Failing(read_error(error).message)).await;
            delivery.machine.is_report_due = true;
            sleep(TICK).await;
        }
        // A step may finish without waiting, and other sinks share the thread.
        tokio::task::coop::consume_budget().await;
    }

    delivery.close().await;
}

impl<L: SinkLog> Delivery<L> {
    /// Stores the progress and the health, and makes one attempt, so that none of them starves another.
    async fn step(&mut self) -> io::Result<()> {
        while let Some(sent) = self.sender.try_join_next() {
            self.finish_send(sent);
        }

        if !self.is_current() {
            return self.rebuild().await;
        }

        let store_at = self.store_progress().await?;
        self.report_health().await;

        // An operator may have skipped a record meanwhile.
        if self.is_current()
            && (self.has_checkpoint || self.retry_spool.is_scanned())
            && let Some(due) = self.attempt().await
        {
            self.wait(store_at.map_or(due, |store_at| store_at.min(due))).await;
        }

        Ok(())
    }

    fn handle(&mut self, event: Event<'_>) {
        self.machine.handle(event, Instant::now());
    }

    fn finish_send(&mut self, sent: Sent) {
        self.handle(Event::Sent {
            sent,
            delivered_elsewhere: self.log.delivered_elsewhere(),
            unix_ms: self.clock.unix_ms(),
        });
    }

    /// Returns false if the machine is stale, as it is once the spool has been replaced.
    fn observe(&mut self) -> bool {
        match self.log.observe() {
            spool if spool.number == self.spool.number => self.spool = spool,
            _ => self.machine.is_stale = true,
        }
        !self.machine.is_stale
    }

    /// Returns false if the machine must be rebuilt, for example because an operator has skipped a record.
    fn is_current(&mut self) -> bool {
        self.observe()
            && self.spool.head == self.machine.progress.head
            && self.retry_spool.matches(&self.log.retry_spool())
    }

    async fn report_health(&mut self) {
        let now = Instant::now();
        let failure = self.machine.failure(now).map(str::to_owned);

        // During a scan, the failed keys are not retried, so nothing shows that they have recovered.
        self.machine.is_report_due &= failure.is_some() || self.retry_spool.is_scanned();

        let is_similar = differs_only_in_response(&self.spool.health, failure.as_deref());
        if (!is_similar || now >= self.report_response_at) && mem::take(&mut self.machine.is_report_due) {
            if is_similar {
                self.report_response_at = now + RESPONSE_REPORT_INTERVAL;
            }
            self.log.report(failure.map_or(Health::Connected, Health::Failing)).await;
        }
    }

    async fn wait(&mut self, mut until: Instant) {
        let now = Instant::now();
        if until <= now {
            return;
        }

        if self.machine.has_waiting_keys() {
            until = until.min(now + TICK);
        }

        let sent = tokio::select! {
            biased;
            Some(sent) = self.sender.join_next() => sent,
            () = self.stop.cancelled() => return,
            _ = timeout_at(until, self.log.changed()) => return,
        };
        self.finish_send(sent);
    }

    fn renderer(&self) -> Renderer {
        Renderer::new(self.log.origin(), &self.name, self.settings.clone(), &self.spool, self.clock.ages())
            .with_via_key(self.log.via_key())
    }

    /// Starts again from the stored state like a new leader, but skips what is known to be delivered.
    async fn rebuild(&mut self) -> io::Result<()> {
        // A record in flight could otherwise arrive after later records of its key.
        while let Some(sent) = self.sender.join_next().await {
            self.finish_send(sent);
        }

        let before = mem::replace(&mut self.spool, self.log.observe());
        let previous = mem::replace(&mut self.machine, new_machine(&self.settings, &self.spool, &self.clock));
        if before.number == self.spool.number {
            self.machine.take_over(previous);
        }

        let renderer = self.renderer();
        let before_edit = self.log.swap_delivered_ahead(renderer.stream.clone(), BTreeSet::new());
        self.machine.progress.delivered_earlier.extend(before_edit);
        self.retry_spool = RetrySpool::new(self.log.retry_spool());
        self.journal = RetainedJournal::new(&self.name, self.spool.number);

        if self.settings.orders_retained() {
            self.journal.load(&mut self.log).await?;
            self.journal.newest.iter().for_each(|(topic, sequence)| self.machine.retained.overtake(*topic, *sequence));
        }

        self.checkpoints = KeyCheckpoints::new(&self.name, &self.settings);

        let keys = self.checkpoints.read_keys(&mut self.log, &self.retry_spool.spool, &renderer).await;
        self.has_checkpoint = keys.is_some();
        self.handle(Event::Checkpoint(keys.unwrap_or_default()));
        self.machine.is_stale = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_status_or_a_recovery_is_more_than_a_new_response() {
        let stored = Health::Failing("on node a: 503; response: id 1".into());
        assert!(differs_only_in_response(&stored, Some("503; response: id 2")));
        assert!(!differs_only_in_response(&stored, Some("500; response: id 1")));
        assert!(!differs_only_in_response(&stored, None));
        assert!(!differs_only_in_response(&Health::Connected, Some("503")));
    }
}
