//! Hides a large type from the compiler's `Send` and `Sync` checks, to shorten the build.
//!
//! Each `async_trait` method repeats these checks for every type that is reachable from `self`, which takes seconds
//! for a type that holds the Raft groups. A trait object ends that search.

use std::{borrow::Borrow, ops::Deref};

/// Dereferences to its value, at the cost of one indirect call.
pub struct Opaque<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub fn new(value: T) -> Self {
        Opaque(Box::new(value))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        Borrow::<T>::borrow(&*self.0)
    }
}
