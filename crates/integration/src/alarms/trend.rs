//! Tracks a problem or a counter over successive samples.

use std::time::Duration;
use tokio::time::Instant;

/// A problem ends once it has been absent for this long, so that a connector that keeps reconnecting has one alarm.
const RECOVERY_PERIOD: Duration = Duration::from_secs(8);
/// An increase of a counter is reported for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(60);

struct Episode {
    began: Instant,
    last_seen: Instant,
    cause: String,
}

#[derive(Default)]
pub(super) struct Problem(Option<Episode>);

impl Problem {
    pub(super) fn observe(&mut self, cause: Option<&str>, now: Instant) {
        let before = self.0.take();
        self.0 = match cause {
            Some(cause) => {
                let began = before.map_or(now, |episode| episode.began);
                Some(Episode { began, last_seen: now, cause: cause.to_owned() })
            }
            None => before.filter(|episode| now < episode.last_seen + RECOVERY_PERIOD),
        };
    }

    /// Returns the duration in seconds and the latest cause, if the problem has lasted at least this long.
    pub(super) fn lasting(&self, at_least: Duration) -> Option<(u64, &str)> {
        let episode = self.0.as_ref()?;
        let duration = episode.last_seen - episode.began;
        (duration >= at_least).then_some((duration.as_secs(), episode.cause.as_str()))
    }
}

pub(super) struct Increase {
    last_value: Option<u64>,
    /// The time of the last increase, and the sum of the increases since the last quiet period.
    recent: Option<(Instant, u64)>,
}

impl Increase {
    /// Without a baseline, the first value does not count as an increase.
    pub(super) fn new(baseline: Option<u64>) -> Self {
        Increase { last_value: baseline, recent: None }
    }

    /// Returns the recent increase, if there is one.
    pub(super) fn observe(&mut self, value: u64, now: Instant) -> Option<u64> {
        self.recent = self.recent.filter(|(at, _)| now < *at + QUIET_PERIOD);
        // A lower value belongs to a resource that was deleted and created again.
        let added = self.last_value.replace(value).map_or(0, |last| value.checked_sub(last).unwrap_or(value));
        if added > 0 {
            self.recent = Some((now, added + self.recent.map_or(0, |(_, sum)| sum)));
        }
        self.recent.map(|(_, sum)| sum)
    }
}
