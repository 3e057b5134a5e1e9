//! Lists the records that block a sink, and moves one of them to the dead letters.

use super::connection_test;
use crate::{
    Clock, Integration, compaction_mark, group_spools::GroupSpools, leader::RETRY_DELAY, metrics, placement,
    sink::render::Renderer,
};
use rollcall_contracts::{InboxLog as _, wall_clock};
use rollcall_inbox::{Advance, Deferred, Health, InboxMaintenance, Outcome, SinkSpools, Spool, SpoolChange, SpoolId};
use rollcall_raft::{SpoolPage, read_spool};
use rollcall_resources::integration::{BlockingRecord, DeadLetter, IntegrationError, SinkTarget, decode_record};
use rollcall_types::EncodedRecord;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// A record without an error is listed once it has waited this long, as it does for a silent target.
const WAIT_MS_MIN: u64 = 5_000;
/// How long a skip waits for a compaction to return its record to the head.
const SKIP_TIMEOUT: Duration = Duration::from_secs(3);
/// It allows for ending the transaction in which the record is stuck.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(6);
const SKIP_REASON: &str = "skipped by an operator";

/// The oldest pending record of a sink in one group.
struct Oldest {
    position: String,
    sequence: u64,
    record: EncodedRecord,
    error: Option<String>,
    pending: u64,
    /// Removes the record. It applies only if the head is unchanged, so it cannot remove another one.
    /// `None` while a compaction has moved the record away from the head.
    advance: Option<Advance>,
}

async fn groups_of(node: &Integration, sink: &str) -> Result<Vec<GroupSpools>, IntegrationError> {
    node.sinks.load().contains_key(sink).then_some(()).ok_or(IntegrationError::NotFound)?;
    GroupSpools::of_all(node).await
}

fn error_of(spool: &Spool) -> Option<String> {
    match &spool.health {
        Health::Failing(error) => Some(error.clone()),
        Health::Connecting | Health::Connected | Health::Compacting(_) => None,
    }
}

/// Returns `None` if nothing is pending, or if the head has advanced since the query.
async fn read_stored(
    node: &Integration,
    group: &GroupSpools,
    id: &SpoolId,
) -> Result<Option<EncodedRecord>, IntegrationError> {
    let read = group.oldest(id);
    if read.offsets.is_empty() {
        return Ok(None);
    }

    match read_spool(node.replication.groups(), &read).await {
        Ok(SpoolPage::Records(records)) => Ok(records.into_iter().next()),
        Ok(SpoolPage::RemovedBefore(_)) => Ok(None),
        Err(_) => Err(IntegrationError::Unavailable),
    }
}

async fn read_oldest(node: &Integration, group: &GroupSpools, sink: &str) -> Result<Option<Oldest>, IntegrationError> {
    let spools = SinkSpools::of(&group.spools, sink);
    let (id, &Spool { number, head: from, .. }) = spools.oldest(sink);
    let Some(stored) = read_stored(node, group, &id).await? else { return Ok(None) };
    let to = from.after(&stored);
    let deferred = if matches!(id, SpoolId::Retries(_)) { Deferred::decode(&stored) } else { None };
    let (sequence, record) = deferred.map_or((from.sequence, stored), |one| (one.sequence, one.record));

    // The number differs for a sink that was created again, and the time for a restored cluster. A record keeps its
    // position in the retry spool.
    let position = format!("{}-{}-{}-{sequence}", group.group.0, spools.main.number, spools.main.created_ms);
    let is_at_head = compaction_mark::moved_oldest(&spools.retries).is_none();
    let advance = is_at_head.then(|| Advance { spool: id, number, from, to, moved: Vec::new() });
    Ok(Some(Oldest { position, sequence, record, error: error_of(&spools.main), pending: spools.pending(), advance }))
}

/// Returns true if the group's records only wait for the backlog from before a move. Skipping one would not help.
async fn waits_for_other_groups(node: &Integration, group: &GroupSpools, sink: &str) -> bool {
    let SinkSpools { main, retries, .. } = SinkSpools::of(&group.spools, sink);
    if retries.pending_records() > 0 {
        return false;
    }
    let barrier = placement::in_group(node, group.group, sink).await.and_then(|placement| placement.barrier());
    barrier.is_some_and(|(_, position)| position.sequence <= main.head.sequence)
}

