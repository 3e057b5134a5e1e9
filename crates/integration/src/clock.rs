//! The wall clock and the randomness of a sink or source. Monotonic time is tokio's, which a simulation pauses.

use crate::backoff::Backoff;
use tokio::time::Instant;

/// The Unix time at which a simulated clock starts.
const SIMULATED_START_MS: u64 = 1_700_000_000_000;

#[derive(Clone)]
pub struct Clock {
    /// The start and the seed of a simulation.
    simulated: Option<(Instant, u64)>,
}

impl Clock {
    #[must_use]
    pub fn system() -> Self {
        Clock { simulated: None }
    }

    /// Returns a clock that follows tokio's, and whose jitter depends only on the seed.
    #[must_use]
    pub fn simulated(seed: u64) -> Self {
        Clock { simulated: Some((Instant::now(), seed)) }
    }

    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.simulated.map_or_else(crate::unix_ms, |(start, _)| SIMULATED_START_MS + start.elapsed().as_millis() as u64)
    }

    pub(crate) fn backoff(&self) -> Backoff {
        self.simulated.map_or_else(Backoff::default, |(_, seed)| Backoff::seeded(seed))
    }
}
