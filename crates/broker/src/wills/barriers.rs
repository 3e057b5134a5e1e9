//! Orders a client's new messages after the will of its previous connection, although QoS 0 bypasses the inboxes.
//!
//! Before CONNACK, the client's node sends a marker message to the nodes of the will's subscribers. The marker follows
//! a QoS 0 will and precedes the client's QoS 0 messages in the same stream. If the will is in an inbox, the marker
//! makes the subscriber's session hold back later messages until it has read the inbox up to its current end.

use crate::wills::Wills;
use rollcall_contracts::{FanOut, NodeDelivery};
use rollcall_routing::IgnoreConditions;
use rollcall_types::{ClientId, Message, MessageProperties, QoS};
use std::sync::Arc;

impl Wills {
    /// Sends a marker message to the nodes of a will's subscribers, and returns when no later message can overtake the
    /// will. The will must already be in its inboxes or, at QoS 0, queued for the other nodes.
    pub(super) async fn send_ordering_marker(&self, client_id: &ClientId, topic: &str, qos: QoS) {
        if self.inboxes.bootstrapped_log().is_none()
            || (qos > QoS::AtMostOnce
                && self.peers.plan_event_fan_out(topic, client_id, &IgnoreConditions).inboxes.is_empty())
        {
            return;
        }
        let properties = MessageProperties::default();
        let marker = Message { topic: topic.to_owned(), payload: Vec::new(), qos, retain: false, properties };
        self.delivery.place_barriers(&marker);
        let subscribed = self.peers.plan_fan_out(topic, QoS::AtMostOnce, 0, &IgnoreConditions).peers;
        let nodes = subscribed.into_iter().filter(|(_, part)| part.plain);
        let peers = nodes.map(|(node, _)| (node, NodeDelivery::none())).collect();
        let spread = FanOut { local: NodeDelivery::none(), peers, inboxes: Vec::new(), routes_version: None };
        self.peers.clone().publish(Arc::new(marker), spread).await.acks.await;
    }
}
