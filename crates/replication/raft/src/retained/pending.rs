//! Tracks the changes to retained messages that were submitted on this node and have no outcome yet. A query on this
//! node waits for the earlier changes, so a client that publishes and then subscribes here gets the message even if the
//! publish was not acknowledged.

use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// The pending changes of one partition, in submission order. The capacity of the partition's queue limits their
/// number.
#[derive(Default)]
pub(crate) struct PendingChanges(watch::Sender<PendingNumbers>);

#[derive(Default)]
struct PendingNumbers {
    next: u64,
    numbers: BTreeSet<u64>,
}

/// Marks one change as pending until the guard is dropped.
pub(crate) struct PendingChangeGuard {
    number: u64,
    changes: Arc<PendingChanges>,
}

impl PendingChanges {
    /// Registers a newly submitted change.
    pub(crate) fn register(self: &Arc<Self>) -> PendingChangeGuard {
        let mut number = 0;
        self.0.send_if_modified(|waiting| {
            number = waiting.next;
            waiting.next += 1;
            waiting.numbers.insert(number);

            // Wake no query, because a query waits only for changes that were registered before it.
            false
        });

        PendingChangeGuard { number, changes: Arc::clone(self) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().numbers.is_empty()
    }

    /// Waits until every change registered before this call has an outcome, or until the timeout passes.
    pub(crate) async fn wait_for_earlier(&self, max_wait: Duration) {
        let first_later_number = self.0.borrow().next;
        let mut changes = self.0.subscribe();
        // A timeout is not an error here: if a change takes that long, its partition has no quorum, and the caller's
        // query will fail anyway.
        let _ = timeout(
            max_wait,
            changes.wait_for(|pending| pending.numbers.first().is_none_or(|first| *first >= first_later_number)),
        )
        .await;
    }
}

impl Drop for PendingChangeGuard {
    fn drop(&mut self) {
        self.changes.0.send_modify(|waiting| {
            waiting.numbers.remove(&self.number);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_query_waits_only_for_earlier_changes() {
        let turns = Arc::new(PendingChanges::default());
        let earlier = turns.register();
        let other = turns.register();
        drop(other);

        let query = turns.wait_for_earlier(Duration::from_secs(9));
        tokio::pin!(query);
        assert!(timeout(Duration::from_secs(1), &mut query).await.is_err(), "the first is not settled");

        let _later = turns.register();
        drop(earlier);

        let began = Instant::now();
        query.await;
        turns.wait_for_earlier(Duration::from_secs(3)).await;
        assert_eq!(began.elapsed(), Duration::from_secs(3), "the later one counts now, and is not waited for for ever");
    }
}
