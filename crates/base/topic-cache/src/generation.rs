//! Numbers that identify one version of some state.

use std::{
    ops::{Deref, DerefMut},
    sync::atomic::{AtomicU64, Ordering},
};

/// Unique in the process, so that nodes which share a thread, as in a simulation, never share a cache entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Generation(u64);

impl Generation {
    #[must_use]
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Generation(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// A value whose generation changes with every mutable access, so that no writer can forget to change it.
#[derive(Debug)]
pub struct Versioned<T> {
    value: T,
    generation: Generation,
}

impl<T> Versioned<T> {
    pub fn new(value: T) -> Self {
        Versioned { value, generation: Generation::unique() }
    }

    pub fn generation(&self) -> Generation {
        self.generation
    }
}

impl<T: Default> Default for Versioned<T> {
    fn default() -> Self {
        Versioned::new(T::default())
    }
}

impl<T> Deref for Versioned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Versioned<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.generation = Generation::unique();
        &mut self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_changes_the_generation_and_no_two_values_share_one() {
        let mut list = Versioned::new(vec![1]);
        let first = list.generation();
        assert_eq!((list.len(), list.generation()), (1, first));
        assert_ne!(Versioned::new(vec![1]).generation(), first);
        list.push(2);
        assert_ne!(list.generation(), first);
    }
}
