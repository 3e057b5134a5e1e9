//! From a publisher into the inbox groups. It is acknowledged when all of them have committed the message.
//!
//! A QoS 2 message of a client with an inbox is committed in that client's group alone, with its packet identifier. The other
//! groups take it from there, so it is in all of them once or in none.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use rollcall_contracts::{Proposed, Room, Unserved};
use rollcall_inbox::{Choice, Direct, Operation, Outcome, Publish, Recipients};
use rollcall_session::{Delivery, Order, PublishVerdict};
use rollcall_types::{Home, InboxGroup, Incarnation, Message};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::link::InboxLink;
use crate::client_session::ClientSession;
use crate::metrics::DropReason;
use crate::publish::backpressure::wait_for_pressure;
use crate::publish::origin::Origin;
use crate::publish::verdict::{LaterVerdict, Published, Taken};
use crate::{Broker, Connection};

/// Longest wait of a message for room in the queue to a group.
pub(crate) const ROOM_WITHIN: Duration = Duration::from_secs(10);

/// The groups that want a message.
pub(crate) type Wanting = Vec<(InboxGroup, Recipients)>;

impl Broker {
    /// `None` when the queues to all these groups have room.
    pub(crate) fn inbox_room(&self, mut groups: impl Iterator<Item = InboxGroup>) -> Option<Room> {
        let log = self.inboxes.log.as_ref()?;
        groups.find_map(|group| log.room(group))
    }

