//! Handles the stream items from other nodes: messages for local subscribers, and route announcements.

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

/// Counts messages received from other nodes for local subscribers.
const RECEIVED: &str = "rollcall_peer_messages_received_total";

/// Delivers incoming messages to local subscribers and applies route announcements to the route table.
pub struct StreamReceiver {
    delivery: Arc<dyn DeliveryTarget>,
    routes: Arc<Routes>,
    received: Counter,
}

impl StreamReceiver {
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
        // A failure response takes precedence over backpressure: redirecting the message to another node already slows
        // the publisher.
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
            Ok(None) => unreadable(from, &"unknown item kind"),
            Err(error) => unreadable(from, &error),
        }
    }
}

/// Reduces a message's expiry by the time it waited on the sending node (MQTT-3.3.2-6). Rounds down to whole seconds,
/// so that no message expires early.
fn take_off(properties: &mut MessageProperties, waited: Duration) {
    if let Some(expiry_s) = &mut properties.expiry_s {
        *expiry_s = expiry_s.saturating_sub(u32::try_from(waited.as_secs()).unwrap_or(u32::MAX));
    }
}

/// Drops and acknowledges an item that cannot be decoded. A retry would fail again and block the rest of the stream.
fn unreadable(from: NodeId, why: &dyn std::fmt::Display) -> Taken {
    counter!("rollcall_messages_dropped_total", "reason" => "peer_item_unreadable").increment(1);
    tracing::warn!(peer = %from, %why, "dropped a stream item from a peer because it cannot be decoded");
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
