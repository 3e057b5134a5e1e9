//! What the streams of the other nodes bring: messages for this node's subscribers, and their routes.

use crate::{forwarder::Routes, stream_items};
use bytes::Bytes;
use metrics::{Counter, counter};
use prost::Message as _;
use rollcall_contracts::{DeliveryTarget, NodeDelivery, PartTaken};
use rollcall_mesh::{StreamTarget, Taken};
use rollcall_proto::{PartialMessage, StreamItem, stream_item::Item};
use rollcall_raft::payload;
use rollcall_types::{Message, MessageProperties, NodeId};
use std::{sync::Arc, time::Duration};

/// Messages received from other nodes for this node's subscribers.
const RECEIVED: &str = "rollcall_peer_messages_received_total";

/// Hands what comes to this node's subscribers, and to its view of the peers' routes.
pub struct StreamReceiver {
    delivery: Arc<dyn DeliveryTarget>,
    routes: Arc<Routes>,
    received: Counter,
}

impl StreamReceiver {
    /// Messages go to the delivery, and routes into the table.
    pub fn new(delivery: Arc<dyn DeliveryTarget>, routes: Arc<Routes>) -> Self {
        StreamReceiver { delivery, routes, received: counter!(RECEIVED) }
    }

    fn deliver(&self, from: NodeId, message: &[u8], waited: Duration, part: &NodeDelivery) -> Taken {
        let mut message: Message = match payload::decode(message) {
            Ok(message) => message,
            Err(error) => return unreadable(from, &error),
        };
        take_off(&mut message.properties, waited);
        self.received.increment(1);
        let PartTaken { unserved, wait, rejected } = self.delivery.deliver_part(Arc::new(message), part);
        // A group that goes on to another node takes its time anyway.
        match wait {
            _ if !unserved.is_empty() || rejected => {
                Taken::Answered(stream_items::not_served(part, &unserved, rejected))
            }
            Some(wait) => Taken::Slowly(wait),
            None => Taken::Yes,
        }
    }

    fn partial(&self, from: NodeId, partial: PartialMessage, waited: Duration) -> Taken {
        let texts = |texts: Vec<String>| texts.into_iter().map(Arc::from).collect();
        let part = NodeDelivery {
            plain: partial.plain,
            groups: texts(partial.groups),
            except: partial.other_groups.then(|| texts(partial.except)),
            client_hash: partial.client_hash,
            id: partial.id,
        };
        self.deliver(from, &partial.message, waited, &part)
    }
}

impl StreamTarget for StreamReceiver {
    fn take(&self, from: NodeId, item: Bytes, waited: Duration) -> Taken {
        if item.is_empty() {
            return Taken::Yes;
        }
        match StreamItem::decode(item).map(|item| item.item) {
            Ok(Some(Item::Message(message))) => self.deliver(from, &message, waited, &NodeDelivery::plain()),
            Ok(Some(Item::Partial(partial))) => self.partial(from, partial, waited),
            Ok(Some(Item::RouteChange(change))) => self.routes.change(from, change),
            Ok(Some(Item::Routes(part))) => self.routes.part(from, part),
            Ok(Some(Item::RoutesDigest(digest))) => self.routes.digest(from, digest),
            Ok(None) => unreadable(from, &"an item of an unknown kind"),
            Err(error) => unreadable(from, &error),
        }
    }
}

/// A message's expiry counts down while it waits at another node (MQTT-3.3.2-6). Whole seconds, so that none expires early.
fn take_off(properties: &mut MessageProperties, waited: Duration) {
    if let Some(expiry_s) = &mut properties.expiry_s {
        *expiry_s = expiry_s.saturating_sub(u32::try_from(waited.as_secs()).unwrap_or(u32::MAX));
    }
}

/// What cannot be read never can be: to ask again would hold up everything behind it.
fn unreadable(from: NodeId, why: &dyn std::fmt::Display) -> Taken {
    counter!("rollcall_messages_dropped_total", "reason" => "peer_item_unreadable").increment(1);
    tracing::warn!(peer = %from, %why, "an item of a peer cannot be read");
    Taken::Yes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_a_message_has_waited_is_taken_off_its_expiry() {
        let left = |expiry_s, waited_ms| {
            let mut properties = MessageProperties { expiry_s, ..MessageProperties::default() };
            take_off(&mut properties, Duration::from_millis(waited_ms));
            properties.expiry_s
        };
        assert_eq!(left(Some(10), 999), Some(10));
        assert_eq!(left(Some(10), 2_500), Some(8), "7.5 s are left");
        assert_eq!(left(Some(2), 60_000), Some(0), "it expires as it comes");
        assert_eq!(left(None, 60_000), None);
    }
}
