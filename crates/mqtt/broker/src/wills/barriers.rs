//! Orders a client's new messages after the will of its previous connection, although QoS 0 bypasses the inboxes.
//!
//! Before CONNACK, the client's node sends a marker message to the nodes of the will's subscribers. The marker follows
//! a QoS 0 will and precedes the client's QoS 0 messages in the same stream. If the will is in an inbox, the marker
//! makes the subscriber's session hold back later messages until it has read the inbox up to its current end.

use crate::{
    order_timeouts::OrderWait,
    wills::{Wills, guard::PUBLISH_DELAY_MAX},
};
use rollcall_contracts::{FanOut, NodeDelivery, mutants::Mutant};
use rollcall_routing::IgnoreConditions;
use rollcall_types::{ClientId, Destination, Message, MessageProperties, QoS};
use std::{sync::Arc, time::Duration};

/// Doubles with each attempt.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
/// About five seconds in total. Other clients' messages on the will's topic could have every marker rejected.
const MARKER_ATTEMPTS_MAX: u32 = 10;
const ORDER_CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

impl Wills {
    /// Keeps a QoS 0 will, which was just queued, in flight while a message from a subscriber's inbox could overtake it.
    pub(super) fn track_until_ordered(&self, client_id: &ClientId, will: &Message) {
        if will.qos > QoS::AtMostOnce || Mutant::HeldWillCountsAsDelivered.is_on() {
            return;
        }

        let matching = self.subscriptions.matching_sessions(will, &IgnoreConditions, None, &NodeDelivery::plain());
        let sessions = matching.sessions.iter().map(|matched| matched.session.clone());
        let waiting: Vec<_> = sessions
            .chain(self.subscriptions.members_with_inbox(&will.topic))
            .filter_map(|session| Some((session.unordered_qos_0(None)?, session)))
            .collect();

        if waiting.is_empty() {
            return;
        }

        let in_flight = self.in_flight.begin(client_id);
        let ordered = tokio::time::timeout(PUBLISH_DELAY_MAX, async move {
            let mut delay = FIRST_RETRY_DELAY;
            for (mut state, session) in waiting {
                while let Some(next) = session.unordered_qos_0(Some(state)) {
                    tokio::time::sleep(delay).await;
                    state = next;
                    delay = (delay * 2).min(ORDER_CHECK_INTERVAL_MAX);
                }
            }

            drop(in_flight);
        });

        self.publish_tasks.spawn(async move {
            if ordered.await.is_err() {
                OrderWait::WillBarrier.record_timeout();
            }
        });
    }

    /// Sends a marker message to the nodes of a will's subscribers, and returns when no later message can overtake the
    /// will. The will must already be in its inboxes or, at QoS 0, queued for the other nodes.
    pub(super) async fn send_ordering_marker(&self, client_id: &ClientId, topic: &str, qos: QoS) {
        if self.inboxes.log().is_none() {
            return;
        }

        // A QoS 1 or 2 will can be overtaken only while it is in an inbox.
        if qos > QoS::AtMostOnce
            && self.peers.plan_event_fan_out(topic, client_id, &IgnoreConditions).inboxes.is_empty()
        {
            return;
        }

        for attempt in 0..MARKER_ATTEMPTS_MAX {
            if self.try_ordering_marker(client_id, topic, qos).await {
                return;
            }
            tokio::time::sleep(FIRST_RETRY_DELAY * 2_u32.pow(attempt)).await;
        }

        OrderWait::WillBarrier.record_timeout();
    }

    /// Returns false if a node has rejected the marker, because the will could still be overtaken there.
    async fn try_ordering_marker(&self, client_id: &ClientId, topic: &str, qos: QoS) -> bool {
        let marker = marker_for(topic, qos);
        let is_ordered_here = self.delivery.place_barriers(&marker);
        let nodes = self.peers.will_recipients(topic, client_id).nodes;
        let peers = nodes.into_iter().map(|node| (node, NodeDelivery::none())).collect();
        let fan_out = FanOut { local: NodeDelivery::none(), peers, inboxes: Vec::new(), routes_version: None };
        let acks = self.peers.clone().publish(Arc::new(marker), fan_out).await.acks.await;
        is_ordered_here && !acks.rejected
    }

    /// Like [`Self::send_ordering_marker`], for a will that may be in the inbox of a shared subscription's member. That
    /// member may be connected to any node.
    pub(super) async fn send_marker_to_members(&self, client_id: &ClientId, topic: &str, qos: QoS) {
        if topic.is_empty() || !self.has_members_with_inbox(client_id, topic) {
            return;
        }

        if qos == QoS::AtMostOnce {
            // The will bypassed the inbox, but may wait behind a barrier on its member's node.
            return self.send_ordering_marker(client_id, topic, qos).await;
        }

        let marker = marker_for(topic, qos);
        self.delivery.place_barriers(&marker);
        let nodes = self.peer_client.links.as_ref().map(|links| links.live_peers()).unwrap_or_default();
        let peers = nodes.into_iter().map(|node| (node, NodeDelivery::none())).collect();
        let fan_out = FanOut { local: NodeDelivery::none(), peers, inboxes: Vec::new(), routes_version: None };
        // The streams keep the order. Waiting for acknowledgements would let any failed node delay the CONNACK.
        drop(self.peers.clone().publish(Arc::new(marker), fan_out).await);
    }

    /// Returns true if a shared subscription on this topic has a member with a persistent session.
    fn has_members_with_inbox(&self, client_id: &ClientId, topic: &str) -> bool {
        let FanOut { local, peers, inboxes, .. } = self.peers.plan_event_fan_out(topic, client_id, &IgnoreConditions);
        if inboxes.iter().any(|(_, recipients)| !recipients.shared.is_empty()) {
            return true;
        }

        // The plan selects one member of each shared subscription, but the will may have gone to another one.
        let groups_on_nodes = peers.iter().flat_map(|(_, delivery)| &delivery.groups).chain(&local.groups);
        groups_on_nodes
            .flat_map(|group| self.peers.member_destinations(group))
            .any(|(destination, _)| matches!(destination, Destination::Inboxes(_)))
    }
}

fn marker_for(topic: &str, qos: QoS) -> Message {
    Message {
        topic: topic.to_owned(),
        payload: Vec::new(),
        qos,
        retain: false,
        properties: MessageProperties::default(),
    }
}
