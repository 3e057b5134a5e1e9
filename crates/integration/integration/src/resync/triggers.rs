//! Requests the resyncs that follow from the rules and the dead letters of one inbox group.

use super::{StatusRules, clients_of, propose, requests_for, status_sinks};
use crate::{Integration, leader::GroupLeader, shared::CHECK_INTERVAL};
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{
    Advance, InboxMaintenance, PinnedChange, ResyncAction, ResyncUpdate, SinkSpools, SpoolChange, SpoolId,
};
use rollcall_types::{InboxGroup, PartitionId};
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::sleep;

/// The size of one sink's dead letters that one check reads.
const READ_BYTES_MAX: usize = 256 << 10;

pub(crate) async fn run(leader: &GroupLeader) {
    let partitions = (0..leader.node.replication.groups().topology().partitions).map(PartitionId);
    let others: Vec<_> = partitions.filter(|one| InboxGroup::for_partition(*one) != leader.group).collect();
    tokio::join!(watch_rules(leader), watch_dead_letters(leader, &others));
}

async fn watch_rules(leader: &GroupLeader) {
    loop {
        // A new leader may have older rules than its predecessor had.
        if StatusRules::of(&leader.node).change(leader).is_some() && leader.node.catch_up.include_committed().await {
            StatusRules::of(&leader.node).store(leader).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Offsets in a sink's dead letters. A letter is due once the target has accepted a later record, because an earlier
/// resync would probably fail too. The next leader starts again from the first letter.
#[derive(Default)]
struct LetterCursor {
    handled: u64,
    due: u64,
    last_tail: u64,
    last_delivered: u64,
}

impl LetterCursor {
    fn observe(&mut self, tail: u64, delivered: u64) {
        if delivered > self.last_delivered {
            self.due = self.last_tail;
        }
        self.last_tail = tail;
        self.last_delivered = delivered;
    }
}

async fn watch_dead_letters(leader: &GroupLeader, other_partitions: &[PartitionId]) {
    // By spool number, which differs for a sink that is created again.
    let mut cursors: BTreeMap<u64, LetterCursor> = BTreeMap::new();
    loop {
        cursors.retain(|number, _| leader.inspect(|spools| spools.with_number(*number).is_some()));
        for sink in status_sinks(&leader.node) {
            forward_requests(leader, &sink, other_partitions).await;
            request_due(leader, &sink, &mut cursors).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn request_due(leader: &GroupLeader, sink: &Arc<str>, cursors: &mut BTreeMap<u64, LetterCursor>) -> Option<()> {
    let mut dead = leader.spool(&SpoolId::DeadLetters(sink.clone()));
    let cursor = cursors.entry(dead.number).or_default();
    cursor
        .observe(dead.tail.offset, leader.inspect(|spools| SinkSpools::of(spools.all(), sink).delivered_and_removed()));

    let from = cursor.handled.max(dead.head.offset);
    (from < cursor.due).then_some(())?;
    dead.tail.offset = cursor.due;

    let letters = leader.read(&dead, from, READ_BYTES_MAX).await.ok()?;
    for update in requests_for(&leader.node, sink, clients_of(&letters, false)) {
        request_or_scan(&leader.node, update).await?;
    }

    cursor.handled = from + letters.iter().map(|letter| letter.spool_bytes()).sum::<u64>();
    Some(())
}

/// A sink with a single connection has all its dead letters in one group. That group stores the requests of a retry or
/// a deletion atomically with it, and this moves them to the groups of their partitions.
async fn forward_requests(leader: &GroupLeader, sink: &Arc<str>, partitions: &[PartitionId]) -> Option<()> {
    let id = SpoolId::DeadLetters(sink.clone());
    let dead = leader.spool(&id);
    let mut forwarded = Vec::new();
    for &partition in partitions {
        let stored = leader.inspect(|spools| {
            spools.resyncs().of(partition).find(|(name, _)| *name == sink).map(|(_, resync)| resync.clone())
        });
        let Some(resync) = stored else { continue };
        let update = |action| ResyncUpdate { partition, sink: sink.clone(), action };

        // The progress of a page from before the retry would remove these requests.
        let invalidate =
            InboxMaintenance::Spool(Box::new(SpoolChange::Pinned(PinnedChange::InvalidatePages(partition))));
        let group = InboxGroup::for_partition(partition);
        leader.node.replication.inboxes().propose_maintenance(group, invalidate).await.ok()?;

        if resync.scan.is_some() {
            request_or_scan(&leader.node, update(ResyncAction::RequestAll)).await?;
        }

        request_or_scan(&leader.node, update(ResyncAction::Request(Vec::from_iter(resync.clients)))).await?;
        forwarded.push(update(ResyncAction::Cancel));
    }

    (!forwarded.is_empty()).then_some(())?;

    // This fails if more dead letters were removed meanwhile, so that their requests stay.
    let unchanged = Advance { spool: id, number: dead.number, from: dead.head, to: dead.head, moved: Vec::new() };
    leader.try_change(SpoolChange::Advance(unchanged).with_resyncs(forwarded)).await?.then_some(())
}

/// Requests a scan instead if too many listed clients are waiting.
async fn request_or_scan(node: &Integration, update: ResyncUpdate) -> Option<()> {
    if !propose(node, update.clone()).await.ok()? {
        propose(node, ResyncUpdate { action: ResyncAction::RequestAll, ..update }).await.ok()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_are_due_only_after_a_later_delivery() {
        let mut cursor = LetterCursor::default();
        let due = [(100, 5), (200, 5), (300, 6), (300, 6), (300, 7)].map(|(tail, delivered)| {
            cursor.observe(tail, delivered);
            cursor.due
        });
        assert_eq!(due, [0, 0, 200, 200, 300]);
    }
}
