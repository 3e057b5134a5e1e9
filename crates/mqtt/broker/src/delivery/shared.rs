//! Sends a shared subscription message to another member, on any node, if the chosen member or node could not accept
//! it.
//!
//! The publisher is acknowledged once a member has the message or all attempts have failed. Wills, events and messages
//! left by an ended session have no waiting publisher, so they go through a bounded queue. They are called *orphans*.
//!
//! An `UnservedGroup` is the retry state of one message for one shared subscription: its `group` field is the
//! subscription's key. An *inbox group* is something else: a Raft group that stores the queues of persistent sessions.

use crate::{
    client_session::backpressure::Backpressure,
    delivery::{
        LocalDelivery,
        outcome::{DeliveryResult, REJECTED_LATE},
    },
    inboxes::Inboxes,
    metrics::Metrics,
    resources::Resources,
    session_limits::SessionLimits,
};
use parking_lot::Mutex;
use rollcall_contracts::{FanOut, LeaseGate, Loss, LossReason, NodeDelivery, PeerPublisher, UnservedGroup};
use rollcall_inbox::MemberChoice;
use rollcall_routing::Strategy;
use rollcall_session::{Delivery, PublishOutcome};
use rollcall_types::{Destination, Message, QoS, QueuePolicy};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::mpsc, task::JoinSet};

/// Maximum nodes tried for one message. Inbox groups do not count toward this limit.
const NODE_ATTEMPTS_MAX: usize = 8;
/// Maximum number of queued shared subscription messages that have no waiting publisher, such as wills. Further ones
/// are dropped and counted.
const ORPHANS_MAX: usize = 65_536;
/// Maximum number of concurrent dispatches of shared subscription messages that have no waiting publisher, such as
/// wills.
const ORPHAN_CONCURRENCY: usize = 64;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The client hash of a message whose publisher is unknown.
const UNKNOWN_CLIENT_HASH: u64 = 0;
/// The id of a message that its recipients need not deduplicate.
const NO_DEDUP_ID: u64 = 0;
/// The number of local members that were already tried, when none was.
const NO_MEMBERS_TRIED: usize = 0;

/// A shared subscription message that needs a member and has no waiting publisher.
struct Orphan {
    message: Arc<Message>,
    unserved: UnservedGroup,
    /// The destination to try first, and the deduplication id of a QoS 2 will.
    preferred: Option<(Destination, u64)>,
    /// How a member is chosen if all are full.
    overflow: MemberChoice,
    guard: Box<dyn Send>,
}

/// Finds another member for a message of a shared subscription.
pub struct SharedDispatcher {
    pub(crate) strategy: Strategy,
    session_limits: Arc<SessionLimits>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    peers: Arc<dyn PeerPublisher>,
    inboxes: Arc<Inboxes>,
    delivery: Arc<LocalDelivery>,
    queue: mpsc::Sender<Orphan>,
    receiver: Mutex<Option<mpsc::Receiver<Orphan>>>,
}

