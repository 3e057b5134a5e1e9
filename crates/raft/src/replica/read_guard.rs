//! A look at a replica's state. Whoever holds one and takes another of the same state may wait for ever: as soon as somebody
//! waits to write between the two, the second look waits for the writer, and the writer for the first look. A build with
//! assertions refuses the second one at once, whether anybody writes or not.

use parking_lot::{RwLock, RwLockReadGuard};
use std::ops::Deref;

/// See the module.
pub struct Reading<'a, S> {
    applied: RwLockReadGuard<'a, S>,
    #[cfg(debug_assertions)]
    _held: held::Held,
}

impl<'a, S> Reading<'a, S> {
    pub(crate) fn of(applied: &'a RwLock<S>) -> Self {
        #[cfg(debug_assertions)]
        let held = held::Held::new(std::ptr::from_ref(applied).addr());
        Reading {
            applied: applied.read(),
            #[cfg(debug_assertions)]
            _held: held,
        }
    }
}

impl<S> Deref for Reading<'_, S> {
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

    /// This thread looks at the state at this address.
    pub(crate) struct Held(usize);

    impl Held {
        pub(crate) fn new(address: usize) -> Self {
            HELD.with_borrow_mut(|held| {
                assert!(!held.contains(&address), "a state is looked at by a thread that looks at it already");
                held.push(address);
            });
            Held(address)
        }
    }

    impl Drop for Held {
        fn drop(&mut self) {
            // At the end of a thread there may be no list any more.
            let _ = HELD.try_with(|held| held.borrow_mut().retain(|address| *address != self.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Applied;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn a_second_look_at_the_same_state_is_refused_and_one_after_the_other_is_not() {
        let (one, other) = (RwLock::new(Applied::of(1, 0)), RwLock::new(Applied::of(2, 0)));
        for _ in 0..2 {
            let looks = (Reading::of(&one), Reading::of(&other));
            assert_eq!((looks.0.state, looks.1.state), (1, 2));
            let again = catch_unwind(AssertUnwindSafe(|| Reading::of(&one).state));
            assert_eq!(again.is_err(), cfg!(debug_assertions));
        }
    }
}
