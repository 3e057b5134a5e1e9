//! A read guard for a replica's state that detects recursive locking.
//!
//! A thread that takes a second guard for the same state can deadlock: if a writer starts to wait in between, the
//! second guard waits for the writer, and the writer waits for the first guard. Builds with debug assertions panic on
//! the second guard, even if no writer is waiting.

use parking_lot::{RwLock, RwLockReadGuard};
use std::ops::Deref;

/// A read lock on a replica's state. A thread must not hold two for the same state.
pub struct ReplicaReadGuard<'a, S> {
    applied: RwLockReadGuard<'a, S>,
    #[cfg(debug_assertions)]
    _held: held::HeldLock,
}

impl<'a, S> ReplicaReadGuard<'a, S> {
    pub(crate) fn acquire(applied: &'a RwLock<S>) -> Self {
        #[cfg(debug_assertions)]
        let held = held::HeldLock::new(std::ptr::from_ref(applied).addr());
        ReplicaReadGuard {
            applied: applied.read(),
            #[cfg(debug_assertions)]
            _held: held,
        }
    }
}

impl<S> Deref for ReplicaReadGuard<'_, S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.applied
    }
}

#[cfg(debug_assertions)]
mod held {
    use std::cell::RefCell;

    thread_local! {
        static HELD: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    }

    /// Marks that this thread holds a read lock on the state at this address.
    pub(crate) struct HeldLock(usize);

    impl HeldLock {
        pub(crate) fn new(address: usize) -> Self {
            HELD.with_borrow_mut(|held| {
                assert!(!held.contains(&address), "this thread already holds a read lock on this replica's state");
                held.push(address);
            });
            HeldLock(address)
        }
    }

    impl Drop for HeldLock {
        fn drop(&mut self) {
            // The thread-local list may already be destroyed when the thread exits.
            let _ = HELD.try_with(|held| held.borrow_mut().retain(|address| *address != self.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::AppliedState;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn nested_read_guards_panic_in_debug_builds_and_sequential_ones_do_not() {
        let one = RwLock::new(AppliedState::of(1, 0));
        let other = RwLock::new(AppliedState::of(2, 0));
        for _ in 0..2 {
            let looks = (ReplicaReadGuard::acquire(&one), ReplicaReadGuard::acquire(&other));
            assert_eq!((looks.0.state, looks.1.state), (1, 2));
            let again = catch_unwind(AssertUnwindSafe(|| ReplicaReadGuard::acquire(&one).state));
            assert_eq!(again.is_err(), cfg!(debug_assertions));
        }
    }
}
