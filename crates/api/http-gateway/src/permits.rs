//! A non-blocking semaphore that limits concurrent requests or in-flight bytes. A request that gets no permit is
//! rejected, not queued.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// Permits shared by all workers.
#[derive(Clone)]
pub struct Permits {
    in_use: Arc<AtomicUsize>,
    capacity: usize,
}

/// One or more permits, released on drop.
pub struct Permit {
    in_use: Arc<AtomicUsize>,
    count: usize,
}

impl Permits {
    pub(crate) fn new(capacity: usize) -> Permits {
        Permits { in_use: Arc::default(), capacity }
    }

    pub fn try_acquire(&self) -> Option<Permit> {
        self.try_acquire_many(1)
    }

    /// Acquires all `count` permits, or none.
    pub fn try_acquire_many(&self, count: usize) -> Option<Permit> {
        let more = |taken: usize| taken.checked_add(count).filter(|taken| *taken <= self.capacity);
        self.in_use.try_update(Ordering::SeqCst, Ordering::SeqCst, more).ok()?;
        Some(Permit { in_use: Arc::clone(&self.in_use), count })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.in_use.fetch_sub(self.count, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_limited_and_released_on_drop() {
        let permits = Permits::new(2);
        let first = permits.try_acquire();
        let second = permits.try_acquire();
        assert!(first.is_some() && second.is_some() && permits.clone().try_acquire().is_none());
        drop(first);
        assert!(permits.try_acquire().is_some());
    }

    #[test]
    fn several_permits_are_taken_together_or_not_at_all() {
        let permits = Permits::new(5);
        let three = permits.try_acquire_many(3);
        assert!(
            three.is_some() && permits.try_acquire_many(3).is_none() && permits.try_acquire_many(usize::MAX).is_none()
        );
        assert!(permits.try_acquire_many(2).is_some(), "what did not fit took nothing");

        drop(three);
        assert!(permits.try_acquire_many(5).is_some());
    }
}
