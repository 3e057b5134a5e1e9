//! The metrics of sinks and sources. Only a group's leader reports its gauges, so a sum over all nodes counts it once.

use crate::{Clock, compaction_mark, leader::GroupLeader};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use rollcall_inbox::{Health, SinkSpools, Spool, SpoolId};
use rollcall_types::PartitionId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const SINK_RECORDS: &str = "rollcall_sink_records_total";
const SINK_PENDING: &str = "rollcall_sink_pending_records";
const SINK_DEAD_LETTERS: &str = "rollcall_sink_dead_letters";
const SINK_SPOOL_BYTES: &str = "rollcall_sink_spool_bytes";
const SINK_SPOOL_LIMIT: &str = "rollcall_sink_spool_limit_bytes";
const SINK_LAG: &str = "rollcall_sink_lag_seconds";
const SINK_FAILING: &str = "rollcall_sink_failing";
const SOURCE_RECORDS: &str = "rollcall_source_records_total";
const SOURCE_DEAD_LETTERS: &str = "rollcall_source_dead_letters";
const SOURCE_FAILING: &str = "rollcall_source_failing";
const EXPORT_STALLED: &str = "rollcall_event_export_stalled";
const HISTORY_BYTES: &str = "rollcall_history_bytes";

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn describe() {
    describe_counter!(SINK_RECORDS, Unit::Count, "records by sink and result: delivered, dead, dropped or expired");
    describe_gauge!(SINK_PENDING, Unit::Count, "records that wait for a sink, by inbox group");
    describe_gauge!(SINK_DEAD_LETTERS, Unit::Count, "dead letters of a sink, by inbox group");
    describe_gauge!(SINK_SPOOL_BYTES, Unit::Bytes, "size of a sink's pending records and dead letters, by inbox group");

    describe_gauge!(
        SINK_SPOOL_LIMIT,
        Unit::Bytes,
        "the limit for a sink's spool, which applies to all groups together"
    );

    describe_gauge!(SINK_LAG, Unit::Seconds, "age of the oldest record that waits for a sink, by inbox group");
    describe_gauge!(SINK_FAILING, Unit::Count, "1 while a sink cannot deliver, by inbox group");
    describe_counter!(SOURCE_RECORDS, Unit::Count, "records by source and result: published or dropped");
    describe_gauge!(SOURCE_DEAD_LETTERS, Unit::Count, "dead letters of a source, including those queued for a retry");
    describe_gauge!(SOURCE_FAILING, Unit::Count, "1 while a source cannot consume or publish");
    describe_gauge!(EXPORT_STALLED, Unit::Count, "1 while the export of a partition's wills and events is stalled");
    describe_gauge!(HISTORY_BYTES, Unit::Bytes, "size of the message or connection history, by inbox group");
}

pub(crate) fn count_settled(sink: &Arc<str>, delivered: u64, dead: u64, expired: u64) {
    for (result, count) in [("delivered", delivered), ("dead", dead), ("expired", expired)] {
        counter!(SINK_RECORDS, "sink" => sink.clone(), "result" => result).increment(count);
    }
}

pub(crate) fn count_consumed(source: &Arc<str>, published: u64, dropped: u64) {
    for (result, count) in [("published", published), ("dropped", dropped)] {
        counter!(SOURCE_RECORDS, "source" => source.clone(), "result" => result).increment(count);
    }
}

pub(crate) fn set_export_stalled(partition: PartitionId, is_stalled: bool) {
    gauge!(EXPORT_STALLED, "partition" => partition.to_string()).set(f64::from(is_stalled));
}

/// A gauge's name, and its label besides the group.
type Series = (&'static str, (&'static str, Arc<str>));

/// Sets a gauge to 0 once it is no longer reported, or the term ends.
struct Gauges {
    group: String,
    reported: BTreeSet<Series>,
}

