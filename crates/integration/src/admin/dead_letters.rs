//! Lists, retries and deletes the dead letters of a sink.

use super::{GroupSpools, retried_records, scan};
use crate::{Integration, resync};
use rollcall_contracts::{
    InboxLog as _,
    integration::{DeadLetter, DeadLetterAction, IntegrationError, Page},
};
use rollcall_inbox::{Advance, InboxMaintenance, Outcome, SpoolChange, SpoolId};
use rollcall_raft::{SpoolPage, read_spool};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long one request retries or deletes dead letters.
const CLEAR_DURATION: Duration = Duration::from_secs(3);
/// The size of the dead letters that one log entry moves back to the sink.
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

pub(super) async fn clear(
    node: &Integration,
    sink: &str,
    action: DeadLetterAction,
) -> Result<(u64, u64), IntegrationError> {
    let (id, deadline) = (spool_of(node, sink)?, Instant::now() + CLEAR_DURATION);
    let (mut handled, mut remaining) = (0, 0);
    let (is_retry, has_statuses) = (action == DeadLetterAction::Retry, resync::status_sinks(node).contains(sink));
    for group in GroupSpools::of_all(node).await? {
        let (spool, mut read) = (group.get(&id), group.pending(&id, RETRY_BYTES));
        let mut from = spool.head;
        while from != spool.tail && Instant::now() < deadline {
            let mut advance =
                Advance { spool: id.clone(), number: spool.number, from, to: spool.tail, moved: Vec::new() };
            let mut resyncs = Vec::new();
            if is_retry || has_statuses {
                read.offsets.start = from.offset;
                let page =
                    read_spool(node.replication.groups(), &read).await.map_err(|_| IntegrationError::Unavailable)?;
                let SpoolPage::Records(letters) = page else { break };
                advance.to = letters.iter().fold(from, |position, letter| position.after(letter));
                if is_retry {
                    advance.moved = retried_records::of_letters(node, sink, &letters).await?;
                }
                // A retried event arrives after its client's later ones, and a deleted one never arrives.
                if has_statuses {
                    resyncs = resync::requests_for(node, sink, resync::clients_of(&letters, is_retry));
                }
            }
            let to = advance.to;
            let change = InboxMaintenance::Spool(Box::new(SpoolChange::Advance(advance).with_resyncs(resyncs)));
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
        tracing::info!(sink, ?action, count = handled, "cleared dead letters");
    }
    Ok((handled, remaining))
}
