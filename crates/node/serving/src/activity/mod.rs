//! Reports connections that close or publish nothing to their partitions, which raise and clear the alerts.
//!
//! Nothing runs without a fleet. With one, a member costs one report per close. Under a `silent` rule, a device that
//! publishes regularly also costs one report per connection, and one local check per threshold period.

mod http_publishes;
mod thresholds;
mod tracker;

use futures_util::future::{join, join_all};
use http_publishes::HttpPublishes;
use parking_lot::Mutex;
use rollcall_broker::{ActivityChanges, ActivityWatch, Broker};
use rollcall_fleets::{ActivityBatch, ActivityReport, Definitions, FleetCommand};
use rollcall_raft::Replication;
use rollcall_types::{BootTime, ClientId, Owner, PartitionId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use thresholds::Thresholds;
use tokio::{sync::watch, task::yield_now, time::sleep};
use tokio_util::sync::CancellationToken;
use tracker::{Batch, CLIENTS_PER_BATCH, Observation, Tracker};

/// The interval between rounds of checks, and between attempts to send a report.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(replication: Arc<Replication>, broker: Arc<Broker>, stop: CancellationToken) {
    let mut definitions: watch::Receiver<Arc<Definitions>> = replication.fleets().definitions();
    let next_number = AtomicU64::new(0);
    let watching = async {
        loop {
            let thresholds = Thresholds::of(&definitions.borrow_and_update());
            if thresholds.has_fleets() {
                Reporter::new(&replication, &broker, &next_number, thresholds).run(&mut definitions).await;
            } else if definitions.changed().await.is_err() {
                return;
            }
        }
    };

    stop.run_until_cancelled(watching).await;
}

#[derive(Clone)]
struct Round {
    thresholds: Arc<Thresholds>,
    /// Silences are measured up to this time, which is one interval in the past. After a pause of the process, the
    /// listeners thus read the waiting packets before the pause counts.
    until: BootTime,
}

struct Reporter<'a> {
    replication: &'a Replication,
    broker: &'a Broker,
    next_number: &'a AtomicU64,
    activity: ActivityWatch,
    rounds: watch::Sender<Round>,
    /// One per partition, so that an unavailable partition delays no other.
    trackers: Vec<Mutex<Tracker>>,
}

impl<'a> Reporter<'a> {
    fn new(
        replication: &'a Replication,
        broker: &'a Broker,
        next_number: &'a AtomicU64,
        thresholds: Thresholds,
    ) -> Self {
        let now = broker.lease.now();
        Reporter {
            replication,
            broker,
            next_number,
            activity: ActivityWatch::start(&broker.connections, now),
            rounds: watch::Sender::new(Round { thresholds: Arc::new(thresholds), until: now }),
            trackers: (0..replication.groups().topology().partitions).map(|_| Mutex::default()).collect(),
        }
    }

    /// Returns when no fleet remains.
    async fn run(&self, definitions: &mut watch::Receiver<Arc<Definitions>>) {
        let mut reporting = Vec::new();
        for (partition, tracker) in (0..).zip(&self.trackers) {
            let partition = PartitionId(partition);
            reporting.push(join(self.report(partition, tracker), self.report_rejected_logins(partition)));
        }

        tokio::select! {
            biased;
            () = self.start_rounds(definitions) => {}
            _ = join_all(reporting) => {}
        }
    }

    async fn start_rounds(&self, definitions: &mut watch::Receiver<Arc<Definitions>>) {
        let mut throttle = HttpPublishes::default();
        self.request_checks(self.activity.all_clients()).await;
        loop {
            let until = self.broker.lease.now();
            sleep(ROUND_INTERVAL).await;
            if definitions.has_changed().unwrap_or(false) {
                let thresholds = Thresholds::of(&definitions.borrow_and_update());
                if !thresholds.has_fleets() {
                    return;
                }
                self.rounds.send_modify(|round| round.thresholds = Arc::new(thresholds));
                self.request_checks(self.activity.all_clients()).await;
            }
            self.distribute_changes(&mut throttle).await;

            // A paused node reads no packets, so it cannot tell whether a device is silent.
            let has_read_backlog = !self.broker.lease.has_backlog_at(until);
            self.rounds.send_modify(|round| {
                if has_read_backlog {
                    round.until = until;
                }
            });
        }
    }

