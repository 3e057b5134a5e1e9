//! Keeps a client's new messages behind the will of its previous connection, although QoS 0 bypasses the inboxes.
//!
//! Before CONNACK, the client's node sends a marker to the nodes of the will's subscribers. The marker follows a QoS 0 will and
//! precedes the client's QoS 0 messages in the same stream. For a will in an inbox, it places a barrier in the session.

use std::sync::Arc;

use rollcall_contracts::{FanOut, NodeDelivery};
use rollcall_inbox::{Answer, Query, Reader};
use rollcall_types::{ClientId, Message, MessageProperties, QoS};

use super::Readers;
use crate::Broker;

/// Inboxes in one query.
const RESOLVED_AT_ONCE: usize = 4096;

impl Broker {
    /// The will is in its inboxes, or on its way to other nodes at QoS 0. Returns when no later message can overtake it.
    pub(crate) async fn order_behind_will(&self, client_id: &ClientId, topic: &str, qos: QoS) {
        if self.inbox_log().is_none()
            || (qos > QoS::AtMostOnce && self.peers.spread_about(topic, client_id).inboxes.is_empty())
        {
            return;
        }
        let properties = MessageProperties::default();
        let marker = Message { topic: topic.to_owned(), payload: Vec::new(), qos, retain: false, properties };
        self.place_barriers(&marker);
        let nodes = self.peers.spread(topic, QoS::AtMostOnce, 0).peers.into_iter().filter(|(_, part)| part.plain);
        let peers = nodes.map(|(node, _)| (node, NodeDelivery::none())).collect();
        let spread = FanOut { here: NodeDelivery::none(), peers, inboxes: Vec::new(), view: None };
        self.peers.clone().publish(Arc::new(marker), spread).await.taken.await;
    }

    /// In the sessions of this node that get the marked will through their inbox.
    pub(crate) fn place_barriers(&self, marker: &Message) {
        if self.inbox_log().is_some_and(|log| log.has_format_7()) {
            let (wanted, _) = self.subscriptions.wanted(marker, None, &NodeDelivery::plain());
            for one in wanted.iter().filter(|one| one.session.reads_from_inbox(one.qos.min(marker.qos))) {
                one.session.place_barrier();
            }
        }
    }
}

impl Readers {
    /// Asks the group where the inboxes end. Without an answer the barriers are removed, and order is not kept.
    pub(super) async fn resolve_barriers(&self) {
        loop {
            for attachments in self.link.to_resolve.take().await.chunks(RESOLVED_AT_ONCE) {
                let sessions = self.find(attachments);
                let placed: Vec<u64> = sessions.iter().map(|session| session.begin_resolving()).collect();
                let links = sessions.iter().filter_map(|session| session.inbox.as_deref());
                let query = Query::Numbers(links.map(|link| Reader::Connection(link.attachment)).collect());
                let numbers = match self.link.log.query(self.link.id, query).await {
                    Ok((_, Answer::Numbers(numbers))) => numbers,
                    _ => Vec::new(),
                };
                for (position, (session, placed)) in sessions.iter().zip(placed).enumerate() {
                    session.resolve_barriers(placed, numbers.get(position).map_or(0, |numbers| numbers.end));
                }
            }
        }
    }
}
