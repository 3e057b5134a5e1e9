//! Exports the wills, client events and alerts of one partition. One log entry both stores the records and advances the
//! feed offset, so each is exported exactly once across leader changes.

use crate::{
    bridge::{PinnedEvents, store_page},
    coverage, feed_records,
    leader::{GroupLeader, RETRY_DELAY},
    resync::{MissedEntries, PAGE_INTERVAL, Resyncer, StatusRules},
};
use rollcall_contracts::{Loss, LossReason, LossSubject, MissingEvents};
use rollcall_inbox::{Export, ResyncUpdate, SpoolChange, SpoolId};
use rollcall_raft::{FeedRead, read_feed};
use rollcall_types::{FeedPosition, PartitionId, Record};
use std::{convert::Infallible, pin::pin, time::Duration};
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

        let missing = MissingEvents { partition, from: Some(self.cursor), to };
        let exports = self.plan(feed_records::of_gap(node, Some(missing)));

        let mut missed = MissedEntries::default();
        missed.add_notice(&exports);
        let mut updates = missed.into_requests(node, partition, self.cursor);
        updates.extend(MissedEntries::requests_after_gap(node, partition, self.cursor));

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
        let mut missed = MissedEntries::default();
        let rules_before = StatusRules::of(&self.leader.node);
        let after = self.cursor;
        self.cursor = read.last.max(after);

        for entry in &read.entries {
            self.commit_at.get_or_insert_with(|| Instant::now() + OFFSET_COMMIT_DELAY);
            let planned = self.plan(feed_records::of_entry(&self.leader.node, self.partition, entry));
            bytes += planned.iter().map(Export::bytes).sum::<usize>();

            let planned = pinned.add(&self.leader, entry.position, planned);
            self.resyncer.observe(entry);
            bytes += missed.add(entry, &planned);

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
        let updates = missed.into_requests(&self.leader.node, self.partition, after);
        self.commit(exports, updates).await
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
