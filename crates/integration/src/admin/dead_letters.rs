//! Lists, retries and deletes the dead letters of a sink or source.

use super::scan;
use crate::{Integration, group_spools::GroupSpools, resync, retried_records, source::group_of};
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{Advance, InboxMaintenance, Outcome, SpoolChange, SpoolId};
use rollcall_raft::{SpoolPage, read_spool};
use rollcall_resources::integration::{DeadLetter, DeadLetterAction, IntegrationError, Page, SourceDeadLetter};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long one request retries or deletes dead letters.
const CLEAR_DURATION: Duration = Duration::from_secs(3);
/// The size of the dead letters that one log entry moves back to the sink or source.
const RETRY_BYTES: usize = 256 << 10;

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
) -> Result<(u64, u64), IntegrationError> {
    let (id, group) = source_spool(node, source).await?;
    clear_spools(node, id, vec![group], action).await
}

pub(super) async fn clear(
    node: &Integration,
    sink: &str,
    action: DeadLetterAction,
) -> Result<(u64, u64), IntegrationError> {
    let id = spool_of(node, sink)?;
    clear_spools(node, id, GroupSpools::of_all(node).await?, action).await
}

async fn clear_spools(
    node: &Integration,
    id: SpoolId,
    groups: Vec<GroupSpools>,
    action: DeadLetterAction,
) -> Result<(u64, u64), IntegrationError> {
    let (is_retry, deadline) = (action == DeadLetterAction::Retry, Instant::now() + CLEAR_DURATION);
    let (mut handled, mut remaining) = (0, 0);
    let sink: Option<&str> = if let SpoolId::DeadLetters(name) = &id { Some(name) } else { None };
    let status_sink = sink.filter(|sink| resync::status_sinks(node).contains(*sink));
    for group in groups {
        let (spool, mut read) = (group.get(&id), group.pending(&id, RETRY_BYTES));
        let mut from = spool.head;
        while from != spool.tail && Instant::now() < deadline {
            let mut advance =
                Advance { spool: id.clone(), number: spool.number, from, to: spool.tail, moved: Vec::new() };
            let mut resyncs = Vec::new();
            if is_retry || status_sink.is_some() {
                read.offsets.start = from.offset;
                let page =
                    read_spool(node.replication.groups(), &read).await.map_err(|_| IntegrationError::Unavailable)?;
                let SpoolPage::Records(letters) = page else { break };
                advance.to = letters.iter().fold(from, |position, letter| position.after(letter));
                if is_retry {
                    advance.moved = match sink {
                        Some(sink) => retried_records::of_letters(node, sink, &letters).await?,
                        None => letters.iter().cloned().map(Arc::new).collect(),
                    };
                }
                // A retried event arrives after its client's later ones, and a deleted one never arrives.
                if let Some(sink) = status_sink {
                    resyncs = resync::requests_for(node, sink, resync::clients_of(&letters, is_retry));
                }
            }
            let to = advance.to;
            let change = SpoolChange::Advance(advance).with_resyncs(resyncs);
            let change = match &id {
                SpoolId::DeadLetters(sink) if is_retry => retried_records::mark(node, sink, change),
                _ => change,
            };
            let change = InboxMaintenance::Spool(Box::new(change));
            match node.replication.inboxes().propose_maintenance(group.group, change).await {
                Ok(Outcome::Done) => from = to,
                // Another request has handled them.
                Ok(_) => break,
                Err(_) => return Err(IntegrationError::Unavailable),
            }
        }
        handled += from.sequence - spool.head.sequence;
        remaining += spool.tail.sequence - from.sequence;
    }
    if handled > 0 {
        tracing::info!(spool = ?id, ?action, count = handled, "cleared dead letters");
    }
    Ok((handled, remaining))
}
