//! Decides which requests are traced: one in every `n`, plus those whose caller requests a trace. Requested traces are
//! rate-limited, because a trace costs more than its request.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

const REQUESTED_PER_SECOND_MAX: u32 = 100;

pub(crate) struct RequestSampler {
    one_in: u32,
    /// Counts requests for the one-in-`n` sampling.
    request_count: AtomicU32,
    /// The start of the current one-second window, and the number of traces that callers have requested in it.
    rate_limit_window: Mutex<(Instant, u32)>,
}

impl RequestSampler {
    /// Samples one in `one_in` requests. With 0, only traces that a caller requests are sampled.
    pub(crate) fn new(one_in: u32) -> Self {
        RequestSampler { one_in, request_count: AtomicU32::new(0), rate_limit_window: Mutex::new((Instant::now(), 0)) }
    }

    pub(crate) fn should_trace(&self, is_asked_for: bool) -> bool {
        if is_asked_for && self.try_acquire_permit(Instant::now()) {
            return true;
        }
        self.one_in > 0 && self.request_count.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.one_in)
    }

    fn try_acquire_permit(&self, now: Instant) -> bool {
        let mut asked_for = self.rate_limit_window.lock().unwrap_or_else(PoisonError::into_inner);
        if now.duration_since(asked_for.0) >= Duration::from_secs(1) {
            *asked_for = (now, 0);
        }
        asked_for.1 += 1;
        asked_for.1 <= REQUESTED_PER_SECOND_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_in_n_requests_is_sampled_unless_disabled() {
        let third = RequestSampler::new(3);
        let chosen: Vec<bool> = (0..7).map(|_| third.should_trace(false)).collect();
        assert_eq!(chosen, [true, false, false, true, false, false, true]);
        let off = RequestSampler::new(0);
        assert!((0..1_000).all(|_| !off.should_trace(false)));
        assert!(off.should_trace(true));
    }

    #[test]
    fn requested_traces_are_limited_per_second() {
        let choice = RequestSampler::new(0);
        let now = Instant::now() + Duration::from_secs(5);
        assert_eq!((0..500).filter(|_| choice.try_acquire_permit(now)).count(), 100);
        assert!(choice.try_acquire_permit(now + Duration::from_secs(1)));
    }
}