    async fn distribute_changes(&self, throttle: &mut HttpPublishes) {
        let thresholds = Arc::clone(&self.rounds.borrow().thresholds);
        let ActivityChanges { clients, closed, http_publishes } = self.activity.take_changes();
        let mut due = throttle.take_due(self.broker.lease.now(), thresholds.shortest_ms().unwrap_or(0));
        for (count, (client_id, (account, at))) in (1_usize..).zip(http_publishes) {
            let has_rule = thresholds.for_client(client_id.as_str(), &account.username).is_some();
            if has_rule && throttle.record(&client_id, at) {
                due.push((client_id, at));
            }
            yield_after_batch(count).await;
        }

        for (count, (client_id, at)) in (1_usize..).zip(due) {
            if let Some(tracker) = self.tracker_of(&client_id) {
                tracker.lock().record_http_publish(client_id, at);
            }
            yield_after_batch(count).await;
        }

        for (count, connection) in (1_usize..).zip(closed) {
            if thresholds.may_be_member(connection.client_id.as_str(), &connection.account.username)
                && let Some(tracker) = self.tracker_of(&connection.client_id)
            {
                tracker.lock().record_close(connection);
            }
            yield_after_batch(count).await;
        }

        self.request_checks(clients.into_iter().collect()).await;
    }

    async fn request_checks(&self, clients: Vec<ClientId>) {
        for (count, client_id) in (1_usize..).zip(clients) {
            if let Some(tracker) = self.tracker_of(&client_id) {
                tracker.lock().request_check(client_id);
            }
            yield_after_batch(count).await;
        }
    }

    fn tracker_of(&self, client_id: &ClientId) -> Option<&Mutex<Tracker>> {
        self.trackers.get(usize::from(self.replication.groups().partition_of(client_id).0))
    }

    /// Sends the reports of one partition, one batch at a time.
    async fn report(&self, partition: PartitionId, tracker: &Mutex<Tracker>) {
        let mut rounds = self.rounds.subscribe();
        while rounds.changed().await.is_ok() {
            while let Some((revision, Batch { reports, unreported })) = self.next_batch(tracker) {
                if !reports.is_empty() {
                    self.commit(partition, revision, reports).await;
                }
                drop(unreported);
                yield_now().await;
            }
        }
    }

    /// After an outage, a large fleet may return faster than the nodes admit it.
    async fn report_rejected_logins(&self, partition: PartitionId) {
        let mut rounds = self.rounds.subscribe();
        let mut reported = self.activity.rejected_logins();
        while rounds.changed().await.is_ok() {
            let rejected = self.activity.rejected_logins();
            if rejected != reported {
                let result = self.replication.fleets().propose(partition, FleetCommand::ExtendGrace).await;
                reported = if result.is_ok() { rejected } else { reported };
            }
        }
    }

    /// Retries until the incarnation ends, after which the partition would ignore the reports.
    async fn commit(&self, partition: PartitionId, revision: u64, reports: Vec<ActivityReport>) {
        let lease = &self.broker.lease;
        let Some(incarnation) = lease.current() else { return };

        let owner = Owner { node: self.replication.groups().me(), incarnation };
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        while !lease.has_ended(incarnation) {
            let batch = ActivityBatch { owner, number, revision, sent_at_ms: lease.now().0, reports: reports.clone() };
            let result = self.replication.fleets().propose(partition, FleetCommand::Report(batch)).await;
            let Err(error) = result else { return };
            tracing::debug!(%partition, %error, "cannot report the activity of devices; retrying");
            sleep(ROUND_INTERVAL).await;
        }
    }

    fn next_batch(&self, tracker: &Mutex<Tracker>) -> Option<(u64, Batch)> {
        let Round { thresholds, until } = self.rounds.borrow().clone();
        let batch = tracker.lock().next_batch(until, thresholds.revision, |client_id| {
            let connection = self.activity.connection(client_id)?;
            let threshold_ms = thresholds.for_client(client_id.as_str(), connection.username())?;
            let recent = BootTime(until.0.saturating_sub(threshold_ms));
            Some(Observation { quiet: self.activity.quiet_period(&connection, recent), threshold_ms })
        })?;

        Some((thresholds.revision, batch))
    }
}

async fn yield_after_batch(count: usize) {
    if count.is_multiple_of(CLIENTS_PER_BATCH) {
        yield_now().await;
    }
}
