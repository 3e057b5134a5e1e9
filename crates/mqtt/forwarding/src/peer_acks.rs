//! Combines the responses of the peers to one message.

use crate::stream_items::{failed_groups, is_rejection, is_unmatched};
use rollcall_contracts::{NodeDelivery, PeerAcks, PendingAcks, UnservedGroup, mutants::Mutant};
use rollcall_mesh::PendingReceipt;
use rollcall_types::{Destination, NodeId, QoS};
use std::collections::BTreeSet;

/// Returns true if the peer must be known to respond before it is sent the message.
///
/// A peer that fails may have delivered its last messages. Another member of a shared subscription must not get such a
/// message at QoS 2, so that would lose every message that was sent to the peer between its failure and its fence.
pub(crate) fn needs_responsive_peer(qos: QoS, recipients: &NodeDelivery) -> bool {
    qos == QoS::ExactlyOnce && !recipients.groups.is_empty()
}

/// Builds the pending acknowledgements for a message. An entry of `receipts` is `None` if that peer is no longer live.
pub(crate) fn pending_acks(
    qos: QoS,
    peers: Vec<(NodeId, NodeDelivery)>,
    receipts: Vec<Option<PendingReceipt>>,
) -> PendingAcks {
    PendingAcks { nodes: peers.len(), acks: Box::pin(collect_acks(qos, peers, receipts)) }
}

/// Waits until every peer has responded to a message or is no longer live, and combines the responses.
async fn collect_acks(qos: QoS, peers: Vec<(NodeId, NodeDelivery)>, receipts: Vec<Option<PendingReceipt>>) -> PeerAcks {
    let mut unserved = Vec::new();
    let mut rejected = false;
    let mut unmatched = !peers.is_empty();
    if Mutant::AcknowledgedBeforePeerReceipt.is_on() {
        return PeerAcks::default();
    }

    for ((peer, recipients), pending_receipt) in peers.into_iter().zip(receipts) {
        // `receipt` is `None` if the peer is no longer live.
        let was_sent = pending_receipt.is_some();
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

        // The message shares the fate of the clean session's queue on that peer.
        if was_sent && response.is_none() && needs_responsive_peer(qos, &recipients) {
            continue;
        }

        // Collect the shared subscriptions that this peer has not served, so that the caller can try other members.
        let client_hash = recipients.client_hash;
        for group in failed_groups(recipients, response.as_ref()) {
            let tried = BTreeSet::from([Destination::Peer(peer)]);
            unserved.push(UnservedGroup { group, tried, client_hash });
        }
    }

    PeerAcks { unserved, rejected, unmatched }
}
