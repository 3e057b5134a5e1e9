//! Sends every copy of a republished message to the same shared destinations, which keep only the first.

use rollcall_contracts::{FanOut, NodeDelivery};

/// Returns `plan` with the destinations that `stable` has for shared subscriptions.
pub(super) fn with_shared_destinations(mut plan: FanOut, stable: FanOut, client_hash: u64) -> FanOut {
    plan.local = NodeDelivery { client_hash, ..stable.local };

    // Remove the plan's own choices, and the destinations that had nothing else.
    plan.peers.retain_mut(|(_, delivery)| {
        delivery.groups.clear();
        delivery.plain
    });
    plan.inboxes.retain_mut(|(_, recipients)| {
        recipients.shared.clear();
        recipients.plain
    });

    // Merge in the stable choices. A destination that is still in the plan has non-shared subscribers.
    for (node, delivery) in
        stable.peers.into_iter().filter(|(_, delivery)| !delivery.groups.is_empty() || delivery.except.is_some())
    {
        match plan.peers.binary_search_by_key(&node, |(node, _)| *node) {
            Ok(index) => plan.peers[index].1 = NodeDelivery { plain: true, client_hash, ..delivery },
            Err(index) => plan.peers.insert(index, (node, NodeDelivery { plain: false, client_hash, ..delivery })),
        }
    }
    for (group, mut recipients) in stable.inboxes.into_iter().filter(|(_, recipients)| !recipients.shared.is_empty()) {
        match plan.inboxes.binary_search_by_key(&group, |(group, _)| *group) {
            Ok(index) => {
                plan.inboxes[index].1.shared = recipients.shared;
                plan.inboxes[index].1.choice = recipients.choice;
            }
            Err(index) => {
                recipients.plain = false;
                plan.inboxes.insert(index, (group, recipients));
            }
        }
    }
    plan
}
