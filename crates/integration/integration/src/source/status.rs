//! Collects the problems and counters of a source, logs them and stores them.

use super::SourceHost;
use rollcall_inbox::Health;
use rollcall_resources::integration::SourceReport;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How often the counters are stored during a long batch.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A source that waits this long for anything is reported as failing.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a message that could not be retained is reported. It is long enough to raise the alarm.
const UNRETAINED_REPORT_TIME: Duration = Duration::from_secs(60);
/// The limit per `REPORT_INTERVAL`, because the external system decides how many records are dropped.
const LOGGED_DROPS_MAX: u64 = 20;

pub(super) struct Status {
    host: Arc<dyn SourceHost>,
    name: Arc<str>,
    /// Why messages are held back in this cluster.
    pub(super) publish_problem: Option<String>,
    /// Outlasts the connection, because the next one may receive and then fail in the same way.
    pub(super) acknowledge_problem: Option<String>,
    receive_problem: Option<String>,
    unretained_at: Option<Instant>,
    /// The counts that are not stored yet.
    pub(super) published: u64,
    dropped: u64,
    unretained_retries: u64,
    stored_at: Instant,
    logged_drops: u64,
    logged_since: Instant,
}

impl Status {
    pub(super) fn new(host: Arc<dyn SourceHost>, name: Arc<str>) -> Self {
        Status {
            host,
            name,
            publish_problem: None,
            acknowledge_problem: None,
            receive_problem: None,
            unretained_at: None,
            published: 0,
            dropped: 0,
            unretained_retries: 0,
            stored_at: Instant::now(),
            logged_drops: 0,
            logged_since: Instant::now(),
        }
    }

    pub(super) fn record_report(&mut self, SourceReport { problem, lost }: SourceReport) {
        if lost > 0 {
            tracing::warn!(source = &*self.name, lost, "the other system removed records before they were read");
            self.host.record_lost(lost);
        }
        self.dropped += lost;
        self.receive_problem = problem;
    }

    pub(super) fn record_drop(&mut self, topic: &str, position: Option<(i32, i64)>, problem: &str) {
        if self.logged_since.elapsed() >= REPORT_INTERVAL {
            self.logged_drops = 0;
            self.logged_since = Instant::now();
        }

        if self.logged_drops < LOGGED_DROPS_MAX {
            self.logged_drops += 1;
            let source = &*self.name;
            let (partition, offset) = position.unzip();
            tracing::warn!(source, topic, partition, offset, problem, "dropped a record that cannot be published");
        }

        self.dropped += 1;
    }

    pub(super) fn record_unretained(&mut self, topic: &str) {
        if !self.host.is_retry() {
            self.unretained_at = Some(Instant::now());
            return;
        }

        if self.unretained_retries < LOGGED_DROPS_MAX {
            let reason = "its topic may have changed since, or a limit on retained messages is reached";
            tracing::warn!(source = &*self.name, topic, reason, "publishing a dead letter without retaining it");
        }

        self.unretained_retries += 1;
    }

    /// Stores the health of a source that has a connection, and the counters if they are due.
    pub(super) async fn store(&mut self) {
        let is_unretained = self.unretained_at.is_some_and(|at| at.elapsed() < UNRETAINED_REPORT_TIME);
        let unretained =
            is_unretained.then_some("a limit on retained messages is reached; publishing without retaining");
        let problem = self.publish_problem.as_deref().or(self.acknowledge_problem.as_deref());
        let problem = problem.or(self.receive_problem.as_deref()).or(unretained).map(str::to_owned);
        self.host.store_health(problem.map_or(Health::Connected, Health::Failing)).await;

        if self.stored_at.elapsed() >= REPORT_INTERVAL {
            self.store_counts().await;
        }
    }

    pub(super) async fn store_counts(&mut self) {
        let count = std::mem::take(&mut self.unretained_retries).saturating_sub(LOGGED_DROPS_MAX);
        if count > 0 {
            tracing::warn!(source = &*self.name, count, "published further dead letters without retaining them");
        }

        let published = std::mem::take(&mut self.published);
        let dropped = std::mem::take(&mut self.dropped);
        if published + dropped > 0 {
            self.stored_at = Instant::now();
            self.host.add_counts(published, dropped).await;
        }
    }
}

/// Awaits the work, and reports `problem` meanwhile if it takes long.
pub(super) async fn report_if_stalled<T>(host: &dyn SourceHost, problem: &str, work: impl Future<Output = T>) -> T {
    let report = async {
        sleep(STALL_TIMEOUT).await;
        host.store_health(Health::Failing(problem.to_owned())).await;
        pending::<T>().await
    };

    tokio::select! {
        biased;
        output = work => output,
        never = report => never,
    }
}
