//! Adapts the size of batches to the link, so that they stay far from the connectors' timeouts.

use std::time::Duration;

/// Smaller than any record, so that a batch has only one.
const BYTES_MIN: usize = 256;
pub(super) const INITIAL_BYTES: usize = 16 << 10;
const BYTES_MAX: usize = 1 << 20;
/// How much longer than the target's latency a batch should take.
const TRANSFER_TIME: Duration = Duration::from_secs(1);

pub(super) struct BatchSize {
    bytes: usize,
    /// The duration of the fastest batch. Smaller batches would not reduce it.
    latency: Duration,
}

impl BatchSize {
    pub(super) fn new() -> Self {
        BatchSize { bytes: INITIAL_BYTES, latency: Duration::MAX }
    }

    /// The record that reaches this size is the last one of its batch.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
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
    fn the_size_follows_the_bandwidth_and_not_the_latency() {
        let mut size = BatchSize::new();
        assert_eq!(converge(&mut size, 0, 100_000), BYTES_MAX);
        assert!((70_000..90_000).contains(&converge(&mut size, 0, 80)));
        assert_eq!(converge(&mut size, 3_000, 100_000), BYTES_MAX);
        (0..4).for_each(|_| size.after_error(false));
        assert_eq!(size.bytes(), BYTES_MIN);
    }
}
