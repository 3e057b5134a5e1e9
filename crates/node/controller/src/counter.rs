//! Reads the CPU's timestamp counter, which keeps running while a host pauses a virtual machine. The guest's clocks
//! stop during such a pause, so a lease timed only by them would not expire. On a machine without a timestamp counter,
//! an ordinary clock is used, which does stop.

/// Number of ticks used to calculate the duration of a tick.
const CALIBRATION_TICKS: u64 = 1 << 30;
const NS_PER_MS: u64 = 1_000_000;

pub(crate) struct CpuCounter {
    clock: quanta::Clock,
    ticks_per_ms: u64,
}

impl Default for CpuCounter {
    fn default() -> Self {
        let clock = quanta::Clock::new();
        let sample_ns = clock.delta_as_nanos(0, CALIBRATION_TICKS).max(1);
        let ticks_per_ms = u128::from(CALIBRATION_TICKS) * u128::from(NS_PER_MS) / u128::from(sample_ns);
        CpuCounter { clock, ticks_per_ms: u64::try_from(ticks_per_ms).unwrap_or(u64::MAX) }
    }
}

impl CpuCounter {
    /// Returns a counter on which no millisecond ever passes.
    pub(crate) fn stopped() -> Self {
        CpuCounter { ticks_per_ms: u64::MAX, ..CpuCounter::default() }
    }

    /// Returns the current value in ticks.
    pub(crate) fn now(&self) -> u64 {
        self.clock.raw()
    }

    /// Returns the current value in whole milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now() / self.ticks_per_ms.max(1)
    }

    /// Returns the value in ticks at which [`Self::now_ms`] reaches `ms`.
    pub(crate) fn ticks_at(&self, ms: u64) -> u64 {
        self.ticks_per_ms.saturating_mul(ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn the_counter_runs_as_fast_as_the_clock() {
        let counter = CpuCounter::default();
        let begun = Instant::now();
        let from = counter.now();

        while begun.elapsed() < Duration::from_millis(50) {
            std::hint::spin_loop();
        }

        let now = counter.now();
        assert!(now >= from + counter.ticks_at(45), "{now} after {from}");
        assert!(now < from + counter.ticks_at(u64::try_from(begun.elapsed().as_millis()).unwrap_or(0) * 2));
    }
}
