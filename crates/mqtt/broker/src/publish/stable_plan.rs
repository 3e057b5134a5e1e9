//! Sends every copy of a QoS 2 will or republished message to the same shared destinations, which keep only the first.

use rollcall_contracts::{FanOut, NodeDelivery};

/// Returns `plan` with the destinations that `stable` has for shared subscriptions.
pub(super) fn with_shared_destinations(mut plan: FanOut, stable: FanOut, client_hash: u64) -> FanOut {
    plan.local = NodeDelivery { client_hash, ..stable.local };
    plan.peers.retain_mut(|(_, part)| {
        part.groups.clear();
        part.plain
    });
    plan.inboxes.retain_mut(|(_, to)| {
        to.shared.clear();
        to.plain
    });
    for (node, part) in stable.peers.into_iter().filter(|(_, part)| !part.groups.is_empty() || part.except.is_some()) {
        match plan.peers.binary_search_by_key(&node, |(node, _)| *node) {
            Ok(index) => plan.peers[index].1 = NodeDelivery { plain: true, client_hash, ..part },
            Err(index) => plan.peers.insert(index, (node, NodeDelivery { plain: false, client_hash, ..part })),
        }
    }
    for (group, mut to) in stable.inboxes.into_iter().filter(|(_, to)| !to.shared.is_empty()) {
        match plan.inboxes.binary_search_by_key(&group, |(group, _)| *group) {
            Ok(index) => {
                plan.inboxes[index].1.shared = to.shared;
                plan.inboxes[index].1.choice = to.choice;
            }
            Err(index) => {
                to.plain = false;
                plan.inboxes.insert(index, (group, to));
            }
        }
    }
    plan
}
