//! A sliding-window counter of the quota used in the last second, rounded up. It decides whether a charge larger than
//! the burst size fits.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The number of time slots per second.
const PARTS: u64 = 20;
const PART: Duration = Duration::from_millis(1_000 / PARTS);
/// One extra slot is needed, because the window starts and ends in the middle of a slot.
const KEPT: usize = PARTS as usize + 1;

pub(crate) struct LastSecond {
    began: Instant,
    /// Each value holds the slot number in the upper 32 bits and the units used in the lower 32 bits.
    parts: [AtomicU64; KEPT],
}

impl LastSecond {
    pub(crate) fn new() -> Self {
        LastSecond { began: Instant::now(), parts: [const { AtomicU64::new(0) }; KEPT] }
    }

    pub(crate) fn add(&self, units: u32) {
        let now = self.part();
        let spent = |part: u64| {
            let so_far = if part >> 32 == now { part & u64::from(u32::MAX) } else { 0 };
            let so_far = u32::try_from(so_far).unwrap_or(u32::MAX);
            Some(now << 32 | u64::from(so_far.saturating_add(units)))
        };
        let place = usize::try_from(now).unwrap_or_default() % KEPT;
        let _before = self.parts[place].fetch_update(Ordering::Relaxed, Ordering::Relaxed, spent);
    }

    pub(crate) fn spent(&self) -> u64 {
        let now = self.part();
        let parts = self.parts.iter().map(|part| part.load(Ordering::Relaxed));
        parts.filter(|part| now - (part >> 32).min(now) < KEPT as u64).map(|part| part & u64::from(u32::MAX)).sum()
    }

    /// Returns the current slot number. Numbering starts at `KEPT`, so that unused slots (number 0) are outside the
    /// window.
    fn part(&self) -> u64 {
        let parts = self.began.elapsed().as_millis() / PART.as_millis();
        // The slot number wraps around after more than six years.
        KEPT as u64 + u64::try_from(parts).unwrap_or_default() % u64::from(u32::MAX - KEPT as u32)
    }
}
