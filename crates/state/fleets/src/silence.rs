//! Measures how long a device has published nothing, across its connections.
//!
//! The longest absence does not count. One outage thus never makes a device silent, but reconnecting cannot hide that
//! it is. Reports from different nodes may arrive in any order.

use crate::activity::{Activity, ActivityBatch, ActivityReport};
use rollcall_types::{ClusterTime, Epoch};
use serde::{Deserialize, Serialize};

/// How long after its close a connection can still raise an alert. It is shorter than the absence that clears one.
const CLOSED_EVIDENCE_MS: u64 = 5000;

/// A report in cluster time: the device published nothing after `since` until `through`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) activity: Activity,
    since: ClusterTime,
    pub(crate) through: ClusterTime,
    has_published: bool,
    revision: u64,
}

impl Period {
    pub(crate) fn of(report: &ActivityReport, batch: &ActivityBatch, now: ClusterTime) -> Period {
        let convert = |ms: u64| ClusterTime(now.0.saturating_sub(batch.sent_at_ms.saturating_sub(ms)));
        let activity = report.activity;
        let since = convert(report.since_ms);
        let through = match activity {
            Activity::Publishing(_) | Activity::HttpPublish => since,
            Activity::Quiet(_) => now,
            Activity::Closed { at_ms, .. } => convert(at_ms),
        };

        Period { activity, since, through, has_published: report.has_published, revision: batch.revision }
    }

    pub(crate) fn published_ms_ago(self, now: ClusterTime) -> Option<u64> {
        match self.activity {
            // However late this report is, no other follows while the device keeps publishing.
            Activity::Publishing(_) => Some(0),
            _ => self.has_published.then_some(now.since(self.since)),
        }
    }

    /// Adds the period to a device's state. While its `current` connection is publishing, it needs no [`Silence`].
    pub(crate) fn record(self, silence: &mut Option<Box<Silence>>, is_publishing: &mut bool, current: Option<Epoch>) {
        match self.activity {
            Activity::Publishing(epoch) if Some(epoch) == current => {
                *is_publishing = true;
                if silence.as_ref().is_none_or(|known| known.since <= self.since) {
                    *silence = None;
                    return;
                }
            }
            Activity::Quiet(epoch) | Activity::Closed { epoch, .. } if Some(epoch) == current => *is_publishing = false,
            Activity::HttpPublish => {}
            _ if *is_publishing => return,
            _ => {}
        }

        let new = || Box::new(Silence { since: self.since, through: self.since, ..Silence::default() });
        silence.get_or_insert_with(new).add(self, current);
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Silence {
    /// The last publish if `has_published` is set, and otherwise the start of the first period.
    pub(crate) since: ClusterTime,
    has_published: bool,
    /// The end of the last period.
    through: ClusterTime,
    /// The longest gap between two periods. A connection whose node died without a report is a part of its gap.
    absence_ms: u64,
    closed_at: Option<ClusterTime>,
    /// The connection whose next publish will be reported, for as long as this revision of the definitions applies.
    pub(crate) watched: Option<(Epoch, u64)>,
}

impl Silence {
    fn add(&mut self, period: Period, current: Option<Epoch>) {
        let gap_ms = period.since.since(self.through);
        self.through = self.through.max(period.through);
        if period.has_published && period.since >= self.since {
            self.absence_ms = self.absence_ms.min(self.through.since(period.through));
            self.since = period.since;
            self.has_published = true;
        } else if period.since < self.since && !self.has_published {
            self.absence_ms = self.absence_ms.max(self.since.since(period.through));
            self.since = period.since;
            self.has_published = period.has_published;
        } else {
            self.absence_ms = self.absence_ms.max(gap_ms);
        }

        match period.activity {
            Activity::Quiet(epoch) if Some(epoch) == current => self.watched = Some((epoch, period.revision)),
            Activity::Publishing(epoch) | Activity::Closed { epoch, .. } if Some(epoch) == current => {
                self.watched = None;
            }
            _ => {}
        }

        if matches!(period.activity, Activity::Closed { .. }) {
            self.closed_at = self.closed_at.max(Some(period.through));
        }
    }

    /// Returns the time from which a rule of this duration counts, or `None` if no connection shows the silence.
    pub(crate) fn start(&self, duration_ms: u64, now: ClusterTime) -> Option<ClusterTime> {
        let start = self.since.plus_ms(self.absence_ms);
        let closed_silent =
            self.closed_at.is_some_and(|at| at.since(start) >= duration_ms && now.since(at) < CLOSED_EVIDENCE_MS);
        (self.watched.is_some() || closed_silent).then_some(start)
    }
}
