//! A non-blocking semaphore that limits concurrent requests or in-flight bytes. A request that gets no permit is
//! rejected, not queued.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// Permits shared by all workers.
#[derive(Clone)]
pub(crate) struct Permits {
    taken: Arc<AtomicUsize>,
    permits: usize,
}

/// One or more permits, released on drop.
pub(crate) struct Permit {
    of: Arc<AtomicUsize>,
    count: usize,
}

impl Permits {
    pub(crate) fn new(permits: usize) -> Permits {
        Permits { taken: Arc::default(), permits }
    }

    pub(crate) fn take(&self) -> Option<Permit> {
        self.take_many(1)
    }

    /// Acquires all `count` permits, or none.
    pub(crate) fn take_many(&self, count: usize) -> Option<Permit> {
        let more = |taken: usize| taken.checked_add(count).filter(|taken| *taken <= self.permits);
        self.taken.fetch_update(Ordering::SeqCst, Ordering::SeqCst, more).ok()?;
        Some(Permit { of: Arc::clone(&self.taken), count })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.of.fetch_sub(self.count, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_are_so_many_permits_and_one_left_is_free_again() {
        let permits = Permits::new(2);
        let (first, second) = (permits.take(), permits.take());
        assert!(first.is_some() && second.is_some() && permits.clone().take().is_none());
        drop(first);
        assert!(permits.take().is_some());
    }

    #[test]
    fn several_permits_are_taken_together_or_not_at_all() {
        let permits = Permits::new(5);
        let three = permits.take_many(3);
        assert!(three.is_some() && permits.take_many(3).is_none() && permits.take_many(usize::MAX).is_none());
        assert!(permits.take_many(2).is_some(), "what did not fit took nothing");
        drop(three);
        assert!(permits.take_many(5).is_some());
    }
}
