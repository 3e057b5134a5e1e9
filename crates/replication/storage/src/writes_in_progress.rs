//! Tracks the current write of each writer thread, so that a caller can distinguish a hung disk from a busy one.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Copy)]
pub(crate) enum WriterThread {
    Database,
    Journal,
}

/// The sequence number of the current write of the sled writer thread and of the journal writer thread, or 0 for an
/// idle thread. Both threads take their numbers from one counter.
#[derive(Default)]
pub(crate) struct WritesInProgress {
    started: AtomicU64,
    current: [AtomicU64; 2],
}

/// Marks a write as in progress until it is dropped.
pub(crate) struct WriteGuard<'a>(&'a AtomicU64);

impl WritesInProgress {
    pub(crate) fn start(&self, thread: WriterThread) -> WriteGuard<'_> {
        let current = &self.current[thread as usize];
        current.store(self.started.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
        WriteGuard(current)
    }

    pub(crate) fn oldest(&self) -> Option<u64> {
        self.current.iter().map(|current| current.load(Ordering::Relaxed)).filter(|number| *number != 0).min()
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_thread_shows_while_the_other_one_keeps_writing() {
        let writes = WritesInProgress::default();
        let hung = writes.start(WriterThread::Journal);
        for _ in 0..3 {
            let _other = writes.start(WriterThread::Database);
            assert_eq!(writes.oldest(), Some(1));
        }

        drop(hung);
        assert_eq!(writes.oldest(), None);
    }
}
