//! Claims read from the partitions' feeds, of any node: a session that is here belongs to the last claim of its
//! client, also where that claim served nobody, since its CONNECT was given up, or refused, or its node died. So whoever
//! looks for the session by the last claim on record finds it.
//!
//! What does not belong here: who reads the feeds, and how a claim of this node ends.

use crate::{resources::Resources, sessions::Sessions};
use parking_lot::Mutex;
use rollcall_contracts::LeaseGate;
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::{ClientId, Epoch, PartitionId};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Longest wait for the feed to deliver a claim that is committed. Less than a node that asks waits for the answer.
const CLAIM_SEEN_WITHIN: Duration = Duration::from_millis(1000);
/// Pause before it is looked again.
const PAUSE: Duration = Duration::from_millis(10);

/// A session is on its way here, as long as this lives.
pub(crate) struct Arriving {
    tracker: Arc<ClaimTracker>,
    client_id: ClientId,
}

/// Tracks how far the feeds have delivered claims, and which sessions are being fetched.
pub struct ClaimTracker {
    lease: Arc<dyn LeaseGate>,
    sessions: Arc<Sessions>,
    /// The latest claim of each partition since this node began to follow its feed.
    last: Mutex<BTreeMap<PartitionId, Epoch>>,
    /// Claims whose sessions are being fetched; one per client at most.
    arriving: Mutex<HashMap<ClientId, Epoch>>,
}

impl ClaimTracker {
    pub(crate) fn new(resources: &Resources, sessions: &Arc<Sessions>) -> Arc<Self> {
        Arc::new(ClaimTracker {
            lease: resources.lease.clone(),
            sessions: sessions.clone(),
            last: Mutex::default(),
            arriving: Mutex::default(),
        })
    }

    /// All there is to know of this claim is known here.
    fn is_settled(&self, partition: PartitionId, client_id: &ClientId, epoch: Epoch) -> bool {
        self.last.lock().get(&partition).is_none_or(|last| *last >= epoch)
            && self.arriving.lock().get(client_id) != Some(&epoch)
    }

    /// Handles a feed entry; only claims matter. Call in feed order. Never blocks.
    pub fn observe_claim(&self, partition: PartitionId, entry: &FeedEntry) {
        if entry.transition != Transition::Connected {
            return;
        }
        if let Some(facts) = entry.facts.as_ref().filter(|facts| !facts.clean_start())
            && let (Some(after), Some(serving)) = (facts.prev_epoch(), self.lease.serving())
            && let Some(session) = self.sessions.session_at_hand(&entry.client_id)
            && *session.username == *facts.username()
        {
            session.claimed(after, entry.epoch, serving);
        }
        let mut last = self.last.lock();
        let last = last.entry(partition).or_default();
        *last = entry.epoch.max(*last);
    }

    /// Waits, not for long, until this node knows what became of a claim: the feed has delivered it, and no session comes here
    /// for it any more. False when that takes too long.
    pub(crate) async fn knows_claim(&self, partition: PartitionId, client_id: &ClientId, epoch: Epoch) -> bool {
        let until = Instant::now() + CLAIM_SEEN_WITHIN;
        while !self.is_settled(partition, client_id, epoch) {
            if Instant::now() >= until {
                return false;
            }
            sleep(PAUSE).await;
        }
        true
    }

    /// The client's session is brought here for this claim from now on.
    pub(crate) fn arriving(self: &Arc<Self>, client_id: &ClientId, epoch: Epoch) -> Arriving {
        self.arriving.lock().insert(client_id.clone(), epoch);
        Arriving { tracker: self.clone(), client_id: client_id.clone() }
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        self.tracker.arriving.lock().remove(&self.client_id);
    }
}
