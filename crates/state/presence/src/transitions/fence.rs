//! Fencing: one log entry declares incarnations of a node dead and takes all their clients offline.

use crate::{PartitionState, transitions::disconnect::Successor};
use rollcall_types::{DisconnectReason, Incarnation, NodeId};

impl PartitionState {
    /// Declares the node's incarnations up to and including `up_to` dead. A repeated or lower fence has no effect.
    /// Scans all records of the partition.
    pub(crate) fn fence(&mut self, node: NodeId, up_to: Incarnation) {
        if self.fences.get(&node).is_some_and(|fenced| *fenced >= up_to) {
            return;
        }
        self.fences.insert(node, up_to);
        // Every operation of a fenced incarnation is rejected, so its sequence numbers are no longer needed.
        self.numbers.retain(|owner, _| owner.node != node || owner.incarnation > up_to);
        self.watches.by_watcher.retain(|owner, _| owner.node != node || owner.incarnation > up_to);
        self.takeover_wills.fence(|owner| owner.node == node && owner.incarnation <= up_to);
        let (records, mut endings) = self.split_for_disconnect();
        records.for_each_mut(|client_id, record| {
            if record.online() && record.owner.node == node && record.owner.incarnation <= up_to {
                endings.end_claim(client_id, record, DisconnectReason::NodeLost, Successor::NoneAfterNodeLoss);
            }
        });
    }
}
