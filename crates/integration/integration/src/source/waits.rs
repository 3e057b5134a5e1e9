//! Detects that a source waits most of the time, however short each wait is.

use std::time::Duration;
use tokio::time::Instant;

/// A source is reported once it has waited this much longer than it has run. The alarm has its own delay.
const EXCESS_MAX: Duration = Duration::from_secs(3);
/// The report ends after this many consecutive windows without a wait.
const RECOVERY_WINDOWS: u32 = 4;

pub(super) struct Waits {
    /// The time spent waiting minus all other time, as of `last_ended`.
    excess: Duration,
    last_ended: Instant,
    windows_since: u32,
    cause: Option<String>,
}

impl Waits {
    pub(super) fn new() -> Self {
        Waits { excess: Duration::ZERO, last_ended: Instant::now(), windows_since: 0, cause: None }
    }

    /// Records a wait that ends now.
    pub(super) fn record(&mut self, started: Instant, cause: String) {
        let before = self.excess.saturating_sub(started.saturating_duration_since(self.last_ended));
        let is_reported = self.cause.is_some() && !before.is_zero();
        self.excess = (before + started.elapsed()).min(EXCESS_MAX);
        self.cause = (is_reported || self.excess == EXCESS_MAX).then_some(cause);
        self.last_ended = Instant::now();
        self.windows_since = 0;
    }

    pub(super) fn record_full_window(&mut self) {
        self.windows_since = self.windows_since.saturating_add(1);
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.cause.clone().filter(|_| self.windows_since <= RECOVERY_WINDOWS && self.last_ended.elapsed() < self.excess)
    }
}
