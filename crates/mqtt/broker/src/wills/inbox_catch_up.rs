//! Lets an inbox group commit its offset past the wills that are already due, before it gets a new filter.
//!
//! A reconnect does not wait for a group without a matching subscription. If that group lags behind the feed, or its
//! next leader reads the will again, the new subscriber would receive "online" and then the older will.

use crate::{inboxes::Inboxes, resources::Resources, rounds::Rounds, wills::pending::IngestOffsets};
use rollcall_contracts::{PeerPublisher, PresenceStore, UningestedWill, WillRecipients, filter_matches};
use rollcall_types::{ClientId, InboxGroup, QoS, Subscription};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::time::sleep;

#[derive(Default)]
struct Lookups {
    rounds: Rounds<Arc<[UningestedWill]>>,
    /// The generation in which a lookup last found no will.
    empty_in: AtomicU64,
}

pub(super) struct InboxCatchUp {
    store: Arc<dyn PresenceStore>,
    peers: Arc<dyn PeerPublisher>,
    inboxes: Arc<Inboxes>,
    ingested: IngestOffsets,
    /// Advances whenever this node may have passed a will.
    generation: AtomicU64,
    lookups: parking_lot::Mutex<BTreeMap<InboxGroup, Arc<Lookups>>>,
}

impl InboxCatchUp {
    pub(super) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Self {
        InboxCatchUp {
            store: resources.store.clone(),
            peers: resources.peers.clone(),
            inboxes: inboxes.clone(),
            ingested: IngestOffsets::default(),
            generation: AtomicU64::new(1),
            lookups: parking_lot::Mutex::default(),
        }
    }

    pub(super) fn outdate_lookups(&self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns true if the subscription could receive an old will from the group.
    pub(super) fn is_needed(&self, group: InboxGroup, client_id: &ClientId, subscription: &Subscription) -> bool {
        subscription.qos > QoS::AtMostOnce
            && self.store.partition_count() > 0
            && !self.is_awaited(group, client_id, &subscription.filter)
    }

    /// Returns true if the group's routes cover the filter, so that reconnects already wait for the group.
    fn is_awaited(&self, group: InboxGroup, client_id: &ClientId, filter: &str) -> bool {
        // Look the filter up as if it were a topic. A wildcard in it then matches only a route that has a wildcard
        // there too. A trailing `#` would also match a route's `+`, so the second lookup adds a level, which only a
        // route's `#` matches.
        let is_routed = |topic: &str| {
            let WillRecipients { inboxes, pattern_inboxes, .. } = self.peers.will_recipients(topic, client_id);
            inboxes.contains(&group)
                || pattern_inboxes.iter().any(|(subscriber, groups)| subscriber == client_id && groups.contains(&group))
        };
        is_routed(filter) && (!filter.ends_with('#') || is_routed(&format!("{filter}/#")))
    }

    /// Waits until the group has committed its offset past the due wills that match the filters. The caller sets the
    /// timeout.
    pub(super) async fn wait(&self, group: InboxGroup, filters: &[String]) {
        let Some(log) = self.inboxes.log() else { return };

        // Skip the lookup if the last one found no will, and this node has passed no will since then.
        let lookups = Arc::clone(self.lookups.lock().entry(group).or_default());
        let Lookups { rounds, empty_in } = &*lookups;
        let generation = self.generation.load(Ordering::SeqCst);
        if empty_in.load(Ordering::SeqCst) == generation {
            return;
        }

        let lookup = async {
            loop {
                match log.uningested_wills(group).await {
                    Ok(wills) => break Arc::from(wills),
                    Err(_) => sleep(super::catch_up::RETRY_DELAY).await,
                }
            }
        };

        // Concurrent callers share one lookup, which must start after this call.
        let wills = rounds.after(rounds.latest(), lookup).await;
        if wills.is_empty() {
            empty_in.fetch_max(generation, Ordering::SeqCst);
        }

        for will in wills.iter() {
            if filters.iter().any(|filter| filter_matches(filter, &will.topic)) {
                self.ingested.wait_for(log.as_ref(), group, will.partition, will.position).await;
            }
        }
    }
}
