//! The end of threads that go on until they are told to stop.

/// Tells them when it is dropped. A scope waits for its threads even where an assertion between them has failed: whoever
/// spawns such threads in one keeps this until its end, or the test that fails would never end.
#[must_use = "the threads are told when this is dropped"]
pub struct StopsThreads<F: Fn()>(F);

impl<F: Fn()> StopsThreads<F> {
    /// Will call this, which tells the threads.
    pub fn by(tell: F) -> Self {
        StopsThreads(tell)
    }
}

impl<F: Fn()> Drop for StopsThreads<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::catch_unwind;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn a_failing_thread_scope_does_not_hang() {
        let over = AtomicBool::new(false);
        let failed = catch_unwind(|| {
            std::thread::scope(|scope| {
                let _stops = StopsThreads::by(|| over.store(true, Ordering::SeqCst));
                scope.spawn(|| {
                    while !over.load(Ordering::SeqCst) {
                        crate::deadline::pause();
                    }
                });
                panic!("an assertion fails");
            })
        });
        assert!(failed.is_err());
    }
}