pub(super) async fn list(node: &Integration, sink: &str) -> Result<Vec<BlockingRecord>, IntegrationError> {
    let mut blocking = Vec::new();
    for group in groups_of(node, sink).await? {
        if waits_for_other_groups(node, &group, sink).await {
            continue;
        }

        let Some(Oldest { position, record, error, pending, .. }) = read_oldest(node, &group, sink).await? else {
            continue;
        };

        let has_waited = Clock::of(&node.replication).ages().age_ms(&record).is_none_or(|age| age >= WAIT_MS_MIN);
        let record = decode_record(&record);
        if error.is_some() || has_waited {
            blocking.push(BlockingRecord { position, error, pending, record });
        }
    }

    Ok(blocking)
}

pub(super) async fn skip(node: &Integration, sink: &str, position: &str) -> Result<(), IntegrationError> {
    let deadline = Instant::now() + SKIP_TIMEOUT;
    while !try_skip(node, sink, position).await? {
        if Instant::now() >= deadline {
            return Err(IntegrationError::Unavailable);
        }
        sleep(RETRY_DELAY).await;
    }

    Ok(())
}

/// A PostgreSQL sink may have written a record that is still pending. A retry of its dead letter would write it again.
async fn skip_in_database(
    node: &Integration,
    group: &GroupSpools,
    sink: &str,
    (sequence, record): (u64, &EncodedRecord),
    reason: &str,
) -> Result<(), IntegrationError> {
    let settings = node.sinks.load().get(sink).cloned().ok_or(IntegrationError::NotFound)?;
    let SinkTarget::Postgres(target) = &settings.target else { return Ok(()) };

    let spool = SinkSpools::of(&group.spools, sink).main;
    let ages = Clock::of(&node.replication).ages();
    let renderer = Renderer::new((&*node.config.cluster_id, group.group), sink, settings.clone(), &spool, ages);
    let Ok(record) = renderer.render(sequence, record) else { return Ok(()) };

    let skipped = rollcall_connectors::postgres::skip(target, connection_test::context(node, sink), &record, reason);
    match timeout(DATABASE_TIMEOUT, skipped).await {
        Ok(Ok(true)) => Ok(()),
        Ok(Ok(false)) => Err(IntegrationError::NotBlocking),
        _ => Err(IntegrationError::TargetUnavailable),
    }
}

/// Returns false if the record may have moved in a compaction.
async fn try_skip(node: &Integration, sink: &str, position: &str) -> Result<bool, IntegrationError> {
    let groups = groups_of(node, sink).await?;
    let group = groups.iter().find(|group| position.starts_with(&format!("{}-", group.group.0)));
    let group = group.ok_or(IntegrationError::NotBlocking)?;
    let oldest = read_oldest(node, group, sink).await?.filter(|oldest| oldest.position == position);
    let Oldest { sequence, record, error, advance, .. } = oldest.ok_or(IntegrationError::NotBlocking)?;
    let Some(mut advance) = advance else { return Ok(false) };

    let reason = error.map_or_else(|| SKIP_REASON.to_owned(), |error| format!("{SKIP_REASON}: {error}"));
    skip_in_database(node, group, sink, (sequence, &record), &reason).await?;
    advance.moved.push(Arc::new(DeadLetter { failed_at_ms: wall_clock().unix_ms(), reason, record }.encode()));

    let change = InboxMaintenance::Spool(Box::new(SpoolChange::Advance(advance)));
    match node.replication.inboxes().propose_maintenance(group.group, change).await {
        Ok(Outcome::Done) => {
            metrics::count_settled(&Arc::from(sink), 0, 1, 0);
            tracing::info!(sink, position, "moved a blocking record to the dead letters");
            Ok(true)
        }
        Ok(_) => Ok(false),
        Err(_) => Err(IntegrationError::Unavailable),
    }
}
