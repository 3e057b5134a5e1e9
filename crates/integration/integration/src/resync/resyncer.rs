//! Works through the resyncs of one partition, no faster than each sink delivers the pages.

use super::eligible_sinks;
use crate::{feed_records, group_spools::GroupSpools, leader::GroupLeader};
use rollcall_contracts::wall_clock;
use rollcall_inbox::{Export, Resync, ResyncAction, ResyncKind, ResyncUpdate, Spool, SpoolId};
use rollcall_presence::{ClientSelection, FeedEntry, LAST_TRANSITIONS_MAX};
use rollcall_raft::ResyncPage;
use rollcall_types::{FeedPosition, PartitionId, Record};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// The minimum time between two pages of one partition.
pub(crate) const PAGE_INTERVAL: Duration = Duration::from_millis(200);
/// Limits how long another group can delay this partition's events.
const SPOOL_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const PAGE_BYTES_MAX: u64 = 256 << 10;
/// One page from each partition takes at most this fraction of the sink's spool.
const SPOOL_SHARE_DIVISOR: u64 = 10;

/// The last page that a sink got.
struct SentPage {
    at: Instant,
    spool_number: u64,
    first_sequence: u64,
    /// Alternates between listed clients and the scan, so that neither waits for the other.
    was_listed: bool,
}

pub(crate) struct Resyncer {
    leader: GroupLeader,
    partition: PartitionId,
    /// With its sink.
    page: Option<(Arc<str>, ResyncPage)>,
    /// By [`ResyncKind::key`].
    sent: BTreeMap<Arc<str>, SentPage>,
}

impl Resyncer {
    pub(crate) fn new(leader: GroupLeader, partition: PartitionId) -> Self {
        Resyncer { leader, partition, page: None, sent: BTreeMap::new() }
    }

    /// Call this for each entry that the cursor passes.
    pub(crate) fn observe(&mut self, entry: &Arc<FeedEntry>) {
        if let Some((_, page)) = &mut self.page {
            page.observe(entry);
        }
    }

    /// Call this when the cursor skips entries.
    pub(crate) fn discard_page(&mut self) {
        self.page = None;
    }

    /// Returns records and their progress, which the caller must store before any event after `cursor`.
    pub(crate) async fn next_page(&mut self, cursor: FeedPosition) -> Option<(Vec<Export>, ResyncUpdate)> {
        let node = self.leader.node.clone();
        let partition = self.partition;

        if self.page.is_none() {
            let mut waiting = self.waiting_keys();
            if waiting.is_empty() {
                return None;
            }

            let is_unknown = |key: &str| !node.sinks.load().contains_key(&ResyncKind::parse_key(key).1);
            let unknown = waiting.iter().find(|sink| is_unknown(sink)).cloned();
            if let Some(sink) = unknown {
                // The request may be for a sink that this node does not know yet.
                let is_obsolete = node.catch_up.include_committed().await && is_unknown(&sink);
                return is_obsolete
                    .then_some((Vec::new(), ResyncUpdate { partition, sink, action: ResyncAction::Cancel }));
            }

            // The others wait until a rule selects their events.
            let eligible = ResyncKind::ALL.map(|kind| eligible_sinks(&node, kind));
            waiting.retain(|key| {
                let (kind, sink) = ResyncKind::parse_key(key);
                eligible[kind as usize].contains(&sink)
            });

            let (key, selection) = self.choose(waiting).await?;
            let (kind, sink) = ResyncKind::parse_key(&key);
            self.page = Some((sink, node.replication.queries().resync_page(partition, kind, selection).await.ok()?));
        }

        let (sink, page) = self.page.take_if(|(_, page)| page.is_due(cursor))?;
        let spool = self.spool_of(&sink).await?;

        // Without its rule, the page would count as exported although it has no records.
        eligible_sinks(&node, page.kind).contains(&sink).then_some(())?;

        let (exports, count) = self.plan(&sink, &page)?;
        let action = page.progress(count)?;
        if matches!(action, ResyncAction::Scanned { next: None, .. }) {
            let what = match page.kind {
                ResyncKind::Statuses => "the status of all clients again",
                ResyncKind::Alerts => "the open alerts again",
                ResyncKind::Wills => "the wills of offline clients again",
                ResyncKind::GapNotice => "a gap notice",
            };
            tracing::info!(sink = &*sink, %partition, "exported {what}");
        }

        let was_listed = matches!(page.selection, ClientSelection::Listed(_));
        let sent = SentPage {
            at: Instant::now(),
            spool_number: spool.number,
            first_sequence: spool.tail.sequence,
            was_listed,
        };

        let key = page.kind.key(&sink);
        self.sent.insert(key.clone(), sent);
        Some((exports, ResyncUpdate { partition, sink: key, action }))
    }

    fn waiting_keys(&mut self) -> Vec<Arc<str>> {
        let waiting: Vec<_> =
            self.leader.inspect(|spools| spools.resyncs().of(self.partition).map(|(key, _)| key.clone()).collect());
        self.sent.retain(|key, _| waiting.contains(key));
        waiting
    }

