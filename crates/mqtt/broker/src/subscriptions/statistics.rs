//! Counts this node's active subscriptions by how they are announced, and finds examples of the broadcast ones.

use crate::subscriptions::{Subscriber, Subscriptions};
use rollcall_contracts::{BROADCAST_EXAMPLES_MAX, BroadcastSubscriptions, RoutingCounts};
use rollcall_routing::BroadcastReason;
use rollcall_types::split_share_key;

/// The number of subscriptions that a search for examples reads per lock.
const SCAN_BATCH: usize = 500;
/// The search gives up after this many batches.
const SCAN_BATCHES_MAX: usize = 200;

impl Subscriptions {
    /// Returns the counts without examples, in constant time.
    pub(crate) fn routing_counts(&self) -> RoutingCounts {
        let inner = self.inner.read();
        let mut by_reason = self.routes.counts.lock().clone();
        by_reason.insert(Some(BroadcastReason::Shared), inner.groups.len() as u64);

        let folded = by_reason.remove(&None).unwrap_or(0);
        let broadcast = by_reason.into_iter().filter(|(_, count)| *count > 0).filter_map(|(reason, count)| {
            Some((reason?.name().to_owned(), BroadcastSubscriptions { count, examples: Vec::new() }))
        });

        // A folded filter contains its client's id, so it rarely has another subscriber.
        let broadcast_filters = (inner.table.filter_count() as u64).saturating_sub(folded) + inner.shared.len() as u64;
        RoutingCounts { folded, broadcast: broadcast.collect(), broadcast_filters, ..RoutingCounts::default() }
    }

    pub(crate) async fn add_examples(&self, counts: &mut RoutingCounts) {
        if let Some(shared) = counts.broadcast.get_mut(BroadcastReason::Shared.name()) {
            for (key, member) in self.inner.read().groups.all_members().take(BROADCAST_EXAMPLES_MAX) {
                shared.add_example(&member.client_id, &split_share_key(key).0);
            }
        }

        let mut after = None;
        for _ in 0..SCAN_BATCHES_MAX {
            after = self.scan_for_examples(after.as_ref(), counts);
            if after.is_none() || !counts.broadcast.values().any(BroadcastSubscriptions::needs_example) {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the last session of the batch, or `None` if there are no more.
    fn scan_for_examples(&self, after: Option<&Subscriber>, counts: &mut RoutingCounts) -> Option<Subscriber> {
        let inner = self.inner.read();
        let mut scanned = 0;
        for subscriber in inner.table.sessions_after(after) {
            for filter in inner.table.filters_of(subscriber).take(SCAN_BATCH) {
                scanned += 1;
                let reason = inner.table.options_of(subscriber, &filter).and_then(|options| options.broadcast_reason);
                if let Some(broadcast) = reason.and_then(|reason| counts.broadcast.get_mut(reason.name())) {
                    broadcast.add_example(&subscriber.0.client_id, &filter);
                }
            }

            if scanned >= SCAN_BATCH {
                return Some(subscriber.clone());
            }
        }

        None
    }
}
