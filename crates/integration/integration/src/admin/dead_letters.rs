//! Lists, retries and deletes the dead letters of a sink or source.

use super::{retry::RetryBatch, scan};
use crate::{Integration, group_spools::GroupSpools, resync, retried_records, source::group_of};
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{Advance, InboxMaintenance, Outcome, SpoolChange, SpoolId};
use rollcall_raft::{SpoolPage, read_spool};
use rollcall_resources::integration::{
    ClearedDeadLetters, DeadLetter, DeadLetterAction, IntegrationError, Page, SourceDeadLetter,
};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long one request retries or deletes dead letters.
const CLEAR_DURATION: Duration = Duration::from_secs(3);
/// The size of the dead letters that one log entry moves back to the sink or source.
const RETRY_BYTES: usize = 256 << 10;
const BACKLOG_WARNING: &str =
    "not retried, because the sink has no space for their outputs; retry when its backlog is smaller";

fn spool_of(node: &Integration, sink: &str) -> Result<SpoolId, IntegrationError> {
    node.sinks.load().contains_key(sink).then(|| SpoolId::DeadLetters(sink.into())).ok_or(IntegrationError::NotFound)
}

pub(super) async fn list(
    node: &Integration,
    sink: &str,
    cursor: Option<&str>,
    limit: usize,
) -> Result<Page<DeadLetter>, IntegrationError> {
    let id = spool_of(node, sink)?;
    let reads = GroupSpools::of_all(node).await?.iter().map(|group| group.pending(&id, scan::READ_BYTES)).collect();
    let select = Arc::new(|record: &_| DeadLetter::decode(record).map(|letter| (letter.failed_at_ms, letter)));
    scan::page(node, reads, select, cursor, limit).await
}

async fn source_spool(node: &Integration, source: &str) -> Result<(SpoolId, GroupSpools), IntegrationError> {
    node.sources.load().contains_key(source).then_some(()).ok_or(IntegrationError::NotFound)?;
    Ok((SpoolId::SourceDeadLetters(source.into()), GroupSpools::of(node, group_of(node, source)).await?))
}

pub(super) async fn list_of_source(
    node: &Integration,
    source: &str,
    cursor: Option<&str>,
    limit: usize,
) -> Result<Page<SourceDeadLetter>, IntegrationError> {
    let (id, group) = source_spool(node, source).await?;
    let select = Arc::new(|record: &_| SourceDeadLetter::decode(record).map(|letter| (letter.failed_at_ms, letter)));
    scan::page(node, vec![group.pending(&id, scan::READ_BYTES)], select, cursor, limit).await
}

pub(super) async fn clear_of_source(
    node: &Integration,
    source: &str,
    action: DeadLetterAction,
) -> Result<ClearedDeadLetters, IntegrationError> {
    let (id, group) = source_spool(node, source).await?;
    clear_spools(node, id, vec![group], action, None).await
}

pub(super) async fn clear(
    node: &Integration,
    sink: &str,
    action: DeadLetterAction,
    cursor: Option<&str>,
) -> Result<ClearedDeadLetters, IntegrationError> {
    let id = spool_of(node, sink)?;
    // The operator may have corrected the rule on another node a moment ago.
    if action == DeadLetterAction::Retry && !node.catch_up.include_committed().await {
        return Err(IntegrationError::Unavailable);
    }
    clear_spools(node, id, GroupSpools::of_all(node).await?, action, cursor).await
}

/// Returns for each group the sequence number at which the dead letters ended when the first request began.
fn ends(id: &SpoolId, groups: &[GroupSpools], cursor: Option<&str>) -> Option<Vec<u64>> {
    let tails = groups.iter().map(|group| group.get(id).tail.sequence);
    let Some(cursor) = cursor else { return Some(tails.collect()) };
    (cursor.split('.').count() == groups.len()).then_some(())?;
    tails.zip(cursor.split('.')).map(|(tail, end)| Some(tail.min(end.parse().ok()?))).collect()
}

async fn clear_spools(
    node: &Integration,
    id: SpoolId,
    groups: Vec<GroupSpools>,
    action: DeadLetterAction,
    cursor: Option<&str>,
) -> Result<ClearedDeadLetters, IntegrationError> {
    let is_retry = action == DeadLetterAction::Retry;
    let deadline = Instant::now() + CLEAR_DURATION;
    let ends = ends(&id, &groups, cursor).ok_or(IntegrationError::InvalidCursor)?;
    let mut cleared = ClearedDeadLetters::default();
    let mut lacks_space = false;

    let sink: Option<&str> = if let SpoolId::DeadLetters(name) = &id { Some(name) } else { None };
    let status_sink = sink.filter(|sink| resync::status_sinks(node).contains(*sink));
    let retried_sink = sink.filter(|_| is_retry);
    for (group, &end) in groups.iter().zip(&ends) {
        let spool = group.get(&id);
        let mut read = group.pending(&id, RETRY_BYTES);
        let mut from = spool.head;
        while from.sequence < end && Instant::now() < deadline {
            let mut letters = Vec::new();
            let mut to = spool.tail;
            let mut batch = None;

            if is_retry || status_sink.is_some() {
                read.offsets.start = from.offset;

                let page =
                    read_spool(node.replication.groups(), &read).await.map_err(|_| IntegrationError::Unavailable)?;
                let SpoolPage::Records(page) = page else { break };
                letters = page;
                letters.truncate(usize::try_from(end - from.sequence).unwrap_or(usize::MAX));

                if let Some(sink) = retried_sink {
                    batch = RetryBatch::plan(node, sink, &mut letters, deadline).await?;
                    if batch.is_none() {
                        lacks_space = true;
                        break;
                    }
                }

                to = letters.iter().fold(from, |position, letter| position.after(letter));
            }

            // A retried event arrives after its client's later ones, and a deleted one never arrives.
            let resyncs = status_sink
                .map_or_else(Vec::new, |sink| resync::requests_for(node, sink, resync::clients_of(&letters, is_retry)));
            let mut advance = Advance { spool: id.clone(), number: spool.number, from, to, moved: Vec::new() };
            let change = if let Some((sink, batch)) = retried_sink.zip(batch.as_mut()) {
                retried_records::mark(node, sink, batch.change(node, sink, advance).await?.with_resyncs(resyncs))
            } else {
                advance.moved.extend(letters.into_iter().filter(|_| is_retry).map(Arc::new));
                SpoolChange::Advance(advance).with_resyncs(resyncs)
            };

            let change = InboxMaintenance::Spool(Box::new(change));
            match node.replication.inboxes().propose_maintenance(group.group, change).await {
                Ok(Outcome::Done) => from = to,
                // Another request has handled them.
                Ok(_) => break,
                Err(_) => return Err(IntegrationError::Unavailable),
            }

            if let Some(batch) = batch {
                batch.add_warnings(&mut cleared.warnings);
            }
        }

        cleared.count += from.sequence - spool.head.sequence;
        cleared.remaining += end.saturating_sub(from.sequence);
    }

    if cleared.remaining > 0 && retried_sink.is_some() {
        cleared.next = Some(ends.iter().map(u64::to_string).collect::<Vec<_>>().join("."));
    }

    if cleared.count > 0 {
        tracing::info!(spool = ?id, ?action, count = cleared.count, "cleared dead letters");
    } else if lacks_space {
        cleared.warnings.insert(BACKLOG_WARNING.to_owned(), cleared.remaining);
    }

    Ok(cleared)
}
