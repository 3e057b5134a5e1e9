//! Decides which requests are traced: one in every `n`, plus those whose caller requests a trace. Requested traces are
//! rate-limited, because a trace costs more than its request.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

const ASKED_FOR_PER_SECOND_MAX: u32 = 100;

pub(crate) struct Choice {
    one_in: u32,
    /// Counts requests for the one-in-`n` sampling.
    passed: AtomicU32,
    /// The start of the current one-second window, and the number of traces that callers have requested in it.
    asked_for: Mutex<(Instant, u32)>,
}

impl Choice {
    /// Samples one in `one_in` requests. With 0, only traces that a caller requests are sampled.
    pub(crate) fn new(one_in: u32) -> Self {
        Choice { one_in, passed: AtomicU32::new(0), asked_for: Mutex::new((Instant::now(), 0)) }
    }

    pub(crate) fn wants(&self, is_asked_for: bool) -> bool {
        if is_asked_for && self.has_room(Instant::now()) {
            return true;
        }
        self.one_in > 0 && self.passed.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.one_in)
    }

    fn has_room(&self, now: Instant) -> bool {
        let mut asked_for = self.asked_for.lock().unwrap_or_else(PoisonError::into_inner);
        if now.duration_since(asked_for.0) >= Duration::from_secs(1) {
            *asked_for = (now, 0);
        }
        asked_for.1 += 1;
        asked_for.1 <= ASKED_FOR_PER_SECOND_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_in_so_many_is_traced_and_none_where_that_is_off() {
        let third = Choice::new(3);
        let chosen: Vec<bool> = (0..7).map(|_| third.wants(false)).collect();
        assert_eq!(chosen, [true, false, false, true, false, false, true]);
        let off = Choice::new(0);
        assert!((0..1_000).all(|_| !off.wants(false)));
        assert!(off.wants(true));
    }

    #[test]
    fn what_is_asked_for_has_a_bound_each_second() {
        let choice = Choice::new(0);
        let now = Instant::now() + Duration::from_secs(5);
        assert_eq!((0..500).filter(|_| choice.has_room(now)).count(), 100);
        assert!(choice.has_room(now + Duration::from_secs(1)));
    }
}
