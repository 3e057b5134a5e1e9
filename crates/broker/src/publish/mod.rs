//! The way of a message: from a client to this node's sessions and the other nodes, and to a session's queue.

pub(crate) mod backpressure;
pub(crate) mod deliver;
pub(crate) mod full_queues;
pub(crate) mod message_rate;
pub(crate) mod origin;
pub(crate) mod point_to_point;
pub(crate) mod rate_wait;
pub(crate) mod redispatch;
pub(crate) mod verdict;

use crate::{
    Broker, Connection,
    inboxes::write::ROOM_WITHIN,
    metrics::DropReason,
    publish::{
        backpressure::Slow,
        deliver::Delivered,
        origin::{Client, Origin},
        rate_wait::wait_ms,
        redispatch::not_here,
        verdict::{BeforeDelivery, LaterVerdict, Published, REJECTED_LATE, Taken},
    },
};
use rollcall_contracts::{Account, Asked, FanOut, PeerAcks, PendingAcks};

use rollcall_session::{ClientLimit, PublishVerdict, Receipt};
use rollcall_types::{Incarnation, Message, QoS};
use std::{
    future::Future,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
};

/// What clients may not publish under: the broker's own topics, and what no subscription can ever match (MQTT 5.0, 4.8.2).
const RESERVED: [&str; 3] = ["$events", "$SYS", "$share"];

/// Resolves when no slow consumer of this node is waited for any more.
type Eased = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What the sessions of this node made of a publish.
struct TakenHere {
    matched: bool,
    unserved: Vec<Arc<str>>,
    client_hash: u64,
    eased: Option<Eased>,
    is_rejected: bool,
}

impl Broker {
    /// A client publishes. Charged before anything else is done for it; never waits. Unless something has to come first,
    /// the sessions of this node have taken charge when it returns.
    pub fn publish(
        self: &Arc<Self>,
        from: &Arc<Connection>,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
    ) -> Published {
        if let Err(verdict) = self.admit_publish(from, message) {
            return Published::Now(verdict);
        }
        self.hand_on_unless_full(&Client(from.clone(), receipt), message, message.qos != QoS::AtMostOnce)
    }

    /// Hands on a message that was admitted before, now that there is room for it ([`Broker::room_to_publish`]) or what had to
    /// come first was not possible: neither counted nor charged again.
    pub fn publish_again(
        self: &Arc<Self>,
        from: &Arc<Connection>,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
    ) -> Published {
        self.hand_on_unless_full(&Client(from.clone(), receipt), message, message.qos != QoS::AtMostOnce)
    }

    /// A message that is admitted goes its way. `acknowledged`: its publisher hears what becomes of it.
    pub(crate) fn hand_on<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> Published {
        if message.qos > QoS::AtMostOnce
            && let Some(known) = self.peers.inbox_routes_pending()
        {
            let (broker, from, message) = (self.clone(), from.clone(), message.clone());
            return Published::First(BeforeDelivery(Box::pin(async move {
                match known.await {
                    true => broker.route(&from, &message, acknowledged),
                    false => Published::Now(PublishVerdict::Unavailable { may_have_happened: false }),
                }
            })));
        }
        self.route(from, message, acknowledged)
    }

