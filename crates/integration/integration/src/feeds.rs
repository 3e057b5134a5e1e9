//! Exports the wills, client events and alerts of one partition. One log entry both stores the records and advances the
//! feed offset, so each is exported exactly once across leader changes.

use crate::{
    bridge::{PinnedEvents, store_page},
    coverage, feed_records,
    leader::{GroupLeader, RETRY_DELAY},
    resync::{self, PAGE_INTERVAL, Resyncer, StatusRules},
};
use rollcall_contracts::{Loss, LossReason, LossSubject, MissingEvents};
use rollcall_inbox::{Export, ResyncAction, ResyncUpdate, SpoolChange, SpoolId};
use rollcall_presence::Transition;
use rollcall_raft::{FeedRead, read_feed};
use rollcall_types::{ClientId, FeedPosition, PartitionId, Record};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout_at};

/// The size of one proposal. The entry that reaches it is still included.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// How long the offset may remain uncommitted after entries that nothing selects.
const OFFSET_COMMIT_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn run(leader: GroupLeader, partition: PartitionId) {
    loop {
        let stored = leader.inspect(|spools| spools.feed_offsets().get(&partition).copied());
        if let Some(cursor) = stored.or_else(|| leader.node.feed_start(partition)) {
            let resyncer = Resyncer::new(leader.clone(), partition);
            FeedExport { leader: leader.clone(), partition, stored, cursor, commit_at: None, resyncer }.follow().await;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Its methods return `None` when the stored offset is uncertain.
struct FeedExport {
    leader: GroupLeader,
    partition: PartitionId,
    stored: Option<FeedPosition>,
    cursor: FeedPosition,
    commit_at: Option<Instant>,
    resyncer: Resyncer,
}

impl FeedExport {
    async fn follow(mut self) -> Option<Infallible> {
        let node = self.leader.node.clone();
        let mut resync_at = Instant::now();
        loop {
            if self.stored.is_none() || self.commit_at.is_some_and(|due| due <= Instant::now()) {
                self.commit(Vec::new(), Vec::new()).await?;
            }

            let mut reading = pin!(read_feed(node.replication.groups(), self.partition, self.cursor));
            let read = loop {
                if resync_at <= Instant::now() {
                    if let Some((exports, update)) = self.resyncer.next_page(self.cursor).await {
                        self.commit_page(exports, update).await?;
                    }
                    resync_at = Instant::now() + PAGE_INTERVAL;
                }

                if let Ok(read) = timeout_at(resync_at, &mut reading).await {
                    break read;
                }
            };

            match read {
                Some(read) if read.gap => self.export_gap(read.last).await?,
                Some(read) => self.export_entries(&read).await?,
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Stores the records, and the cursor as the new offset.
    async fn commit(&mut self, exports: Vec<Export>, updates: Vec<ResyncUpdate>) -> Option<()> {
        let through = Some(self.cursor);
        let change = SpoolChange::Feed { partition: self.partition, after: self.stored, through, exports };
        self.leader.try_change(change.with_resyncs(updates)).await?.then_some(())?;
        self.stored = through;
        self.commit_at = None;
        Some(())
    }

    async fn commit_page(&mut self, exports: Vec<Export>, update: ResyncUpdate) -> Option<()> {
        let pinned = self.leader.node.broker.exporter.pinned_group(&SpoolId::Sink(update.sink_name()));
        let Some(group) = pinned.filter(|group| *group != self.leader.group) else {
            return self.commit(exports, vec![update]).await;
        };
        store_page(&self.leader, group, self.cursor, exports, update).await;
        Some(())
    }

    async fn export_gap(&mut self, to: FeedPosition) -> Option<()> {
        let node = &self.leader.node;
        let partition = self.partition;
        tracing::warn!(%partition, "wills and events expired before the rules and the history received them");
        coverage::report_missed_events(&self.leader).await?;

        let has_sinks = !node.sinks.load().is_empty();
        node.broker.losses.record(Loss::new(LossReason::FeedGap, LossSubject::Unknown), has_sinks.into());

        let exports = self.plan(feed_records::of_gap(node, MissingEvents { partition, from: Some(self.cursor), to }));
        let updates = resyncs_after_gap(partition, resync::status_sinks(node));
        let mut pinned = PinnedEvents::default();
        let exports = pinned.add(&self.leader, to, exports);

        pinned.store(&self.leader, partition).await;
        self.resyncer.discard_page();
        self.cursor = to;
        self.commit(exports, updates).await
    }

    /// Exports as many of the entries as fit into one proposal.
    async fn export_entries(&mut self, read: &FeedRead) -> Option<()> {
        let mut exports = Vec::new();
        let mut pinned = PinnedEvents::default();
        let mut bytes = 0;
        let mut dropped: BTreeMap<SpoolId, Vec<ClientId>> = BTreeMap::new();
        let rules_before = StatusRules::of(&self.leader.node);
        self.cursor = read.last.max(self.cursor);

        for entry in &read.entries {
            self.commit_at.get_or_insert_with(|| Instant::now() + OFFSET_COMMIT_DELAY);
            let planned = self.plan(feed_records::of_entry(&self.leader.node, self.partition, entry));
            bytes += planned.iter().map(Export::bytes).sum::<usize>();

            let planned = pinned.add(&self.leader, entry.position, planned);
            self.resyncer.observe(entry);
            if matches!(entry.transition, Transition::Connected | Transition::Disconnected(_)) {
                for spool in planned.iter().flat_map(|export| &export.dropped) {
                    let clients = dropped.entry(spool.clone()).or_default();
                    if clients.last() != Some(&entry.client_id) {
                        bytes += entry.client_id.as_str().len();
                        clients.push(entry.client_id.clone());
                    }
                }
            }

            exports.extend(planned);
            if bytes >= BATCH_BYTES_MAX {
                self.cursor = entry.position;
                break;
            }
        }

        if !read.entries.is_empty() {
            // The offset must not pass events that a paused rule has missed before their resync is stored.
            let rules_after = StatusRules::of(&self.leader.node);
            rules_before.store(&self.leader).await?;
            rules_after.store(&self.leader).await?;
        }

        if exports.is_empty() && pinned.is_empty() {
            return Some(());
        }

        pinned.store(&self.leader, self.partition).await;
        let updates = self.resyncs_for(dropped);
        self.commit(exports, updates).await
    }

    fn resyncs_for(&self, mut dropped: BTreeMap<SpoolId, Vec<ClientId>>) -> Vec<ResyncUpdate> {
        if dropped.is_empty() {
            return Vec::new();
        }

        let updates = resync::status_sinks(&self.leader.node).into_iter().filter_map(|sink| {
            let action = ResyncAction::Request(dropped.remove(&SpoolId::Sink(sink.clone()))?);
            Some(ResyncUpdate { partition: self.partition, sink, action })
        });

        updates.collect()
    }

    fn plan(&self, record: Option<Record>) -> Vec<Export> {
        let node = &self.leader.node;
        let Some(planned) = record.and_then(|record| feed_records::plan(node, &record)) else {
            return Vec::new();
        };
        node.broker.exporter.charge(&planned);
        planned.exports
    }
}

/// A gap may have held events of any client of the partition.
fn resyncs_after_gap(partition: PartitionId, sinks: BTreeSet<Arc<str>>) -> Vec<ResyncUpdate> {
    sinks.into_iter().map(|sink| ResyncUpdate { partition, sink, action: ResyncAction::RequestAll }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_starts_a_scan_of_its_partition_for_each_status_sink() {
        let partition = PartitionId(3);
        let sinks = ["a", "b"].map(Arc::<str>::from);
        let updates = resyncs_after_gap(partition, BTreeSet::from(sinks.clone()));
        assert_eq!(updates, sinks.map(|sink| ResyncUpdate { partition, sink, action: ResyncAction::RequestAll }));
    }
}
