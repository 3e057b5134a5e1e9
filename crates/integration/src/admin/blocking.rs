//! Lists the records that block a sink, and moves one of them to the dead letters.

use super::GroupSpools;
use crate::{Integration, metrics, unix_ms};
use rollcall_contracts::{
    InboxLog as _,
    integration::{BlockingRecord, DeadLetter, IntegrationError, decode_record},
};
use rollcall_inbox::{Advance, Health, InboxMaintenance, Outcome, Spool, SpoolChange, SpoolId};
use rollcall_raft::{SpoolPage, read_spool};
use rollcall_types::{EncodedRecord, InboxGroup};
use std::sync::Arc;

/// A record without an error is listed once it has waited this long, as it does for a silent target.
const WAIT_MS_MIN: u64 = 5_000;
const SKIP_REASON: &str = "skipped by an operator";

fn spool_of(node: &Integration, sink: &str) -> Result<SpoolId, IntegrationError> {
    node.sinks.load().contains_key(sink).then(|| SpoolId::Sink(sink.into())).ok_or(IntegrationError::NotFound)
}

/// The number differs for a sink that was created again, and the time for a restored cluster.
fn head_position(group: InboxGroup, spool: &Spool) -> String {
    format!("{}-{}-{}-{}", group.0, spool.number, spool.created_ms, spool.head.sequence)
}

fn error_of(spool: &Spool) -> Option<String> {
    match &spool.health {
        Health::Failing(error) => Some(error.clone()),
        Health::Connecting | Health::Connected => None,
    }
}

/// Returns `None` if nothing is pending, or if the head has advanced since the query.
async fn read_head(
    node: &Integration,
    group: &GroupSpools,
    id: &SpoolId,
) -> Result<Option<EncodedRecord>, IntegrationError> {
    let read = group.pending(id, 0);
    if read.offsets.is_empty() {
        return Ok(None);
    }
    match read_spool(node.replication.groups(), &read).await {
        Ok(SpoolPage::Records(records)) => Ok(records.into_iter().next()),
        Ok(SpoolPage::RemovedBefore(_)) => Ok(None),
        Err(_) => Err(IntegrationError::Unavailable),
    }
}

pub(super) async fn list(node: &Integration, sink: &str) -> Result<Vec<BlockingRecord>, IntegrationError> {
    let (id, mut blocking) = (spool_of(node, sink)?, Vec::new());
    for group in GroupSpools::of_all(node).await? {
        let Some(head) = read_head(node, &group, &id).await? else { continue };
        let (spool, record) = (group.get(&id), decode_record(&head));
        let has_waited = record.as_ref().is_none_or(|one| unix_ms().saturating_sub(one.id.unix_ms()) >= WAIT_MS_MIN);
        let (position, error) = (head_position(group.group, &spool), error_of(&spool));
        if error.is_some() || has_waited {
            blocking.push(BlockingRecord { position, error, pending: spool.pending_records(), record });
        }
    }
    Ok(blocking)
}

pub(super) async fn skip(node: &Integration, sink: &str, position: &str) -> Result<(), IntegrationError> {
    let id = spool_of(node, sink)?;
    let groups = GroupSpools::of_all(node).await?;
    let group = groups.iter().find(|group| head_position(group.group, &group.get(&id)) == position);
    let group = group.ok_or(IntegrationError::NotBlocking)?;
    let record = read_head(node, group, &id).await?.ok_or(IntegrationError::NotBlocking)?;
    let spool = group.get(&id);
    let reason = error_of(&spool).map_or_else(|| SKIP_REASON.to_owned(), |error| format!("{SKIP_REASON}: {error}"));
    let to = spool.head.after(&record);
    let moved = vec![Arc::new(DeadLetter { failed_at_ms: unix_ms(), reason, record }.encode())];
    // The group applies this only if the head is unchanged, so it cannot move another record.
    let advance = Advance { spool: id, number: spool.number, from: spool.head, to, moved };
    let change = InboxMaintenance::Spool(Box::new(SpoolChange::Advance(advance)));
    match node.replication.inboxes().propose_maintenance(group.group, change).await {
        Ok(Outcome::Done) => {
            metrics::count_settled(&Arc::from(sink), 0, 1, 0);
            tracing::info!(sink, position, "moved a blocking record to the dead letters");
            Ok(())
        }
        Ok(_) => Err(IntegrationError::NotBlocking),
        Err(_) => Err(IntegrationError::Unavailable),
    }
}
