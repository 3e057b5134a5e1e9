//! Limits how often a warning is logged. Without a quorum, every retry fails in the same way.

use parking_lot::Mutex;
use rollcall_types::BootTime;

const INTERVAL_MS: u64 = 10_000;

#[derive(Default)]
pub struct LogThrottle {
    last_logged: Mutex<Option<BootTime>>,
}

impl LogThrottle {
    /// Returns true at most once per interval.
    pub fn is_due(&self, now: BootTime) -> bool {
        let mut last = self.last_logged.lock();
        let is_due = last.is_none_or(|last| now.since(last) >= INTERVAL_MS);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_warning_is_due_per_interval() {
        let throttle = LogThrottle::default();
        let due: Vec<u64> = (0..25_000).step_by(100).filter(|ms| throttle.is_due(BootTime(*ms))).collect();
        assert_eq!(due, [0, 10_000, 20_000]);
    }
}
