//! Adapts the size of batches to the link, so that they stay far from the connectors' timeouts.

use std::time::Duration;
use tokio::time::Instant;

/// Smaller than any record, so that a batch has only one.
const BYTES_MIN: usize = 256;
pub(super) const INITIAL_BYTES: usize = 16 << 10;
const BYTES_MAX: usize = 1 << 20;
/// How much longer than the target's latency a batch should take.
pub(super) const TRANSFER_TIME: Duration = Duration::from_secs(1);
/// A batch of hanging requests ends after about this time. A delivery that takes longer indicates a slow link.
const STRAGGLER_TIME: Duration = Duration::from_millis(250);
/// The size while deliveries overtake the stragglers, and how long one such delivery counts.
const OVERTAKING_BYTES: usize = 256 << 10;
const OVERTAKING_VALIDITY: Duration = Duration::from_secs(1);
const SLOW_LINK_VALIDITY: Duration = Duration::from_secs(5);

pub(super) struct BatchSize {
    bytes: usize,
    /// The duration of the fastest batch. Smaller batches would not reduce it.
    latency: Duration,
    overtaking_until: Instant,
    slow_until: Instant,
}

impl BatchSize {
    pub(super) fn new(now: Instant) -> Self {
        BatchSize { bytes: INITIAL_BYTES, latency: Duration::MAX, overtaking_until: now, slow_until: now }
    }

    /// The record that reaches this size is the last one of its batch.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Hanging requests get no response that could increase the size. They look like uploads on a slow link, so a larger
    /// batch needs other evidence that the link is free.
    pub(super) fn bytes_with_stragglers(&self, now: Instant) -> usize {
        let is_link_free = (self.slow_until..self.overtaking_until).contains(&now);
        self.bytes.max(if is_link_free { OVERTAKING_BYTES } else { 0 })
    }

    /// Notes a delivery while earlier requests are still in flight.
    pub(super) fn after_overtaking(&mut self, now: Instant) {
        self.overtaking_until = now + OVERTAKING_VALIDITY;
    }

    pub(super) fn after_straggler_response(&mut self, elapsed: Duration, now: Instant) {
        if elapsed > STRAGGLER_TIME {
            self.slow_until = now + SLOW_LINK_VALIDITY;
        }
    }

    pub(super) fn after_response(&mut self, bytes: usize, elapsed: Duration) {
        self.latency = self.latency.min(elapsed);
        if self.bytes <= INITIAL_BYTES && elapsed > (self.latency + TRANSFER_TIME).mul_f64(1.25) {
            // Even a small batch is slow, so the latency has risen.
            self.latency = elapsed;
        }

        let wanted = self.latency + TRANSFER_TIME;
        let fitting = (bytes as f64 * wanted.div_duration_f64(elapsed)) as usize;
        self.bytes = if elapsed > wanted {
            fitting.max(INITIAL_BYTES).min(self.bytes)
        } else {
            fitting.min(2 * bytes).clamp(self.bytes, BYTES_MAX.min(2 * self.bytes))
        };
    }

    /// Any error may be due to the size. If some records were delivered, a batch of the initial size is small enough.
    pub(super) fn after_error(&mut self, has_delivered: bool) {
        self.bytes = if has_delivered {
            (self.bytes / 2).max(INITIAL_BYTES).min(self.bytes)
        } else {
            (self.bytes / 4).clamp(BYTES_MIN, INITIAL_BYTES)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converge(size: &mut BatchSize, latency_ms: u64, bytes_per_ms: u64) -> usize {
        for _ in 0..30 {
            size.after_response(size.bytes(), Duration::from_millis(latency_ms + size.bytes() as u64 / bytes_per_ms));
        }
        size.bytes()
    }

    #[test]
    fn stragglers_get_larger_batches_only_on_a_free_link() {
        let mut size = BatchSize::new(Instant::now());
        let now = Instant::now();
        assert_eq!(size.bytes_with_stragglers(now), INITIAL_BYTES);

        size.after_overtaking(now);
        assert_eq!(size.bytes_with_stragglers(now), OVERTAKING_BYTES);

        size.after_straggler_response(Duration::from_secs(1), now);
        size.after_overtaking(now);
        assert_eq!(size.bytes_with_stragglers(now), INITIAL_BYTES);
    }

    #[test]
    fn the_size_follows_the_bandwidth_and_not_the_latency() {
        let mut size = BatchSize::new(Instant::now());
        assert_eq!(converge(&mut size, 0, 100_000), BYTES_MAX);
        assert!((70_000..90_000).contains(&converge(&mut size, 0, 80)));
        assert_eq!(converge(&mut size, 3_000, 100_000), BYTES_MAX);
        (0..4).for_each(|_| size.after_error(false));
        assert_eq!(size.bytes(), BYTES_MIN);
    }
}