    /// Chooses a gap notice or else the resync that has waited longest, and its next clients.
    async fn choose(&self, waiting: Vec<Arc<str>>) -> Option<(Arc<str>, ClientSelection)> {
        let mut ready = Vec::new();
        for key in waiting {
            if self.is_ready(&key).await {
                ready.push(key);
            }
        }

        let is_notice = |key: &str| ResyncKind::parse_key(key).0 == ResyncKind::GapNotice;
        let key = ready.into_iter().min_by_key(|key| (!is_notice(key), self.sent.get(key).map(|sent| sent.at)))?;
        let was_listed = self.sent.get(&key).is_some_and(|sent| sent.was_listed);
        let selection = self.leader.inspect(|spools| {
            let (_, Resync { clients, scan }) = spools.resyncs().of(self.partition).find(|(name, _)| **name == key)?;
            Some(match scan {
                Some(scan) if was_listed || clients.is_empty() => ClientSelection::After(scan.after.clone()),
                _ => ClientSelection::Listed(clients.iter().take(LAST_TRANSITIONS_MAX).cloned().collect()),
            })
        })?;

        Some((key, selection))
    }

    /// Returns true if the sink has free space and has reached its last page, so that at most two delay newer records.
    async fn is_ready(&self, key: &str) -> bool {
        let name = &ResyncKind::parse_key(key).1;
        let Some(spool) = self.spool_of(name).await else { return false };
        let node = &self.leader.node;

        // The last delivered record stays pending until the next page arrives.
        let is_reached =
            |sent: &SentPage| sent.spool_number != spool.number || spool.head.sequence + 1 >= sent.first_sequence;
        self.sent.get(key).is_none_or(is_reached)
            && node.sinks.load().get(name).is_some_and(|sink| !node.broker.exporter.is_full(name, sink, false))
    }

    /// Returns the spool that gets the pages. For a sink with a single connection, it may be in another group.
    async fn spool_of(&self, name: &Arc<str>) -> Option<Spool> {
        let node = &self.leader.node;
        let id = SpoolId::Sink(name.clone());
        match node.broker.exporter.pinned_group(&id) {
            Some(group) if group != self.leader.group => {
                Some(timeout(SPOOL_QUERY_TIMEOUT, GroupSpools::of(node, group)).await.ok()?.ok()?.get(&id))
            }
            _ => Some(self.leader.spool(&id)),
        }
    }

    /// Returns the records for the first clients of the page, and the number of their items. They cost no quota,
    /// because they would take it from the devices that return after a restore.
    fn plan(&self, sink: &Arc<str>, page: &ResyncPage) -> Option<(Vec<Export>, usize)> {
        let node = &self.leader.node;
        let id = SpoolId::Sink(sink.clone());
        let limit = node.broker.exporter.spool_limit(sink, node.sinks.load().get(sink)?);
        let partitions = u64::from(node.replication.groups().topology().partitions.max(1));
        let bytes_max = PAGE_BYTES_MAX.min(limit / SPOOL_SHARE_DIVISOR / partitions);

        let mut exports = Vec::new();
        let mut bytes = 0;
        let mut count = 0;

        // A spool's first export names its stream. The old time of an alert would repeat a name from before a restore.
        let unix_ms = wall_clock().unix_ms();
        // Returns false if the spool is full.
        let mut add = |records: Vec<Record>| {
            let planned = records.iter().filter_map(|record| feed_records::plan(node, record));
            let planned = Vec::from_iter(planned.flat_map(|planned| planned.exports));
            if bytes > bytes_max || planned.iter().any(|export| export.dropped.contains(&id)) {
                return false;
            }

            for export in planned.into_iter().filter(|export| export.spools.contains(&id)) {
                bytes += export.record.spool_bytes();
                exports.push(Export { record: export.record, unix_ms, spools: vec![id.clone()], dropped: Vec::new() });
            }

            true
        };

        if page.kind == ResyncKind::GapNotice {
            add(vec![feed_records::of_gap(node, None)?]).then_some(())?;
        }

        let will_bound = self.leader.inspect(|spools| spools.resyncs().will_bound(self.partition, sink));
        let is_missed = |will: &&FeedEntry| Some(will.position) > will_bound;

        // The progress is a client id, so the alerts of one client stay together.
        for items in page.found.clients.chunk_by(|one, next| one.0 == next.0) {
            let records = items.iter().filter_map(|(client_id, last)| match page.kind {
                ResyncKind::Statuses => feed_records::of_status(node, self.partition, client_id, last.as_deref()),
                ResyncKind::Alerts => feed_records::of_open_alert(node, self.partition, last.as_deref()?),
                ResyncKind::Wills => {
                    feed_records::of_last_will(node, self.partition, last.as_deref().filter(is_missed)?)
                }
                ResyncKind::GapNotice => None,
            });

            if !add(records.collect()) {
                break;
            }

            count += items.len();
        }

        Some((exports, count))
    }
}