    /// Proposes the message to each group now. Resolves when all have it.
    pub(crate) fn write_to_inboxes(
        self: &Arc<Self>,
        from: &impl Origin,
        message: &Arc<Message>,
        id: u64,
        wanting: Wanting,
    ) -> BoxFuture<'static, Taken> {
        let (incarnation, client_hash) = (from.incarnation(), from.client_hash());
        let propose = |(group, to)| {
            let publish = Publish { message: message.clone(), publisher: from.publisher(), id, to };
            (group, self.propose_publish(group, incarnation, publish))
        };
        let proposals: Vec<_> = wanting.into_iter().map(propose).collect();
        let (broker, message, began) = (self.clone(), message.clone(), Instant::now());
        Box::pin(async move {
            let (mut pressure, mut taken) = (0, Ok(()));
            for (group, proposed) in proposals {
                let Some(Ok(Outcome::Queued(queued))) = proposed.await else { return Err(PublishVerdict::Failed) };
                pressure = pressure.max(queued.pressure);
                for shared in queued.unserved {
                    let unserved = Unserved { group: shared, tried: [Home::Inboxes(group)].into(), client_hash };
                    taken = taken.and(Box::pin(broker.dispatch_for_publisher(&message, unserved)).await);
                }
            }
            broker.ease_inboxes(began, pressure).await;
            taken.and(broker.taken_under_lease(incarnation))
        })
    }

    fn propose_publish(&self, group: InboxGroup, incarnation: Incarnation, publish: Publish) -> OptionFuture<Proposed> {
        self.inboxes.log.as_ref().map(|log| log.propose(group, incarnation, Operation::Publish(publish))).into()
    }

    /// Slows a publisher down before an inbox is full.
    async fn ease_inboxes(&self, began: Instant, pressure: u32) {
        if pressure > 0 {
            self.metrics.acknowledgements_delayed.increment(1);
            Box::pin(sleep_until(began + wait_for_pressure(pressure))).await;
        }
    }

    /// Commits a QoS 2 message with its identifier, once the sessions without an inbox have it: afterwards nobody would
    /// bring it to them again.
    pub(crate) fn accept(
        self: &Arc<Self>,
        (from, packet_id): (Arc<Connection>, NonZeroU16),
        (message, id): (Arc<Message>, u64),
        mut others: Wanting,
        direct: Published,
    ) -> Published {
        let Some(link) = from.session.inbox.as_deref() else { return direct };
        let publish = (!others.is_empty()).then(|| {
            let own = others.iter().position(|(group, _)| *group == link.group.id);
            let to = own.map(|own| others.remove(own).1).unwrap_or_default();
            Publish { message: message.clone(), publisher: Some((from.client_id.clone(), from.epoch)), id, to }
        });
        let now = self.lease.now();
        let others_here = others.iter().filter_map(|(group, _)| self.inboxes.groups.get(group));
        let probed: Vec<_> =
            others_here.filter(|other| other.probe.is_due(message.payload.len(), now)).cloned().collect();
        let accept = Operation::Accept { attachment: link.attachment, packet_id, publish, others };
        let proposed = self.propose_in_turn(link, accept, direct);
        let (broker, began) = (self.clone(), Instant::now());
        let all = Box::pin(async move {
            let outcome = proposed.await;
            if let Ok(Outcome::Queued(queued)) = &outcome {
                let mut pressure = queued.pressure;
                for other in probed {
                    let asked = other.probe.ask(&*other.link.log, other.link.id, &message.topic, began, now);
                    pressure = pressure.max(Box::pin(asked).await);
                }
                broker.ease_inboxes(began, pressure).await;
                return Ok(());
            }
            match outcome {
                // Nothing was proposed.
                Err(rejected @ PublishVerdict::QueueFull { .. }) => return Err(rejected),
                // A refusal would free an identifier that may be noted.
                Err(_) => from.order(Order::NodeLost),
                Ok(_) => from.order(Order::Takeover),
            };
            Err(PublishVerdict::Failed)
        });
        Published::Later(LaterVerdict { matched: true, all })
    }

    /// Proposes behind the client's earlier messages, once `direct` is accepted. At most as many wait as it has under way.
    fn propose_in_turn(
        &self,
        link: &InboxLink,
        accept: Operation,
        direct: Published,
    ) -> BoxFuture<'static, Result<Outcome, PublishVerdict>> {
        let mut accepting = link.accepting.lock();
        let earlier = accepting.take().filter(|earlier| !earlier.is_cancelled());
        if earlier.is_none() && matches!(direct, Published::Now(PublishVerdict::Accepted { .. })) {
            let proposed = link.propose(accept);
            return Box::pin(async move { proposed.await.or(Err(PublishVerdict::Failed)) });
        }
        let turn = accepting.insert(CancellationToken::new()).clone().drop_guard();
        let (group, incarnation) = (link.group.clone(), link.incarnation);
        let task = self.publishes.spawn(async move {
            let verdict = direct.verdict().await;
            OptionFuture::from(earlier.map(CancellationToken::cancelled_owned)).await;
            let PublishVerdict::Accepted { .. } = verdict else { return Err(verdict) };
            let proposed = group.log.propose(group.id, incarnation, accept);
            drop(turn);
            proposed.await.or(Err(PublishVerdict::Failed))
        });
        Box::pin(async move { task.await.unwrap_or(Err(PublishVerdict::Failed)) })
    }

    /// Offers a message to the members of a shared subscription in one group. False when none has taken it.
    pub(crate) async fn offer_to_members(
        &self,
        group: InboxGroup,
        message: &Arc<Message>,
        filter: &Arc<str>,
        choice: Choice,
    ) -> bool {
        if let Some(room) = self.inbox_room([group].into_iter())
            && timeout(ROOM_WITHIN, room).await.is_err()
        {
            return false;
        }
        let Some(incarnation) = self.lease.serving() else { return false };
        let to = Recipients { plain: false, shared: vec![filter.clone()], choice };
        let publish = Publish { message: message.clone(), publisher: None, id: 0, to };
        let outcome = self.propose_publish(group, incarnation, publish).await;
        matches!(outcome, Some(Ok(Outcome::Queued(queued))) if queued.unserved.is_empty())
    }

    /// Proposes a message for this session alone. False when there is no room, which is counted.
    pub(crate) fn send_to_inbox(&self, session: &ClientSession, link: &InboxLink, delivery: Delivery) -> bool {
        if link.group.log.room(link.group.id).is_some() {
            self.metrics.dropped(DropReason::QueueFull);
            return false;
        }
        let Delivery { message, qos, retain, subscription_ids, group: shared, id, .. } = delivery;
        let direct = Direct { message, qos, retain, subscription_ids, shared, id };
        drop(link.propose(Operation::Send(session.client_id.clone(), session.epoch(), direct)));
        true
    }
}