impl Gauges {
    fn replace(&mut self, values: BTreeMap<Series, u64>) {
        let ended: Vec<_> =
            self.reported.iter().filter(|one| !values.contains_key(one)).map(|one| (one.clone(), 0)).collect();
        self.reported = values.keys().cloned().collect();
        for ((name, (label, of)), value) in values.into_iter().chain(ended) {
            gauge!(name, label => of, "group" => self.group.clone()).set(value as f64);
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.replace(BTreeMap::new());
    }
}

pub(crate) async fn report(leader: &GroupLeader) {
    let group = rollcall_types::GroupId::inbox_group(leader.group).to_string();
    let mut gauges = Gauges { group, reported: BTreeSet::new() };
    let mut oldest_at: BTreeMap<SpoolId, Instant> = BTreeMap::new();
    loop {
        let spools = leader.inspect(|spools| spools.all().clone());
        let mut values = BTreeMap::new();
        oldest_at.retain(|id, _| spools.contains_key(id));
        for (id, spool) in &spools {
            let is_failing = u64::from(matches!(spool.health, Health::Failing(_)));
            let mut set = |name, label, of: &str, value| values.insert((name, (label, Arc::from(of))), value);
            match id {
                SpoolId::Sink(name) => {
                    let own = SinkSpools::of(&spools, name);
                    let limit = leader
                        .node
                        .sinks
                        .load()
                        .get(name)
                        .map_or(0, |sink| leader.node.broker.exporter.spool_limit(name, sink));

                    set(SINK_PENDING, "sink", name, own.pending());
                    set(SINK_DEAD_LETTERS, "sink", name, own.dead.pending_records());
                    set(SINK_SPOOL_BYTES, "sink", name, own.bytes());
                    set(SINK_SPOOL_LIMIT, "sink", name, limit);
                    set(SINK_FAILING, "sink", name, is_failing);

                    // While the oldest record cannot be read, the lag grows from its last known value.
                    let oldest = oldest_at.entry(id.clone()).or_insert_with(Instant::now);
                    *oldest = oldest_pending_at(leader, own.oldest(name)).await.unwrap_or(*oldest);
                    set(SINK_LAG, "sink", name, oldest.elapsed().as_secs());

                    // Creates the series, which the ledger of losses increments.
                    counter!(SINK_RECORDS, "sink" => name.clone(), "result" => "dropped").increment(0);
                    count_settled(name, 0, 0, 0);
                }
                SpoolId::Source(name) => {
                    let dead = spools.get(&SpoolId::SourceDeadLetters(name.clone())).map_or(0, Spool::pending_records);
                    set(SOURCE_DEAD_LETTERS, "source", name, dead + spool.pending_records());

                    let is_enabled = leader.node.sources.load().get(name).is_some_and(|source| source.enabled);
                    set(SOURCE_FAILING, "source", name, u64::from(is_enabled && spool.health != Health::Connected));
                }
                SpoolId::MessageHistory => _ = set(HISTORY_BYTES, "history", "messages", spool.pending_bytes()),
                SpoolId::ConnectionHistory => _ = set(HISTORY_BYTES, "history", "connections", spool.pending_bytes()),
                SpoolId::DeadLetters(_)
                | SpoolId::Retries(_)
                | SpoolId::RetryKeys(_)
                | SpoolId::SourceDeadLetters(_) => {}
            }
        }

        gauges.replace(values);
        sleep(REPORT_INTERVAL).await;
    }
}

/// Returns the arrival of the oldest pending record, or the current time if there is none.
async fn oldest_pending_at(leader: &GroupLeader, (id, spool): (SpoolId, &Spool)) -> Option<Instant> {
    if spool.head == spool.tail {
        return Some(Instant::now());
    }
    let moved = compaction_mark::moved_oldest(spool).filter(|_| matches!(id, SpoolId::Retries(_)));
    let records =
        timeout(REPORT_INTERVAL, leader.read(spool, moved.unwrap_or(spool.head.offset), 0)).await.ok()?.ok()?;
    Some(Clock::of(&leader.node.replication).ages().received_at(&id.original_record(records.into_iter().next()?)))
}
