//! The serialized form of a session, for transfer to another node on takeover or to a store. Times are remaining
//! durations, because clocks on different machines are not comparable.

use crate::{
    Delivery, Session,
    state::{
        inbound::Inbound,
        queue::QueueLimits,
        window::{InFlightMessage, Stage, Window},
    },
};
use rollcall_types::{BootTime, Message, QoS};
use serde::{Deserialize, Serialize};
use std::{
    iter::repeat_with,
    num::{NonZeroU16, NonZeroU32},
    sync::Arc,
};

/// A session without its connection and without its subscriptions, which the broker stores.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionState {
    /// How many seconds the session outlives its connection.
    pub expiry_s: u32,
    /// The queued messages, in order.
    pub queue: Vec<StoredDelivery>,
    /// The in-flight messages to the client, in the order they were sent.
    pub in_flight: Vec<StoredInFlight>,
    /// The sequence number from which the next packet identifier is derived.
    pub next_sequence: u64,
    /// Identifiers of the client's QoS 2 messages that must not be dispatched again.
    pub received: Vec<NonZeroU16>,
}

/// Additional data for each message of a [`SessionState`], in the same order as its messages. It is separate because
/// the first version of that format lacks it. For a message without an entry, the data is treated as unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SessionMessageMetadata {
    /// One entry per queued message.
    pub queue: Vec<DeliveryMetadata>,
    /// One entry per in-flight message to the client.
    pub in_flight: Vec<DeliveryMetadata>,
}

/// A message's id, and the shared subscription that must redeliver the message to another member if the session ends.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeliveryMetadata {
    /// See [`Delivery::id`].
    pub id: u64,
    /// The full filter of the shared subscription that delivered the message.
    pub group: Option<Arc<str>>,
}

/// The serialized form of a [`Delivery`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredDelivery {
    pub message: Arc<Message>,
    pub qos: QoS,
    pub retain: bool,
    pub subscription_ids: Vec<NonZeroU32>,
    /// The remaining message expiry in milliseconds.
    pub expires_in_ms: Option<u64>,
}

/// The serialized form of an in-flight message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredInFlight {
    /// Determines the message's packet identifier and its order.
    pub sequence: u64,
    /// The message, or `None` once PUBREL was sent and the message is no longer needed.
    pub delivery: Option<StoredDelivery>,
}

impl Session {
    /// Exports the state that another node needs to resume this session. Do not call this while
    /// [`Session::is_dispatching`] is true: the other node would treat a resend of the message being dispatched as a new
    /// message.
    #[must_use]
    pub fn export(&self, now: BootTime) -> (SessionState, SessionMessageMetadata) {
        let kept = self.queue.iter().filter(|delivery| delivery.qos != QoS::AtMostOnce && !delivery.has_expired(now));
        let kept: Vec<&Delivery> = kept.collect();
        let marks = SessionMessageMetadata {
            queue: kept.iter().map(|delivery| DeliveryMetadata::from_delivery(delivery)).collect(),
            in_flight: self.window.iter().map(|one| DeliveryMetadata::from_stage(&one.stage)).collect(),
        };
        let state = SessionState {
            expiry_s: self.expiry_s,
            queue: kept.into_iter().map(|delivery| StoredDelivery::from_delivery(delivery, now)).collect(),
            in_flight: self.window.iter().map(|one| StoredInFlight::from_in_flight(one, now)).collect(),
            next_sequence: self.window.next_sequence(),
            received: self.inbound.received().collect(),
        };
        (state, marks)
    }

    /// Resumes a session that another node exported. Drops the newest messages that exceed this node's queue limits,
    /// and also returns how many were dropped.
    #[must_use]
    pub fn import(
        state: SessionState,
        marks: SessionMessageMetadata,
        limits: QueueLimits,
        now: BootTime,
    ) -> (Session, usize) {
        let mut session = Session::default();
        session.expiry_s = state.expiry_s;
        let marked = marks.in_flight.into_iter().chain(repeat_with(DeliveryMetadata::default));
        let in_flight = state.in_flight.into_iter().zip(marked).map(|(one, mark)| one.restore(mark, now)).collect();
        session.window = Window::restore(in_flight, state.next_sequence);
        session.inbound = Inbound::restore(state.received);
        let mut left_out = 0;
        let marked = marks.queue.into_iter().chain(repeat_with(DeliveryMetadata::default));
        for (stored, mark) in state.queue.into_iter().zip(marked) {
            let offered = session.queue.offer(stored.restore(mark, now), limits);
            left_out += usize::from(offered == crate::OfferResult::Full);
        }
        (session, left_out)
    }
}

impl Session {
    /// Appends the messages in `collected`, which the client's new node queued during a takeover, to the messages
    /// imported from its old node. A QoS 2 message that both nodes queued is delivered once; a QoS 1 message may be
    /// delivered twice. Drops the newest messages that do not fit, and returns how many were dropped.
    pub fn append(&mut self, collected: &Session, limits: QueueLimits) -> usize {
        let mut known: Vec<&Delivery> = Vec::new();
        let mut left_out = 0;
        let earlier = self.queue.clone();
        known.extend(earlier.iter().filter(|delivery| delivery.qos == QoS::ExactlyOnce));
        for delivery in collected.queue.iter() {
            if delivery.qos == QoS::ExactlyOnce
                && let Some(place) = known.iter().position(|one| one.is_same_message(delivery))
            {
                known.remove(place);
                continue;
            }
            left_out += usize::from(self.queue.offer(delivery.clone(), limits) == crate::OfferResult::Full);
        }
        left_out
    }
}

impl StoredDelivery {
    fn from_delivery(delivery: &Delivery, now: BootTime) -> Self {
        StoredDelivery {
            message: delivery.message.clone(),
            qos: delivery.qos,
            retain: delivery.retain,
            subscription_ids: delivery.subscription_ids.clone(),
            expires_in_ms: delivery.expires_at.map(|at| at.since(now)),
        }
    }

    fn restore(self, mark: DeliveryMetadata, now: BootTime) -> Delivery {
        Delivery {
            message: self.message,
            qos: self.qos,
            retain: self.retain,
            subscription_ids: self.subscription_ids,
            expires_at: self.expires_in_ms.map(|ms| now.plus_ms(ms)),
            group: mark.group,
            id: mark.id,
            memory_charge: None,
        }
    }
}

impl DeliveryMetadata {
    fn from_delivery(delivery: &Delivery) -> Self {
        DeliveryMetadata { id: delivery.id, group: delivery.group.clone() }
    }

    fn from_stage(stage: &Stage) -> Self {
        match stage {
            Stage::Published(delivery) => DeliveryMetadata::from_delivery(delivery),
            Stage::Released => DeliveryMetadata::default(),
        }
    }
}

impl StoredInFlight {
    fn from_in_flight(one: &InFlightMessage, now: BootTime) -> Self {
        let delivery = match &one.stage {
            Stage::Published(delivery) => Some(StoredDelivery::from_delivery(delivery, now)),
            Stage::Released => None,
        };
        StoredInFlight { sequence: one.sequence, delivery }
    }

    fn restore(self, mark: DeliveryMetadata, now: BootTime) -> InFlightMessage {
        let stage = match self.delivery {
            Some(stored) => Stage::Published(stored.restore(mark, now)),
            None => Stage::Released,
        };
        InFlightMessage { sequence: self.sequence, stage }
    }
}
