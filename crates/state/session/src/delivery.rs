//! A message for one client, as the session stores it until the client acknowledges it.

use crate::DeliveryCharge;
use crate::memory::{DELIVERY_BYTES, message_bytes};
use rollcall_types::{BootTime, Message, QoS};
use std::{
    num::{NonZeroU16, NonZeroU32},
    sync::Arc,
};

/// A message for one client, with the options of the matching subscription applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The message, which is shared by all recipients.
    pub message: Arc<Message>,
    /// QoS of this delivery: the lower of the published QoS and the subscription's QoS.
    pub qos: QoS,
    /// RETAIN flag of this delivery.
    pub retain: bool,
    /// Subscription identifiers of the matching subscriptions; empty for MQTT 3.
    pub subscription_ids: Vec<NonZeroU32>,
    /// When the message expires, on the clock of this node.
    pub expires_at: Option<BootTime>,
    /// The full filter of the shared subscription that selected this client. If the session ends before delivery,
    /// another member is selected.
    pub group: Option<Arc<str>>,
    /// Identifies the message across nodes; 0 if unknown.
    pub id: u64,
    /// Counts this delivery toward the node's memory use for queued messages. `None` if the delivery is not counted.
    pub memory_charge: Option<DeliveryCharge>,
}

const _: () = assert!(2 * size_of::<Delivery>() <= DELIVERY_BYTES, "a delivery must count twice its size");

impl Delivery {
    /// Creates a delivery with default options. The message's expiry interval starts at `now`.
    #[must_use]
    #[inline]
    pub fn new(message: Arc<Message>, qos: QoS, now: BootTime) -> Self {
        let expires_at = message.properties.expiry_s.map(|seconds| now.plus_ms(u64::from(seconds) * 1000));
        Delivery {
            message,
            qos,
            retain: false,
            subscription_ids: Vec::new(),
            expires_at,
            group: None,
            id: 0,
            memory_charge: None,
        }
    }

    #[inline]
    pub(crate) fn has_expired(&self, now: BootTime) -> bool {
        self.expires_at.is_some_and(|at| now >= at)
    }

    /// Returns the size that counts against the queue limit. A message with several recipients counts fully in each of
    /// their queues, so that one client's limit does not depend on other clients.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        message_bytes(&self.message)
    }
}

/// A PUBLISH to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutgoingPublish {
    pub delivery: Delivery,
    /// Packet identifier, for QoS 1 and 2.
    pub packet_id: Option<NonZeroU16>,
    /// True if the message may have been sent before.
    pub dup: bool,
    /// The remaining message expiry in seconds, at least 1.
    pub expiry_s: Option<u32>,
    /// MQTT 5: the alias of the topic.
    pub alias: Option<OutgoingAlias>,
}

/// The alias in a PUBLISH to a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutgoingAlias {
    pub alias: NonZeroU16,
    /// True if the client does not know the alias yet, so the topic is sent with it.
    pub is_new: bool,
}

impl OutgoingPublish {
    #[inline]
    pub(crate) fn new(delivery: Delivery, packet_id: Option<NonZeroU16>, dup: bool, now: BootTime) -> Self {
        // Round up, so that an unexpired message is never sent with an expiry of 0.
        let left = |at: BootTime| u32::try_from(at.since(now).div_ceil(1000).max(1)).unwrap_or(u32::MAX);
        let expiry_s = delivery.expires_at.map(left);
        OutgoingPublish { delivery, packet_id, dup, expiry_s, alias: None }
    }
}
