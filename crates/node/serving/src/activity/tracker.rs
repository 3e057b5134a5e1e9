//! Decides when to check this node's connections of one partition, and which changes the partition must learn.

use rollcall_broker::{ClosedConnection, QuietPeriod};
use rollcall_fleets::{Activity, ActivityReport};
use rollcall_types::{BootTime, ClientId, DisconnectReason, Epoch};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tokio_util::task::task_tracker::TaskTrackerToken;

pub(super) const CLIENTS_PER_BATCH: usize = 1024;
/// The size of a batch's client ids. The id that reaches it is still included.
const BATCH_BYTES_MAX: usize = 128 << 10;
/// Further clients' HTTP publishes are not reported while this many wait for the partition.
const HTTP_PUBLISHERS_MAX: usize = 1 << 18;
/// A new connection has this long for its first publish, before the silence of earlier connections counts.
const FIRST_PUBLISH_TIMEOUT_MS: u64 = 10_000;

pub(super) struct Observation {
    pub(super) quiet: QuietPeriod,
    pub(super) threshold_ms: u64,
}

#[derive(Default)]
pub(super) struct Tracker {
    watched: BTreeMap<ClientId, Watched>,
    timers: BTreeSet<(BootTime, ClientId)>,
    requested: BTreeSet<ClientId>,
    /// The broker limits their number.
    closed: VecDeque<ClosedConnection>,
    http_publishes: BTreeMap<ClientId, BootTime>,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) reports: Vec<ActivityReport>,
    /// Keep these until the reports are committed.
    pub(super) unreported: Vec<TaskTrackerToken>,
}

struct Watched {
    epoch: Epoch,
    due: Option<BootTime>,
    reported: Option<Stage>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Also reported for a new connection, which may have inherited a silence.
    Publishing,
    /// A partition relies on the report only under the same revision.
    Quiet { since: BootTime, revision: u64 },
}

impl Tracker {
    pub(super) fn request_check(&mut self, client_id: ClientId) {
        self.requested.insert(client_id);
    }

    pub(super) fn record_close(&mut self, closed: ClosedConnection) {
        self.closed.push_back(closed);
    }

    pub(super) fn record_http_publish(&mut self, client_id: ClientId, at: BootTime) {
        if self.http_publishes.len() < HTTP_PUBLISHERS_MAX {
            self.http_publishes.insert(client_id, at);
        }
    }

    /// Returns `None` if nothing is due. `observe` returns `None` for a client that is not connected or has no rule.
    pub(super) fn next_batch(
        &mut self,
        now: BootTime,
        revision: u64,
        observe: impl Fn(&ClientId) -> Option<Observation>,
    ) -> Option<Batch> {
        let mut batch = Batch::default();
        let mut clients = 0;
        let mut bytes = 0;
        while clients < CLIENTS_PER_BATCH && bytes < BATCH_BYTES_MAX {
            let report = if let Some((client_id, at)) = self.http_publishes.pop_first() {
                Some(ActivityReport { client_id, since_ms: at.0, has_published: true, activity: Activity::HttpPublish })
            } else if let Some(closed) = self.closed.pop_front() {
                let ClosedConnection { client_id, quiet, at, reason, unreported, .. } = closed;
                let is_by_cluster = matches!(reason, DisconnectReason::NodeLost | DisconnectReason::ServerShutdown);
                batch.unreported.push(unreported);
                Some(report_of(client_id, quiet, Activity::Closed { epoch: quiet.epoch, at_ms: at.0, is_by_cluster }))
            } else if let Some(client_id) = self.requested.pop_first().or_else(|| self.first_due(now)) {
                let observation = observe(&client_id);
                self.check(client_id, observation, now, revision)
            } else {
                // Frees the memory of a mass disconnect.
                self.closed.shrink_to_fit();
                break;
            };

            clients += 1;
            bytes += report.as_ref().map_or(0, |report| report.client_id.as_str().len());
            batch.reports.extend(report);
        }

        (clients > 0).then_some(batch)
    }

    fn check(
        &mut self,
        client_id: ClientId,
        observation: Option<Observation>,
        now: BootTime,
        revision: u64,
    ) -> Option<ActivityReport> {
        let previous = self.remove(&client_id);
        let Observation { quiet, threshold_ms } = observation?;
        let QuietPeriod { epoch, since, follows_publish } = quiet;
        let wait_ms = if follows_publish { threshold_ms } else { threshold_ms.min(FIRST_PUBLISH_TIMEOUT_MS) };
        let due = Some(since.plus_ms(wait_ms)).filter(|due| *due > now);
        let (stage, activity) = match due {
            Some(_) => (follows_publish.then_some(Stage::Publishing), Activity::Publishing(epoch)),
            None => (Some(Stage::Quiet { since, revision }), Activity::Quiet(epoch)),
        };

        self.timers.extend(due.map(|due| (due, client_id.clone())));
        self.watched.insert(client_id.clone(), Watched { epoch, due, reported: stage });

        let is_new = stage.is_some() && previous.is_none_or(|known| known.epoch != epoch || known.reported != stage);
        is_new.then(|| report_of(client_id, quiet, activity))
    }

