//! Stores wills, events and resync pages in the groups that their sinks are pinned to, before the feed offset moves.
//! Those groups compare feed positions, so a repeated or late write adds no event and no older status.

use crate::leader::{GroupLeader, RETRY_DELAY};
use rollcall_contracts::InboxLog as _;
use rollcall_export::PlannedExports;
use rollcall_inbox::{Export, InboxMaintenance, Outcome, PinnedChange, ResyncUpdate, SpoolChange, SpoolId};
use rollcall_types::{FeedPosition, InboxGroup, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::sleep;

/// The records of one batch of feed entries that belong in other groups.
#[derive(Default)]
pub(crate) struct PinnedEvents {
    by_group: BTreeMap<InboxGroup, Vec<(FeedPosition, Vec<Export>)>>,
    full: BTreeSet<SpoolId>,
}

impl PinnedEvents {
    /// Takes the records of one entry, and returns those that stay in the leader's group.
    pub(crate) fn add(
        &mut self,
        leader: &GroupLeader,
        position: FeedPosition,
        mut exports: Vec<Export>,
    ) -> Vec<Export> {
        exports.iter_mut().for_each(|export| self.keep_dropping(export));
        let planned = PlannedExports { group: leader.group, exports };
        let Some((own, others)) = leader.node.broker.exporter.split(&planned) else { return planned.exports };
        for other in others {
            self.by_group.entry(other.group).or_default().push((position, other.exports));
        }
        own.exports
    }

    /// A spool stays full for the rest of the batch. Otherwise its high-water mark could pass a dropped event before
    /// the drop is committed, and the next leader would neither store nor count that event.
    fn keep_dropping(&mut self, export: &mut Export) {
        export.dropped.extend(export.spools.iter().filter(|id| self.full.contains(*id)).cloned());
        export.spools.retain(|id| !self.full.contains(id));
        self.full.extend(export.dropped.iter().cloned());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_group.is_empty()
    }

    pub(crate) async fn store(self, leader: &GroupLeader, partition: PartitionId) {
        for (group, entries) in self.by_group {
            change_group(leader, group, PinnedChange::Events { partition, entries }).await;
        }
    }
}

/// Stores a page in `group`, and then its progress. If either fails, the resync reads these clients again.
pub(crate) async fn store_page(
    leader: &GroupLeader,
    group: InboxGroup,
    cursor: FeedPosition,
    exports: Vec<Export>,
    update: ResyncUpdate,
) {
    let partition = update.partition;
    let spool = SpoolId::Sink(update.sink_name());
    let revision = leader.inspect(|spools| spools.page_revision(partition));
    if change_group(leader, group, PinnedChange::Page { partition, cursor, spool, exports }).await {
        leader.try_change(SpoolChange::Pinned(PinnedChange::Progress { revision, update })).await;
    }
}

/// Repeats the change until it has an outcome, or the term is over. Returns false if its precondition failed.
async fn change_group(leader: &GroupLeader, group: InboxGroup, change: PinnedChange) -> bool {
    let step = InboxMaintenance::Spool(Box::new(SpoolChange::Pinned(change)));
    loop {
        leader.stop_if_deposed().await;
        if let Ok(outcome) = leader.node.replication.inboxes().propose_maintenance(group, step.clone()).await {
            return outcome == Outcome::Done;
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::EncodedRecord;
    use std::sync::Arc;

    #[test]
    fn a_batch_stores_nothing_behind_a_dropped_event() {
        let export = |spools: &[&str], dropped: &[&str]| Export {
            record: Arc::new(EncodedRecord(vec![1])),
            unix_ms: 0,
            spools: spools.iter().map(|name| SpoolId::Sink((*name).into())).collect(),
            dropped: dropped.iter().map(|name| SpoolId::Sink((*name).into())).collect(),
        };

        let mut batch = PinnedEvents::default();
        let mut later = export(&["a", "b"], &[]);
        batch.keep_dropping(&mut export(&["a"], &["b"]));
        batch.keep_dropping(&mut later);
        assert_eq!(later, export(&["a"], &["b"]));
    }
}