impl SharedDispatcher {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>, delivery: &Arc<LocalDelivery>) -> Arc<Self> {
        let (queue, waiting) = mpsc::channel(ORPHANS_MAX);
        Arc::new(SharedDispatcher {
            strategy: resources.config.shared_strategy,
            session_limits: resources.session_limits.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            peers: resources.peers.clone(),
            inboxes: inboxes.clone(),
            delivery: delivery.clone(),
            queue,
            receiver: Mutex::new(Some(waiting)),
        })
    }

    /// Offers a message to the other members of a shared subscription. If all their queues are full, the configured
    /// policy for full queues applies.
    pub(crate) async fn redispatch(&self, message: &Arc<Message>, unserved: UnservedGroup, overflow: MemberChoice) {
        let filter = unserved.group.clone();
        if self.try_other_destinations(message, unserved).await {
            return;
        }

        // No publisher repeats this message. Each attempt waits for its inbox group, or fails without a lease.
        while self.send_to_full_inbox(message, &filter, overflow).await.is_err() {
            if self.lease.current().is_none() {
                return self.metrics.record_loss(Loss::of_share(LossReason::NoMember, &filter).guaranteed_if(false), 1);
            }

            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Like [`Self::redispatch`], but the `reject` queue policy returns an error to the waiting publisher.
    pub(crate) async fn redispatch_or_reject(&self, message: &Arc<Message>, unserved: UnservedGroup) -> DeliveryResult {
        let filter = unserved.group.clone();
        if self.try_other_destinations(message, unserved).await {
            return Ok(());
        }

        // No member accepted the message. If the subscription still has members, their queues count as full.
        if self.session_limits.queue_policy() == QueuePolicy::Reject
            && !self.peers.member_destinations(&filter).is_empty()
        {
            self.metrics.record_limit_hit("queue_full");
            // The rejection is late, because other subscribers may already have received the message.
            return Err(REJECTED_LATE);
        }

        self.send_to_full_inbox(message, &filter, MemberChoice::Overflow).await
    }

    /// Handles a message that no member accepted. Sends it to a member's inbox although that is full, so that the queue
    /// policy applies and the drop is attributed to a session. Fails if an inbox group does not respond.
    async fn send_to_full_inbox(
        &self,
        message: &Arc<Message>,
        filter: &Arc<str>,
        choice: MemberChoice,
    ) -> DeliveryResult {
        // Marking all nodes as already tried leaves only inbox groups to choose from.
        let mut retry_state = UnservedGroup {
            group: filter.clone(),
            tried: self.non_inbox_destinations(filter),
            client_hash: UNKNOWN_CLIENT_HASH,
        };

        let has_persistent_member = self.has_persistent_member(filter);

        while let Some(Destination::Inboxes(inbox_group)) = self.peers.choose_next_destination(&retry_state) {
            let response = self.inboxes.offer_to_members(inbox_group, message, filter, choice, NO_DEDUP_ID).await;
            if response.ok_or(PublishOutcome::Failed)? {
                return Ok(());
            }

            // The subscription's last member in this inbox group has just left, so try the next inbox group.
            retry_state.tried.insert(Destination::Inboxes(inbox_group));
        }

        // No persistent member is left. If this node has lost its lease, the publisher gets no acknowledgement, so the
        // loss breaks no delivery guarantee.
        let is_guaranteed = has_persistent_member && self.lease.current().is_some();
        self.metrics.record_loss(Loss::of_share(LossReason::ShareEnded, filter).guaranteed_if(is_guaranteed), 1);
        Ok(())
    }

    fn has_persistent_member(&self, filter: &str) -> bool {
        self.peers
            .member_destinations(filter)
            .iter()
            .any(|(destination, _)| matches!(destination, Destination::Inboxes(_)))
    }

    fn non_inbox_destinations(&self, filter: &str) -> BTreeSet<Destination> {
        let destinations = self.peers.member_destinations(filter).into_iter().map(|(destination, _)| destination);
        destinations.filter(|destination| !matches!(destination, Destination::Inboxes(_))).collect()
    }

    /// Offers the message to the remaining nodes and inbox groups that have members of the shared subscription. Returns
    /// false if none accepted it.
    pub(crate) async fn try_other_destinations(&self, message: &Arc<Message>, mut unserved: UnservedGroup) -> bool {
        while nodes_tried(&unserved) < NODE_ATTEMPTS_MAX
            && let Some(destination) = self.peers.choose_next_destination(&unserved)
        {
            if self.offer(message, &unserved, destination, NO_DEDUP_ID).await {
                return true;
            }
            unserved.tried.insert(destination);
        }

        false
    }

    /// Offers the message to the members at `destination`, and returns true if one accepted it. Peers and inbox groups
    /// deduplicate it by `id`.
    async fn offer(&self, message: &Arc<Message>, unserved: &UnservedGroup, destination: Destination, id: u64) -> bool {
        // Retries skip backpressure: they are rare, and the first attempt already applied it.
        let mut backpressure = Backpressure::default();
        let UnservedGroup { group, client_hash, .. } = unserved;
        match destination {
            Destination::Local => self.delivery.enqueue_for_member(
                message,
                (group, *client_hash),
                NO_MEMBERS_TRIED,
                self.lease.now(),
                &mut backpressure,
            ),
            Destination::Inboxes(inbox_group) => {
                let choice = match self.strategy.for_hash(*client_hash) {
                    Strategy::HashOfClient => MemberChoice::ByHash(*client_hash),
                    Strategy::RoundRobin | Strategy::Random => MemberChoice::RoundRobin,
                };
                self.inboxes.offer_to_members(inbox_group, message, group, choice, id).await == Some(true)
            }
            Destination::Peer(node) => {
                let recipients =
                    NodeDelivery { groups: vec![group.clone()], client_hash: *client_hash, id, ..NodeDelivery::none() };
                let fan_out = FanOut {
                    local: NodeDelivery::none(),
                    peers: vec![(node, recipients)],
                    inboxes: Vec::new(),
                    routes_version: None,
                };

                let queued = self.peers.clone().publish(message.clone(), fan_out).await;

                // The peer reports the subscription as unserved if none of its members accepted the message.
                queued.acks.await.unserved.is_empty()
            }
        }
    }

    /// Passes an ended session's pending shared subscription messages to other members, without counting them toward
    /// the rate limit again. Their publishers are no longer known, so if members are chosen by publisher hash, one
    /// member gets them all.
    pub(crate) fn redeliver_orphans(&self, orphans: Vec<Delivery>) {
        let now = self.lease.now();
        for orphan in orphans {
            let Some(share_key) = orphan.group else { continue };
            if orphan.qos == QoS::AtMostOnce {
                continue;
            }

            // Try this node's members first, and then those on other nodes.
            let is_accepted_locally = self.delivery.enqueue_for_member(
                &orphan.message,
                (&share_key, UNKNOWN_CLIENT_HASH),
                NO_MEMBERS_TRIED,
                now,
                &mut Backpressure::default(),
            );
            if !is_accepted_locally {
                self.enqueue_orphan(&orphan.message, unserved_locally(share_key, UNKNOWN_CLIENT_HASH));
            }
        }
    }

    /// Queues a message without a waiting publisher for dispatch to a member on any node.
    pub(crate) fn enqueue_orphan(&self, message: &Arc<Message>, unserved: UnservedGroup) {
        self.enqueue_guarded(message, unserved, None, MemberChoice::Overflow, Box::new(()));
    }

    /// Like [`Self::enqueue_orphan`]. `guard` is dropped when the dispatch has finished. `preferred` is the destination
    /// to try first, with the deduplication id to use there. If the queue is full, the message is counted as lost.
    pub(crate) fn enqueue_guarded(
        &self,
        message: &Arc<Message>,
        unserved: UnservedGroup,
        preferred: Option<(Destination, u64)>,
        overflow: MemberChoice,
        guard: Box<dyn Send>,
    ) {
        let orphan = Orphan { message: message.clone(), unserved, preferred, overflow, guard };
        if let Err(rejected) = self.queue.try_send(orphan) {
            let filter = rejected.into_inner().unserved.group;
            let is_guaranteed = message.qos > QoS::AtMostOnce && self.has_persistent_member(&filter);
            self.metrics.record_loss(Loss::of_share(LossReason::NoMember, &filter).guaranteed_if(is_guaranteed), 1);
        }
    }

    /// Dispatches the queued shared subscription messages that have no waiting publisher, until the future is dropped.
    /// Only the first call runs; later calls return immediately.
    pub async fn dispatch_orphans(self: Arc<Self>) {
        let Some(mut waiting) = self.receiver.lock().take() else { return };
        let mut in_flight = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = in_flight.join_next(), if !in_flight.is_empty() => {}
                orphan = waiting.recv(), if in_flight.len() < ORPHAN_CONCURRENCY => {
                    let Some(Orphan { message, mut unserved, preferred, overflow, guard }) = orphan else { return };
                    let this = self.clone();
                    in_flight.spawn(async move {
                        if let Some((destination, dedup_id)) = preferred {
                            if this.offer(&message, &unserved, destination, dedup_id).await {
                                return;
                            }
                            unserved.tried.insert(destination);
                        }

                        this.redispatch(&message, unserved, overflow).await;

                        // This moves the guard into the task, so it is held until the dispatch ends on either path.
                        drop(guard);
                    });
                }
            }
        }
    }
}

/// Counts the nodes that were already offered the message. Inbox groups are not counted.
fn nodes_tried(unserved: &UnservedGroup) -> usize {
    unserved.tried.iter().filter(|destination| !matches!(destination, Destination::Inboxes(_))).count()
}

/// Returns the retry state for a shared subscription whose members on this node could not accept a message.
pub(crate) fn unserved_locally(group: Arc<str>, client_hash: u64) -> UnservedGroup {
    UnservedGroup { group, tried: BTreeSet::from([Destination::Local]), client_hash }
}
