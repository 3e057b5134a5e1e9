//! The publish path. The methods of [`Publisher`] are its steps, in order:
//!
//! 1. Authorize the message and charge it to the quota.
//! 2. Under the queue policy `reject`, check that it fits into all queues.
//! 3. Wait until this node knows the routes of the inbox groups.
//! 4. Retain the message, and send a point-to-point message to its client.
//! 5. Route it to the inbox groups, this node's sessions and the other nodes.
//! 6. Acknowledge it once all of them have it, if this node still holds its lease.
//!
//! A step that need not wait calls the next one directly, so the usual publish creates no future.

pub(crate) mod full_queues;
pub(crate) mod http;
pub(crate) mod inbox_writer;
pub(crate) mod origin;
pub(crate) mod point_to_point;
pub(crate) mod rate_wait;

use crate::{
    client_session::backpressure::Slow,
    config::BrokerConfig,
    connection::Connection,
    delivery::{
        Delivered, Eased, LocalDelivery,
        shared::{SharedDispatcher, not_here},
        verdict::{BeforeDelivery, LaterVerdict, Published, REJECTED_LATE, taken_under_lease},
    },
    inboxes::{Inboxes, write::ROOM_WITHIN},
    metrics::{DropReason, Metrics},
    permissions::Permissions,
    publish::{
        full_queues::QueueCheck,
        inbox_writer::InboxWriter,
        origin::{Client, Origin},
        point_to_point::{PointToPoint, target},
        rate_wait::wait_ms,
    },
    resources::Resources,
    retained::Retained,
};
use rollcall_contracts::{Admission, FanOut, LeaseGate, PeerAcks, PeerPublisher, PendingAcks};
use rollcall_session::{ClientLimit, PublishVerdict, Receipt};
use rollcall_types::{Incarnation, Message, QoS, QueuePolicy};
use std::{
    hash::{BuildHasher as _, RandomState},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};
use tokio_util::task::TaskTracker;

/// The result of delivering a publish to this node's sessions.
struct TakenHere {
    matched: bool,
    unserved: Vec<Arc<str>>,
    client_hash: u64,
    eased: Option<Eased>,
    is_rejected: bool,
}

/// Runs the publish path.
pub struct Publisher {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    peers: Arc<dyn PeerPublisher>,
    publish_tasks: TaskTracker,
    inboxes: Arc<Inboxes>,
    delivery: Arc<LocalDelivery>,
    shared: Arc<SharedDispatcher>,
    retained: Arc<Retained>,
    inbox_writer: Arc<InboxWriter>,
    queue_check: Arc<QueueCheck>,
    point_to_point: Arc<PointToPoint>,
    /// Starts at a random value, so that the message ids of different nodes do not collide.
    next_message: AtomicU64,
    /// Queues the MQTT 3 publishers that wait for quota.
    rate_waiters: tokio::sync::Mutex<()>,
}

