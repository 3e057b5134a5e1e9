//! Redispatches shared subscription messages that the chosen member or node could not accept to another member, on any
//! node.
//!
//! The publisher is acknowledged once a member has the message or all attempts have failed. Wills and messages left by
//! an ended session have no waiting publisher; these orphans go through a bounded queue.

use crate::{
    client_session::backpressure::Slow,
    config::BrokerConfig,
    delivery::{
        LocalDelivery,
        verdict::{REJECTED_LATE, Taken},
    },
    inboxes::Inboxes,
    metrics::{DropReason, Metrics},
    resources::Resources,
};
use parking_lot::Mutex;
use rollcall_contracts::{FanOut, LeaseGate, NodeDelivery, PeerPublisher, Unserved};
use rollcall_inbox::Choice;
use rollcall_session::Delivery;
use rollcall_types::{Home, Message, QoS, QueuePolicy};
use std::{collections::BTreeSet, sync::Arc};
use tokio::{sync::mpsc, task::JoinSet};

/// Maximum nodes tried for one message. Inbox groups do not count toward this limit.
const NODES_TRIED: usize = 8;
/// Maximum orphans waiting for a member. Further orphans are dropped and counted.
const ORPHANS_MAX: usize = 65_536;
/// Maximum orphans that are dispatched concurrently.
const AT_ONCE_MAX: usize = 64;

/// A shared subscription message that needs a member and has no waiting publisher.
struct Orphan {
    message: Arc<Message>,
    unserved: Unserved,
}

/// Finds another member for a message of a shared subscription.
pub struct SharedDispatcher {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    peers: Arc<dyn PeerPublisher>,
    inboxes: Arc<Inboxes>,
    delivery: Arc<LocalDelivery>,
    queue: mpsc::Sender<Orphan>,
    waiting: Mutex<Option<mpsc::Receiver<Orphan>>>,
}

impl SharedDispatcher {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>, delivery: &Arc<LocalDelivery>) -> Arc<Self> {
        let (queue, waiting) = mpsc::channel(ORPHANS_MAX);
        Arc::new(SharedDispatcher {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            peers: resources.peers.clone(),
            inboxes: inboxes.clone(),
            delivery: delivery.clone(),
            queue,
            waiting: Mutex::new(Some(waiting)),
        })
    }

    /// Offers a message to the other members of its group. If none has capacity, the queue policy applies.
    pub(crate) async fn dispatch_again(&self, message: &Arc<Message>, unserved: Unserved) {
        let group = unserved.group.clone();
        if !self.offer_to_other_homes(message, unserved).await {
            self.overflow_member(message, &group).await;
        }
    }

    /// Like [`Self::dispatch_again`], but the `reject` queue policy returns an error to the waiting publisher.
    pub(crate) async fn dispatch_for_publisher(&self, message: &Arc<Message>, unserved: Unserved) -> Taken {
        let group = unserved.group.clone();
        if self.offer_to_other_homes(message, unserved).await {
            return Ok(());
        }
        if self.config.queue_policy == QueuePolicy::Reject && !self.peers.member_homes(&group).is_empty() {
            self.metrics.limited("queue_full");
            return Err(REJECTED_LATE);
        }
        self.overflow_member(message, &group).await;
        Ok(())
    }

    /// Sends the message to a member's full inbox, so that the queue policy applies and the drop is attributed to a
    /// session.
    async fn overflow_member(&self, message: &Arc<Message>, filter: &Arc<str>) {
        let among_inboxes = Unserved { group: filter.clone(), tried: self.homes_without_inbox(filter), client_hash: 0 };
        if self.inboxes.inbox_log().is_some_and(|log| log.has_format_7())
            && let Some(Home::Inboxes(group)) = self.peers.choose_again(&among_inboxes)
            && self.inboxes.offer_to_members(group, message, filter, Choice::Overflow).await
        {
            return;
        }
        self.metrics.dropped(DropReason::NoMember);
    }

    fn homes_without_inbox(&self, filter: &str) -> BTreeSet<Home> {
        let homes = self.peers.member_homes(filter).into_iter().map(|(home, _)| home);
        homes.filter(|home| !matches!(home, Home::Inboxes(_))).collect()
    }

    /// Offers the message to the nodes and inbox groups with members that were not tried yet. Returns false if none
    /// accepted it.
    pub(crate) async fn offer_to_other_homes(&self, message: &Arc<Message>, mut unserved: Unserved) -> bool {
        // Retries skip backpressure: they are rare, and the first attempt already applied it.
        let mut slow = Slow::default();
        while unserved.tried.iter().filter(|home| !matches!(home, Home::Inboxes(_))).count() < NODES_TRIED
            && let Some(home) = self.peers.choose_again(&unserved)
        {
            let Unserved { group, client_hash, .. } = &unserved;
            let failed = match home {
                Home::Here => {
                    !self.delivery.queue_for_member(message, (group, *client_hash), 0, self.lease.now(), &mut slow)
                }
                Home::Inboxes(inboxes) => !self.inboxes.offer_to_members(inboxes, message, group, Choice::InTurn).await,
                Home::Peer(node) => {
                    let part =
                        NodeDelivery { groups: vec![group.clone()], client_hash: *client_hash, ..NodeDelivery::none() };
                    let spread = FanOut {
                        here: NodeDelivery::none(),
                        peers: vec![(node, part)],
                        inboxes: Vec::new(),
                        view: None,
                    };
                    !self.peers.clone().publish(message.clone(), spread).await.taken.await.unserved.is_empty()
                }
            };
            if !failed {
                return true;
            }
            unserved.tried.insert(home);
        }
        false
    }

    /// Passes an ended session's pending shared subscription messages to other members, without charging the quota
    /// again. Their publishers are no longer known, so the hash strategy sends them all to one member.
    pub(crate) fn deliver_again(&self, orphans: Vec<Delivery>) {
        let now = self.lease.now();
        for orphan in orphans {
            if let Some(group) = orphan.group.filter(|_| orphan.qos != QoS::AtMostOnce)
                && !self.delivery.queue_for_member(&orphan.message, (&group, 0), 0, now, &mut Slow::default())
            {
                self.adopt(&orphan.message, not_here(group, 0));
            }
        }
    }

    /// Queues a message without a waiting publisher for dispatch to a member on any node.
    pub(crate) fn adopt(&self, message: &Arc<Message>, unserved: Unserved) {
        if self.queue.try_send(Orphan { message: message.clone(), unserved }).is_err() {
            self.metrics.dropped(DropReason::NoMember);
        }
    }

    /// Dispatches queued orphans until the future is dropped. Only the first call runs; later calls return immediately.
    pub async fn find_members(self: Arc<Self>) {
        let Some(mut waiting) = self.waiting.lock().take() else { return };
        let mut under_way = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = under_way.join_next(), if !under_way.is_empty() => {}
                orphan = waiting.recv(), if under_way.len() < AT_ONCE_MAX => {
                    let Some(Orphan { message, unserved }) = orphan else { return };
                    let this = self.clone();
                    under_way.spawn(async move { this.dispatch_again(&message, unserved).await });
                }
            }
        }
    }
}

/// Returns an unserved group with this node marked as already tried.
pub(crate) fn not_here(group: Arc<str>, client_hash: u64) -> Unserved {
    Unserved { group, tried: BTreeSet::from([Home::Here]), client_hash }
}
