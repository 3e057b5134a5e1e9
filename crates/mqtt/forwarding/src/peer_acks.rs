//! Combines the responses of the peers to one message.

use crate::stream_items::{failed_groups, is_rejection, is_unmatched};
use parking_lot::Mutex;
use rollcall_contracts::{NodeDelivery, PeerAcks, PendingAcks, UnservedGroup, mutants::Mutant};
use rollcall_mesh::PendingReceipt;
use rollcall_types::{Destination, NodeId, QoS};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// How long a response shows that a peer is alive. A busy publisher thus waits for few round trips.
const RESPONSE_VALIDITY: Duration = Duration::from_millis(20);

/// When each peer was last found to respond. See [`needs_responsive_peer`].
#[derive(Default)]
pub(crate) struct RecentResponses(Mutex<BTreeMap<NodeId, Instant>>);

impl RecentResponses {
    pub(crate) fn record(&self, peer: NodeId) {
        let mut responses = self.0.lock();
        responses.retain(|_, at| at.elapsed() < RESPONSE_VALIDITY);
        responses.insert(peer, Instant::now());
    }

    pub(crate) fn contains(&self, peer: NodeId) -> bool {
        self.0.lock().get(&peer).is_some_and(|at| at.elapsed() < RESPONSE_VALIDITY)
    }
}

/// Returns true if the peer must be known to respond before it is sent the message.
///
/// If a peer fails before it confirms a message, another member of the shared subscription gets it, perhaps as a second
/// copy. This keeps QoS 2 messages from a peer that has stopped responding already.
pub(crate) fn needs_responsive_peer(qos: QoS, recipients: &NodeDelivery) -> bool {
    qos == QoS::ExactlyOnce && !recipients.groups.is_empty()
}

/// Builds the pending acknowledgements for a message. An entry of `receipts` is `None` if that peer is no longer live.
pub(crate) fn pending_acks(peers: Vec<(NodeId, NodeDelivery)>, receipts: Vec<Option<PendingReceipt>>) -> PendingAcks {
    PendingAcks { nodes: peers.len(), acks: Box::pin(collect_acks(peers, receipts)) }
}

/// Waits until every peer has responded to a message or is no longer live, and combines the responses.
async fn collect_acks(peers: Vec<(NodeId, NodeDelivery)>, receipts: Vec<Option<PendingReceipt>>) -> PeerAcks {
    let mut unserved = Vec::new();
    let mut rejected = false;
    let mut unmatched = !peers.is_empty();
    if Mutant::AcknowledgedBeforePeerReceipt.is_on() {
        return PeerAcks::default();
    }

    for ((peer, recipients), pending_receipt) in peers.into_iter().zip(receipts) {
        // `receipt` is `None` if the peer is no longer live.
        let receipt = match pending_receipt {
            Some(pending_receipt) => pending_receipt.wait_for_receipt().await,
            None => None,
        };

        // The message counts as having no subscriber only if every peer reports that. A peer that died may have
        // delivered it. If the message was sent twice, the response says nothing about the first copy.
        unmatched &= match &receipt {
            Some((response, was_possibly_resent)) => !was_possibly_resent && is_unmatched(response),
            None => false,
        };

        let response = receipt.map(|(response, _)| response);
        rejected |= response.as_ref().is_some_and(is_rejection);

        // Collect the shared subscriptions that this peer has not served, so that the caller can try other members.
        let client_hash = recipients.client_hash;
        for group in failed_groups(recipients, response.as_ref()) {
            let tried = BTreeSet::from([Destination::Peer(peer)]);
            unserved.push(UnservedGroup { group, tried, client_hash });
        }
    }

    PeerAcks { unserved, rejected, unmatched }
}