impl Publisher {
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        delivery: &Arc<LocalDelivery>,
        shared: &Arc<SharedDispatcher>,
        retained: &Arc<Retained>,
        inbox_writer: &Arc<InboxWriter>,
        queue_check: &Arc<QueueCheck>,
        point_to_point: &Arc<PointToPoint>,
    ) -> Arc<Self> {
        Arc::new(Publisher {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            peers: resources.peers.clone(),
            publish_tasks: resources.publish_tasks.clone(),
            inboxes: inboxes.clone(),
            delivery: delivery.clone(),
            shared: shared.clone(),
            retained: retained.clone(),
            inbox_writer: inbox_writer.clone(),
            queue_check: queue_check.clone(),
            point_to_point: point_to_point.clone(),
            next_message: AtomicU64::new(RandomState::new().hash_one(())),
            rate_waiters: tokio::sync::Mutex::default(),
        })
    }

    /// Runs the publish path for an MQTT client without blocking. Unless the result is [`Published::First`], this
    /// node's sessions have queued an accepted message on return.
    pub fn publish(
        self: &Arc<Self>,
        from: &Arc<Connection>,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
    ) -> Published {
        if let Err(verdict) = self.authorize(from, message) {
            return Published::Now(verdict);
        }
        self.check_queues(&Client(from.clone(), receipt), message, message.qos != QoS::AtMostOnce)
    }

    /// Resumes at step 2 for a message that was already authorized, without counting or charging it again. Call it
    /// after [`Publisher::room_to_publish`], or to retry after a temporary failure.
    pub fn publish_again(
        self: &Arc<Self>,
        from: &Arc<Connection>,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
    ) -> Published {
        self.check_queues(&Client(from.clone(), receipt), message, message.qos != QoS::AtMostOnce)
    }

    /// Step 1: Counts the message, checks the client's permission and charges the rate limits.
    fn authorize(&self, from: &Connection, message: &Message) -> Result<(), PublishVerdict> {
        self.metrics.received(message.qos);
        if !self.admission.may_publish(&from.account, from.client_id.as_str(), message, from.source) {
            self.metrics.dropped(DropReason::NotAuthorized);
            return Err(PublishVerdict::NotAuthorized);
        }
        // The client's limit is checked first, so that a client above it uses none of the instance's quota.
        let most = self.config.client_messages_per_second;
        if most > 0
            && let Err(retry_after_ms) = from.rate.lock().take(most, self.lease.now())
        {
            self.metrics.limited("client_messages_per_second");
            return Err(PublishVerdict::OverQuota { retry_after_ms });
        }
        self.admission.charge(1).map_err(|refusal| {
            from.rate.lock().give_back();
            PublishVerdict::OverQuota { retry_after_ms: wait_ms(refusal) }
        })
    }

    /// Step 2: Under the policy `reject`, checks that the message fits, so that a rejected message reaches no
    /// subscriber.
    fn check_queues<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>, acknowledged: bool) -> Published {
        if self.config.queue_policy != QueuePolicy::Reject || message.qos == QoS::AtMostOnce {
            return self.dispatch(from, message, acknowledged);
        }
        let (this, from, message) = (self.clone(), from.clone(), message.clone());
        Published::First(BeforeDelivery(Box::pin(async move {
            match this.queue_check.finds_full_queue(from.client_id(), &message).await {
                Some(false) => this.dispatch(&from, &message, acknowledged),
                Some(true) => {
                    this.metrics.limited("queue_full");
                    Published::Now(PublishVerdict::QueueFull { may_have_happened: false })
                }
                None => Published::Now(PublishVerdict::Unavailable { may_have_happened: false }),
            }
        })))
    }

    /// Step 3: For QoS 1 and 2, waits until this node knows the routes of the inbox groups. `acknowledged` is true if
    /// the publisher waits for the outcome.
    pub(crate) fn dispatch<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> Published {
        if message.qos > QoS::AtMostOnce
            && let Some(known) = self.peers.inbox_routes_pending()
        {
            let (this, from, message) = (self.clone(), from.clone(), message.clone());
            return Published::First(BeforeDelivery(Box::pin(async move {
                match known.await {
                    true => this.retain_and_route(&from, &message, acknowledged),
                    false => Published::Now(PublishVerdict::Unavailable { may_have_happened: false }),
                }
            })));
        }
        self.retain_and_route(from, message, acknowledged)
    }

    /// Step 4: Stores a retained message and sends a point-to-point message to its client, then routes the message.
    fn retain_and_route<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> Published {
        if target(&message.topic).is_some() || (message.retain && acknowledged) {
            let (this, from, message) = (self.clone(), from.clone(), message.clone());
            return Published::First(BeforeDelivery(Box::pin(
                async move { this.commit_then_route(&from, &message).await },
            )));
        }
        if message.retain {
            self.retained.retain_soon(message);
        }
        self.route(from, message)
    }

    /// Runs the part of step 4 that must wait. A retained message is committed before it is routed, so that no
    /// subscriber receives a message that the store refuses.
    async fn commit_then_route<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>) -> Published {
        let mut slow = Slow::default();
        let sent = match target(&message.topic) {
            None => None,
            Some(client) => match self.point_to_point.send_to_client(client, message, &mut slow).await {
                PublishVerdict::Accepted { .. } => Some(true),
                PublishVerdict::NoReceiver => Some(false),
                verdict => return Published::Now(verdict),
            },
        };
        if message.retain
            && let Err(verdict) = self.retained.retain(message).await
        {
            return Published::Now(verdict);
        }
        let spread = self.route(from, message);
        match sent {
            None => spread,
            Some(reached) => self.merge_direct_result(spread, reached, self.delivery.eased(slow)).await,
        }
    }

    /// Combines the outcome of a point-to-point delivery with the outcome of routing the same message to subscribers.
    async fn merge_direct_result(&self, mut spread: Published, reached: bool, eased: Option<Eased>) -> Published {
        while let Published::First(first) = spread {
            spread = first.await;
        }
        match (spread, eased) {
            (Published::Now(PublishVerdict::Accepted { matched }), None) if reached || matched => {
                Published::Now(PublishVerdict::Accepted { matched: true })
            }
            (Published::Now(PublishVerdict::Accepted { .. }), None) => Published::Now(PublishVerdict::NoReceiver),
            (Published::Now(verdict), None) => Published::Now(verdict),
            (spread, eased) => {
                let all = Box::pin(async move {
                    if let Some(eased) = eased {
                        eased.await;
                    }
                    match spread.verdict().await {
                        PublishVerdict::Accepted { .. } => Ok(()),
                        verdict => Err(verdict),
                    }
                });
                Published::Later(LaterVerdict { matched: true, all })
            }
        }
    }

    /// Step 5: Routes the message to all subscribers. If the queue to a peer or an inbox group is full, it first waits
    /// for capacity, which slows the publisher down.
    fn route<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>) -> Published {
        let mut spread = self.peers.spread(&message.topic, message.qos, from.client_hash());
        if message.qos == QoS::ExactlyOnce {
            spread = spread.of_message(self.next_message.fetch_add(1, Ordering::Relaxed).max(1));
        }
        let noted = from.to_note().and_then(|packet_id| Some((from.connection()?.clone(), packet_id)));
        if spread.inboxes.is_empty() && noted.is_none() {
            return self.route_to_nodes(from, message, spread);
        }
        let (wanting, id) = (std::mem::take(&mut spread.inboxes), spread.here.id);
        let room = match &noted {
            // The ended session cannot record the packet identifier. The client will resend the message.
            Some((connection, _)) if connection.session.is_over() => return Published::Now(PublishVerdict::Failed),
            Some((connection, _)) => self.inboxes.inbox_room(connection.session.inbox.iter().map(|link| link.group.id)),
            None => self.inboxes.inbox_room(wanting.iter().map(|(group, _)| *group)),
        };
        if let Some(room) = room {
            let (this, from, message) = (self.clone(), from.clone(), message.clone());
            return Published::First(BeforeDelivery(Box::pin(async move {
                match tokio::time::timeout(ROOM_WITHIN, room).await {
                    Ok(()) => this.route(&from, &message),
                    Err(_) => Published::Now(PublishVerdict::Failed),
                }
            })));
        }
        let Some(noted) = noted else {
            // Write to the inboxes first: a concurrent change of a subscription to QoS 0 either waits for this write or
            // is seen by `route_to_nodes`.
            let written = self.inbox_writer.write_to_inboxes(from, message, id, wanting);
            return self.route_to_nodes(from, message, spread).and(written);
        };
        let direct = self.route_to_nodes(from, message, spread);
        let (this, message) = (self.clone(), message.clone());
        direct.then(move |direct| this.inbox_writer.accept(noted, (message, id), wanting, direct))
    }

    /// Delivers the message to the sessions that receive it without an inbox, on this node and on the others.
    fn route_to_nodes<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>, spread: FanOut) -> Published {
        let (client_hash, session) = (from.client_hash(), from.connection().map(|connection| &*connection.session));
        let mut slow = Slow::default();
        let Delivered { matched, unserved } = self.delivery.deliver(message, session, &spread.here, &mut slow);
        let matched = matched || !spread.peers.is_empty();
        if message.qos == QoS::AtMostOnce {
            self.peers.publish_to_peers(message.clone(), spread.peers);
            return Published::Now(PublishVerdict::Accepted { matched });
        }
        let (is_rejected, eased) = (slow.is_rejected, self.delivery.eased(slow));
        // Fast path for the usual case on a single node: step 6 has no other node to wait for.
        if unserved.is_empty() && !is_rejected && self.peers.concerns_nobody(&spread) {
            return match eased {
                None => Published::Now(self.verdict_under_lease(from.incarnation(), matched)),
                Some(eased) => self.accepted_once_eased(eased, matched, from.incarnation()),
            };
        }
        let mut queued = self.peers.clone().publish(message.clone(), spread);
        let (this, message, incarnation) = (self.clone(), message.clone(), from.incarnation());
        let here = TakenHere { matched, unserved, client_hash, eased, is_rejected };
        let follow = move |charge: PendingAcks| this.acknowledge(charge, here, message, incarnation);
        // The peer queues usually have capacity, so poll once before allocating a future.
        match Pin::new(&mut queued).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(charge) => follow(charge),
            Poll::Pending => Published::First(BeforeDelivery(Box::pin(async move { follow(queued.await) }))),
        }
    }

    /// Step 6: Acknowledges the message once the other nodes have queued it, if this node still holds its lease. Shared
    /// subscriptions that no member has served yet are first dispatched to other nodes.
    fn acknowledge(
        self: Arc<Self>,
        charge: PendingAcks,
        here: TakenHere,
        message: Arc<Message>,
        incarnation: Incarnation,
    ) -> Published {
        let TakenHere { matched, unserved, client_hash, eased, is_rejected } = here;
        // This includes nodes that subscribed after the fan-out was planned.
        let matched = matched || charge.nodes > 0;
        if charge.nodes == 0 && unserved.is_empty() && eased.is_none() && !is_rejected {
            return Published::Now(self.verdict_under_lease(incarnation, matched));
        }
        let all = Box::pin(async move {
            let PeerAcks { unserved: elsewhere, rejected } = charge.taken.await;
            let mut taken = if is_rejected || rejected { Err(REJECTED_LATE) } else { Ok(()) };
            let here = unserved.into_iter().map(|group| not_here(group, client_hash));
            for one in here.chain(elsewhere) {
                // Boxed, because few messages need this future and it would enlarge the future of every publish.
                taken = taken.and(Box::pin(self.shared.dispatch_for_publisher(&message, one)).await);
            }
            if let Some(eased) = eased {
                eased.await;
            }
            taken.and(taken_under_lease(&*self.lease, incarnation))
        });
        Published::Later(LaterVerdict { matched, all })
    }

    /// Accepts the publish only while this node holds its lease. Without the lease the other nodes may have fenced it,
    /// so neither their acknowledgements nor the absence of subscribers can be trusted.
    fn verdict_under_lease(&self, incarnation: Incarnation, matched: bool) -> PublishVerdict {
        let holds = self.lease.may_serve(incarnation);
        if holds { PublishVerdict::Accepted { matched } } else { PublishVerdict::Failed }
    }

    /// Accepts the publish after the backpressure from this node's slow consumers has ended.
    fn accepted_once_eased(self: &Arc<Self>, eased: Eased, matched: bool, incarnation: Incarnation) -> Published {
        let this = self.clone();
        let all = Box::pin(async move {
            eased.await;
            taken_under_lease(&*this.lease, incarnation)
        });
        Published::Later(LaterVerdict { matched, all })
    }

    /// Records the outcome of a publish that finished after its connection closed, so that the session can respond when
    /// the client reconnects. Only QoS 2 needs this, because a QoS 1 message is simply resent.
    pub fn settle_late(&self, from: &Connection, receipt: Receipt, verdict: PublishVerdict) {
        if receipt.exactly_once {
            let accepted = matches!(verdict, PublishVerdict::Accepted { .. } | PublishVerdict::NoReceiver);
            from.session.settle_late(receipt.packet_id, accepted);
        }
    }

    /// Counts a message that was dropped for exceeding the quota. Messages of MQTT 3 clients that wait for quota are
    /// not counted.
    pub fn dropped_over_quota(&self) {
        self.metrics.dropped(DropReason::OverQuota);
    }

    /// Counts a per-client limit that a connection's state machine found exceeded.
    pub fn limit_reached(&self, limit: ClientLimit) {
        self.metrics.limited(limit.name());
    }

    /// Counts a message that was dropped because it exceeds the subscriber's maximum packet size.
    pub fn dropped_too_large(&self) {
        self.metrics.dropped(DropReason::TooLarge);
    }
}