    fn first_due(&self, now: BootTime) -> Option<ClientId> {
        self.timers.first().filter(|(due, _)| *due <= now).map(|(_, client_id)| client_id.clone())
    }

    fn remove(&mut self, client_id: &ClientId) -> Option<Watched> {
        let watched = self.watched.remove(client_id)?;
        if let Some(due) = watched.due {
            self.timers.remove(&(due, client_id.clone()));
        }
        Some(watched)
    }
}

fn report_of(client_id: ClientId, quiet: QuietPeriod, activity: Activity) -> ActivityReport {
    ActivityReport { client_id, since_ms: quiet.since.0, has_published: quiet.follows_publish, activity }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const CONNECTED: QuietPeriod = QuietPeriod { epoch: Epoch(1), since: BootTime(0), follows_publish: false };
    const QUIET: Activity = Activity::Quiet(Epoch(1));
    const PUBLISHING: Activity = Activity::Publishing(Epoch(1));

    fn published(at_s: u64) -> QuietPeriod {
        QuietPeriod { since: BootTime(at_s * 1000), follows_publish: true, ..CONNECTED }
    }

    fn request(tracker: &mut Tracker) -> &mut Tracker {
        tracker.request_check(ClientId::new("car").unwrap());
        tracker
    }

    fn reports(tracker: &mut Tracker, now_s: u64, revision: u64, quiet: QuietPeriod) -> Option<Vec<Activity>> {
        let now = BootTime(now_s * 1000);
        let batch = tracker.next_batch(now, revision, |_| Some(Observation { quiet, threshold_ms: 30_000 }))?;
        Some(batch.reports.iter().map(|report| report.activity).collect())
    }

    #[test]
    fn a_silence_and_the_next_publish_are_reported_once() {
        let tracker = &mut Tracker::default();
        request(tracker);
        let seen = [1, 9, 10, 99].map(|now| reports(tracker, now, 1, CONNECTED));
        assert_eq!(seen, [Some(vec![]), None, Some(vec![QUIET]), None]);
        request(tracker);
        let seen = [100, 129, 130].map(|now| reports(tracker, now, 1, published(100)));
        assert_eq!(seen, [Some(vec![PUBLISHING]), None, Some(vec![QUIET])]);
    }

    #[test]
    fn a_regular_publisher_is_reported_once_per_connection() {
        let tracker = &mut Tracker::default();
        assert_eq!(reports(request(tracker), 2, 1, published(1)), Some(vec![PUBLISHING]));
        assert_eq!(reports(tracker, 31, 1, published(9)), Some(vec![]));
        assert_eq!(reports(request(tracker), 32, 2, published(9)), Some(vec![]));
        let next = QuietPeriod { epoch: Epoch(2), ..published(33) };
        assert_eq!(reports(request(tracker), 33, 2, next), Some(vec![Activity::Publishing(Epoch(2))]));
    }

    #[test]
    fn a_silence_is_reported_again_under_a_new_revision() {
        let tracker = &mut Tracker::default();
        let seen = [1, 1, 2].map(|revision| reports(request(tracker), 40, revision, CONNECTED).unwrap().len());
        assert_eq!(seen, [1, 0, 1]);
    }

    #[test]
    fn a_closed_connection_leaves_nothing_behind() {
        let tracker = &mut Tracker::default();
        reports(request(tracker), 1, 1, CONNECTED);
        assert!(request(tracker).next_batch(BootTime(2000), 1, |_| None).unwrap().reports.is_empty());
        assert!(tracker.watched.is_empty() && tracker.timers.is_empty());
    }

    #[test]
    fn a_mass_silence_is_reported_in_bounded_batches() {
        let tracker = &mut Tracker::default();
        (0..=CLIENTS_PER_BATCH).for_each(|number| tracker.request_check(ClientId::new(&number.to_string()).unwrap()));
        let batches = std::iter::from_fn(|| reports(tracker, 10, 1, CONNECTED));
        assert_eq!(batches.map(|batch| batch.len()).collect::<Vec<_>>(), [CLIENTS_PER_BATCH, 1]);
    }
}
