//! Tracks a problem or a counter over successive samples.

use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// A problem ends once it has been absent for this long, so that a connector that keeps reconnecting has one alarm.
const RECOVERY_PERIOD: Duration = Duration::from_secs(8);
/// An increase of a counter is reported for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(60);
/// A failure is intermittent if it began this often within the period, and was present for over half of it.
const INTERMITTENT_STARTS_MIN: usize = 3;
const INTERMITTENT_PERIOD: Duration = Duration::from_secs(120);
const INTERMITTENT_RECOVERY_PERIOD: Duration = Duration::from_secs(30);
/// The most time that one sample stands for. Samples are missing during a failover.
const SAMPLE_DURATION_MAX: Duration = Duration::from_secs(10);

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

/// A problem that also counts if it alternates with success.
#[derive(Default)]
pub(super) struct Failure {
    continuous: Problem,
    /// The samples of the last `INTERMITTENT_PERIOD`, and whether each was a failure.
    samples: VecDeque<(Instant, bool)>,
    /// When an intermittent failure was last seen, and its description.
    intermittent: Option<(Instant, String)>,
}

impl Failure {
    pub(super) fn observe(&mut self, cause: Option<&str>, now: Instant) {
        self.continuous.observe(cause, now);
        self.samples.retain(|(at, _)| now <= *at + INTERMITTENT_PERIOD);
        self.samples.push_back((now, cause.is_some()));
        self.intermittent = self.intermittent.take().filter(|(at, _)| now < *at + INTERMITTENT_RECOVERY_PERIOD);
        let Some(cause) = cause else { return };

        let mut failed = Duration::ZERO;
        let mut starts = 0;
        let mut was_failing = false;
        for (&(before, _), &(at, is_failing)) in self.samples.iter().zip(self.samples.iter().skip(1)) {
            if is_failing {
                failed += (at - before).min(SAMPLE_DURATION_MAX);
                starts += usize::from(!was_failing);
            }
            was_failing = is_failing;
        }

        // An alarm that is raised continues at a lower share, so that it does not alternate too.
        let is_intermittent = if self.intermittent.is_some() {
            failed > INTERMITTENT_PERIOD / 4
        } else {
            failed > INTERMITTENT_PERIOD / 2 && starts >= INTERMITTENT_STARTS_MIN
        };

        if is_intermittent {
            let failed = failed.as_secs();
            let period = INTERMITTENT_PERIOD.as_secs();
            self.intermittent = Some((now, format!("has been failing for {failed} of the last {period} s: {cause}")));
        }
    }

    /// Describes a failure that has lasted at least this long, or is intermittent.
    pub(super) fn describe(&self, at_least: Duration) -> Option<String> {
        match self.continuous.lasting(at_least) {
            Some((seconds, cause)) => Some(format!("has been failing for {seconds} s: {cause}")),
            None => self.intermittent.as_ref().map(|(_, text)| text.clone()),
        }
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
