//! Answers replicas of the previous release, which agree among themselves on who dispatches a will to the shared
//! subscriptions. Until the cluster adopts storage format 11, a leader of this release dispatches the wills that it reads.

use crate::peers::wire::{StandbyReply, StandbyRequest};
use parking_lot::Mutex;
use rollcall_types::{FeedPosition, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// Per partition. The replicas ask within a second.
const REMEMBERED_MAX: usize = 65_536;

#[derive(Default)]
pub(crate) struct UnowedWills(Mutex<BTreeMap<PartitionId, BTreeSet<FeedPosition>>>);

impl UnowedWills {
    pub(super) fn record_sent(&self, partition: PartitionId, position: FeedPosition) {
        let mut all = self.0.lock();
        let sent = all.entry(partition).or_default();

        sent.insert(position);
        if sent.len() > REMEMBERED_MAX {
            sent.pop_first();
        }
    }

    pub(crate) fn reply(&self, partition: PartitionId, request: &StandbyRequest) -> StandbyReply {
        let all = self.0.lock();
        let sent = all.get(&partition);

        StandbyReply {
            done: sent.map_or_default(|sent| sent.intersection(&request.wanted).copied().collect()),
            busy: Vec::new(),
            contested_through: sent.and_then(BTreeSet::last).copied().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{LogIndex, NodeId};

    #[test]
    fn an_older_replica_is_left_only_the_wills_that_this_node_has_not_sent() {
        let [sent, unsent] = [1, 2].map(|index| FeedPosition { index: LogIndex(index), ordinal: 0 });
        let request = StandbyRequest { from: NodeId(1), term: None, wanted: [sent, unsent].into(), done: Vec::new() };
        let wills = UnowedWills::default();
        wills.record_sent(PartitionId(0), sent);

        assert_eq!(wills.reply(PartitionId(0), &request).done, [sent]);
        assert_eq!(wills.reply(PartitionId(1), &request).done, []);
    }
}
