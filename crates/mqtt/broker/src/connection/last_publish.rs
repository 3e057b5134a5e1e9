//! Records when a connection last published.

use rollcall_types::{BootTime, Epoch};
use std::sync::atomic::{AtomicU64, Ordering};

const HAS_PUBLISHED: u64 = 1;
/// The next publish must mark the client as changed.
const IS_AWAITED: u64 = 2;
const FLAG_BITS: u32 = 2;

/// The time of a connection's last publish, or else of its connect, and the flags above.
#[derive(Default)]
pub(crate) struct LastPublish(AtomicU64);

impl LastPublish {
    pub(super) fn record_connect(&self, now: BootTime) {
        self.0.store(now.0 << FLAG_BITS, Ordering::Relaxed);
    }

    /// Returns true if this publish was awaited.
    pub(super) fn record_publish(&self, now: BootTime) -> bool {
        // The messages of a batch have the same time, and a load is cheaper than a swap.
        let bits = (now.0 << FLAG_BITS) | HAS_PUBLISHED;
        self.0.load(Ordering::Relaxed) != bits && self.0.swap(bits, Ordering::Relaxed) & IS_AWAITED != 0
    }

    /// Returns the time, and whether it is that of a publish. Unless there was a publish after `recent`, the same
    /// atomic step awaits the next one, so that it cannot be missed.
    pub(crate) fn read(&self, recent: BootTime) -> (BootTime, bool) {
        let is_quiet = |bits: u64| bits & HAS_PUBLISHED == 0 || (bits >> FLAG_BITS) <= recent.0;
        let (Ok(bits) | Err(bits)) =
            self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |bits| is_quiet(bits).then_some(bits | IS_AWAITED));
        (BootTime(bits >> FLAG_BITS), bits & HAS_PUBLISHED != 0)
    }
}

/// A period in which a connection has published nothing. It lasts until now, or until the close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuietPeriod {
    pub epoch: Epoch,
    pub since: BootTime,
    /// False if the period began with the connection or with the watch.
    pub follows_publish: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_publish_after_a_connect_or_a_silence_is_awaited() {
        let last = LastPublish::default();
        last.record_connect(BootTime(10));
        assert_eq!(last.read(BootTime(0)), (BootTime(10), false));
        assert_eq!([20, 30].map(|at| last.record_publish(BootTime(at))), [true, false]);
        assert_eq!(last.read(BootTime(29)), (BootTime(30), true));
        assert!(!last.record_publish(BootTime(40)));
        assert_eq!(last.read(BootTime(40)), (BootTime(40), true));
        assert!(last.record_publish(BootTime(50)));
    }
}