    /// The same once this node knows which inbox groups want what.
    fn route<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>, acknowledged: bool) -> Published {
        if point_to_point::target(&message.topic).is_some() || (message.retain && acknowledged) {
            let (broker, from, message) = (self.clone(), from.clone(), message.clone());
            return Published::First(BeforeDelivery(Box::pin(
                async move { broker.publish_first(&from, &message).await },
            )));
        }
        if message.retain {
            self.retain_soon(message);
        }
        self.spread(from, message)
    }

    /// A retained message is committed before anybody gets it, so that one that is refused leaves no trace.
    async fn publish_first<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>) -> Published {
        let mut slow = Slow::default();
        let sent = match point_to_point::target(&message.topic) {
            None => None,
            Some(client) => match self.send_to_client(client, message, &mut slow).await {
                PublishVerdict::Accepted { .. } => Some(true),
                PublishVerdict::NoReceiver => Some(false),
                verdict => return Published::Now(verdict),
            },
        };
        if message.retain
            && let Err(verdict) = self.retain(message).await
        {
            return Published::Now(verdict);
        }
        let spread = self.spread(from, message);
        match sent {
            None => spread,
            Some(reached) => self.with_receiver(spread, reached, self.eased(slow)).await,
        }
    }

    /// What becomes of a message that went to one client and to whoever is subscribed to its topic.
    async fn with_receiver(&self, mut spread: Published, reached: bool, eased: Option<Eased>) -> Published {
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

    /// Counts, checks and charges what a client publishes.
    fn admit_publish(&self, from: &Connection, message: &Message) -> Result<(), PublishVerdict> {
        self.metrics.received(message.qos);
        if !self.may_publish(&from.account, from.client_id.as_str(), message, from.source) {
            self.metrics.dropped(DropReason::NotAuthorized);
            return Err(PublishVerdict::NotAuthorized);
        }
        // Before the instance's quota, so that one client beyond its own takes nothing from it.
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

    /// To everybody who wants it. Where the queue to a peer or an inbox group is full, that comes first: it is how the publisher
    /// is slowed down.
    fn spread<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>) -> Published {
        let mut spread = self.peers.spread(&message.topic, message.qos, from.client_hash());
        if message.qos == QoS::ExactlyOnce {
            spread = spread.of_message(self.next_message.fetch_add(1, Ordering::Relaxed).max(1));
        }
        let noted = from.to_note().and_then(|packet_id| Some((from.connection()?.clone(), packet_id)));
        if spread.inboxes.is_empty() && noted.is_none() {
            return self.spread_to_nodes(from, message, spread);
        }
        let (wanting, id) = (std::mem::take(&mut spread.inboxes), spread.here.id);
        let room = match &noted {
            // Nothing can be noted any more, and the client will send it again.
            Some((connection, _)) if connection.session.is_over() => return Published::Now(PublishVerdict::Failed),
            Some((connection, _)) => self.inbox_room(connection.session.inbox.iter().map(|link| link.group.id)),
            None => self.inbox_room(wanting.iter().map(|(group, _)| *group)),
        };
        if let Some(room) = room {
            let (broker, from, message) = (self.clone(), from.clone(), message.clone());
            return Published::First(BeforeDelivery(Box::pin(async move {
                match tokio::time::timeout(ROOM_WITHIN, room).await {
                    Ok(()) => broker.spread(&from, &message),
                    Err(_) => Published::Now(PublishVerdict::Failed),
                }
            })));
        }
        let Some(noted) = noted else {
            // Inboxes first: a subscription that changes to QoS 0 meanwhile either waits for this write or is seen by the next step.
            let written = self.write_to_inboxes(from, message, id, wanting);
            return self.spread_to_nodes(from, message, spread).and(written);
        };
        let direct = self.spread_to_nodes(from, message, spread);
        let (broker, message) = (self.clone(), message.clone());
        direct.then(move |direct| broker.accept(noted, (message, id), wanting, direct))
    }

    /// To the sessions that get it directly, here and on the other nodes.
    fn spread_to_nodes<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>, spread: FanOut) -> Published {
        let (client_hash, session) = (from.client_hash(), from.connection().map(|connection| &*connection.session));
        let mut slow = Slow::default();
        let Delivered { matched, unserved } = self.deliver(message, session, &spread.here, &mut slow);
        let matched = matched || !spread.peers.is_empty();
        if message.qos == QoS::AtMostOnce {
            self.peers.publish_to_peers(message.clone(), spread.peers);
            return Published::Now(PublishVerdict::Accepted { matched });
        }
        let (is_rejected, eased) = (slow.is_rejected, self.eased(slow));
        // The usual case on one node, which should cost nothing more.
        if unserved.is_empty() && !is_rejected && self.peers.concerns_nobody(&spread) {
            return match eased {
                None => Published::Now(self.verdict_under_lease(from.incarnation(), matched)),
                Some(eased) => self.accepted_once_eased(eased, matched, from.incarnation()),
            };
        }
        let mut queued = self.peers.clone().publish(message.clone(), spread);
        let (broker, message, incarnation) = (self.clone(), message.clone(), from.incarnation());
        let here = TakenHere { matched, unserved, client_hash, eased, is_rejected };
        let follow = move |charge: PendingAcks| broker.after(charge, here, message, incarnation);
        // Most of the time there is room, and nothing to wait for.
        match Pin::new(&mut queued).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(charge) => follow(charge),
            Poll::Pending => Published::First(BeforeDelivery(Box::pin(async move { follow(queued.await) }))),
        }
    }

    /// What others take, and that nobody else wants a message, counts only while this node holds its lease: without it,
    /// they may have counted it out.
    fn verdict_under_lease(&self, incarnation: Incarnation, matched: bool) -> PublishVerdict {
        let holds = self.lease.may_serve(incarnation);
        if holds { PublishVerdict::Accepted { matched } } else { PublishVerdict::Failed }
    }

    /// The same for a verdict that comes later.
    pub(crate) fn taken_under_lease(&self, incarnation: Incarnation) -> Taken {
        if self.lease.may_serve(incarnation) { Ok(()) } else { Err(PublishVerdict::Failed) }
    }

    /// Nothing is left but to wait for slow consumers of this node.
    fn accepted_once_eased(self: &Arc<Self>, eased: Eased, matched: bool, incarnation: Incarnation) -> Published {
        let broker = self.clone();
        let all = Box::pin(async move {
            eased.await;
            broker.taken_under_lease(incarnation)
        });
        Published::Later(LaterVerdict { matched, all })
    }

    /// The other nodes have the message in their queues, and shared groups that nobody served yet go on to other nodes.
    fn after(
        self: Arc<Self>,
        charge: PendingAcks,
        here: TakenHere,
        message: Arc<Message>,
        incarnation: Incarnation,
    ) -> Published {
        let TakenHere { matched, unserved, client_hash, eased, is_rejected } = here;
        // Also one that came to want it since it was decided who does.
        let matched = matched || charge.nodes > 0;
        if charge.nodes == 0 && unserved.is_empty() && eased.is_none() && !is_rejected {
            return Published::Now(self.verdict_under_lease(incarnation, matched));
        }
        let all = Box::pin(async move {
            let PeerAcks { unserved: elsewhere, rejected } = charge.taken.await;
            let mut taken = if is_rejected || rejected { Err(REJECTED_LATE) } else { Ok(()) };
            let here = unserved.into_iter().map(|group| not_here(group, client_hash));
            for one in here.chain(elsewhere) {
                // Boxed: few messages need it, and every one would keep room for it.
                taken = taken.and(Box::pin(self.dispatch_for_publisher(&message, one)).await);
            }
            if let Some(eased) = eased {
                eased.await;
            }
            taken.and(self.taken_under_lease(incarnation))
        });
        Published::Later(LaterVerdict { matched, all })
    }

    /// The wait for the slow consumers of this node that a publish met.
    pub(crate) fn eased(&self, slow: Slow) -> Option<Eased> {
        if slow.is_none() {
            return None;
        }
        self.metrics.acknowledgements_delayed.increment(1);
        Some(Box::pin(slow.wait_here(self.lease.clone(), self.metrics.clone())))
    }

    /// The verdict of a publish whose connection had ended before it came: its session, if it still lives, answers the
    /// client on its return. Only QoS 2 cares; a QoS 1 message comes again.
    pub fn settle_late(&self, from: &Connection, receipt: Receipt, verdict: PublishVerdict) {
        if receipt.exactly_once {
            let accepted = matches!(verdict, PublishVerdict::Accepted { .. } | PublishVerdict::NoReceiver);
            from.session.settle_late(receipt.packet_id, accepted);
        }
    }

    /// A publish over quota was given up: MQTT 3 clients that wait are not counted, dropped ones are.
    pub fn dropped_over_quota(&self) {
        self.metrics.dropped(DropReason::OverQuota);
    }

    /// The machine of a connection found a limit reached.
    pub fn limit_reached(&self, limit: ClientLimit) {
        self.metrics.limited(limit.name());
    }

    /// A delivery did not fit what its client can take.
    pub fn dropped_too_large(&self) {
        self.metrics.dropped(DropReason::TooLarge);
    }

    pub(crate) fn may_publish(&self, account: &Account, client_id: &str, message: &Message, source: IpAddr) -> bool {
        let asked =
            Asked { qos: message.qos, retain: message.retain, ..Asked::publish(client_id, &message.topic, source) };
        !is_reserved(&message.topic) && self.admission.may(account, &asked)
    }
}

/// Whether the topic is a reserved one, or below it.
pub(crate) fn is_reserved(topic: &str) -> bool {
    RESERVED.iter().any(|root| topic.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_brokers_own_topics_and_those_nobody_can_read_are_reserved() {
        for reserved in ["$events", "$events/client_connected", "$SYS/x", "$SYS/", "$share/g/a"] {
            assert!(is_reserved(reserved), "{reserved}");
        }
        for free in ["events", "$eventsx", "$SYSTEM/x", "$shared/x", "a/$SYS/x", "$sys/x", "/$SYS"] {
            assert!(!is_reserved(free), "{free}");
        }
    }
}
