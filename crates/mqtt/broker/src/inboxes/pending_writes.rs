//! Tracks the messages that are routed to inboxes, but not proposed yet.
//!
//! A persistent publisher's QoS 2 message is proposed only after its direct deliveries. A flush of the proposal queues
//! does not see it, so a subscription could leave the inbox before the message arrives there.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};
use tokio::sync::watch;

/// The publishers' in-flight limits bound its size.
#[derive(Default)]
pub(crate) struct PendingWrites {
    next_number: AtomicU64,
    numbers: watch::Sender<BTreeSet<u64>>,
}

/// Drop it once the message is proposed or has failed.
pub(crate) struct PendingWrite {
    number: u64,
    numbers: watch::Sender<BTreeSet<u64>>,
}

impl PendingWrites {
    pub(crate) fn begin(&self) -> PendingWrite {
        let number = self.next_number.fetch_add(1, SeqCst);
        self.numbers.send_if_modified(|numbers| {
            numbers.insert(number);
            false
        });
        PendingWrite { number, numbers: self.numbers.clone() }
    }

    /// Waits for the writes that are pending now, but not for later ones.
    pub(crate) async fn wait(&self) {
        let end = self.next_number.load(SeqCst);
        let mut numbers = self.numbers.subscribe();
        // This cannot fail, because `self` owns a sender.
        let _ = numbers.wait_for(|numbers| numbers.first().is_none_or(|oldest| *oldest >= end)).await;
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.numbers.send_if_modified(|numbers| {
            let is_oldest = numbers.first() == Some(&self.number);
            numbers.remove(&self.number);
            is_oldest
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_wait_covers_all_earlier_writes_and_no_later_one() {
        let writes = PendingWrites::default();
        let earlier = [writes.begin(), writes.begin()];
        let mut wait = writes.wait().boxed();
        let mut later = Vec::new();
        for write in earlier.into_iter().rev() {
            assert_eq!(wait.as_mut().now_or_never(), None);
            later.push(writes.begin());
            drop(write);
        }
        assert_eq!(wait.now_or_never(), Some(()));
    }
}
