//! A sliding-window counter of the rate limit tokens used in the last second, rounded up. The rate limiter uses it to
//! decide whether to admit a request for more tokens than the burst size.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The number of separately counted time intervals per second.
const SLOTS_PER_SECOND: u64 = 20;
const SLOT_DURATION: Duration = Duration::from_millis(1_000 / SLOTS_PER_SECOND);
/// The window needs one extra time interval, because it starts and ends in the middle of an interval.
const SLOT_COUNT: usize = SLOTS_PER_SECOND as usize + 1;

pub(crate) struct SlidingWindow {
    started_at: Instant,
    /// One counter per time interval: the interval's number in the upper 32 bits, and the tokens used in the lower 32
    /// bits.
    slots: [AtomicU64; SLOT_COUNT],
}

impl SlidingWindow {
    pub(crate) fn new() -> Self {
        SlidingWindow { started_at: Instant::now(), slots: [const { AtomicU64::new(0) }; SLOT_COUNT] }
    }

    pub(crate) fn add(&self, units: u32) {
        let now = self.current_slot();
        let spent = |part: u64| {
            let so_far = if part >> 32 == now { part & u64::from(u32::MAX) } else { 0 };
            let so_far = u32::try_from(so_far).unwrap_or(u32::MAX);
            Some(now << 32 | u64::from(so_far.saturating_add(units)))
        };

        let place = usize::try_from(now).unwrap_or_default() % SLOT_COUNT;
        let _before = self.slots[place].try_update(Ordering::Relaxed, Ordering::Relaxed, spent);
    }

    pub(crate) fn spent(&self) -> u64 {
        let now = self.current_slot();
        let parts = self.slots.iter().map(|part| part.load(Ordering::Relaxed));
        parts
            .filter(|part| now - (part >> 32).min(now) < SLOT_COUNT as u64)
            .map(|part| part & u64::from(u32::MAX))
            .sum()
    }

    /// Returns the number of the current time interval. Numbering starts at `SLOT_COUNT`, so that unused counters
    /// (interval 0) are outside the window.
    fn current_slot(&self) -> u64 {
        let parts = self.started_at.elapsed().as_millis() as u64 / SLOT_DURATION.as_millis() as u64;
        // The number of the time interval wraps around after more than six years.
        SLOT_COUNT as u64 + parts % u64::from(u32::MAX - SLOT_COUNT as u32)
    }
}
