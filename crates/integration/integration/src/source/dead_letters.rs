//! Stores the dead letters of a source, and reads those that an operator has queued for a retry.

use crate::leader::{GroupLeader, RETRY_DELAY};
use crate::{Clock, shared::CHECK_INTERVAL};
use async_trait::async_trait;
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{Advance, SpoolChange, SpoolId};
use rollcall_resources::integration::{
    CompiledSource, ConnectorError, Source, SourceDeadLetter, SourceRecord, stamp_record,
};
use rollcall_types::EncodedRecord;
use std::sync::Arc;
use tokio::time::sleep;

/// A log entry or a read ends with the dead letter that reaches this size.
const BATCH_BYTES: usize = 256 << 10;

/// Returns true if the source must wait before it stores more. Its last batch may have exceeded the limit.
pub(super) fn is_full(leader: &GroupLeader, source: &Arc<str>) -> bool {
    let spools = [SpoolId::SourceDeadLetters(source.clone()), SpoolId::Source(source.clone())];
    let used: u64 = spools.iter().map(|id| leader.spool(id).pending_bytes()).sum();

    used >= leader.node.broker.exporter.source_limit().max(1)
}

/// Returns once each letter is stored.
pub(super) async fn store(leader: &GroupLeader, source: &Arc<str>, mut letters: Vec<EncodedRecord>) {
    let now = leader.node.replication.inboxes().record_time();
    letters.iter_mut().for_each(|letter| stamp_record(letter, now));
    append(leader, source, letters).await;
}

async fn append(leader: &GroupLeader, source: &Arc<str>, letters: Vec<EncodedRecord>) {
    let spool = SpoolId::SourceDeadLetters(source.clone());
    let mut letters = letters.into_iter();
    while !letters.as_slice().is_empty() {
        let change = SpoolChange::Append { spool: spool.clone(), records: next_batch(&mut letters), dropped: 0 };
        while leader.try_change(change.clone()).await.is_none() {
            // Each attempt may store a copy, so none is made without a quorum.
            sleep(RETRY_DELAY).await;
            leader.confirm().await;
        }
    }
}

/// Returns the letters for one log entry.
fn next_batch(letters: &mut impl Iterator<Item = EncodedRecord>) -> Vec<Arc<EncodedRecord>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES as u64
        && let Some(letter) = letters.next()
    {
        bytes += letter.spool_bytes();
        batch.push(Arc::new(letter));
    }

    batch
}

/// Presents the queued dead letters as an external system, so that they get the same pacing as other records.
pub(super) struct RetryQueue {
    leader: GroupLeader,
    source: Arc<str>,
    settings: Arc<CompiledSource>,
    /// Removes the letters that were read and are not acknowledged.
    unacknowledged: Option<Advance>,
    /// Those of them that must not be published.
    kept: Vec<EncodedRecord>,
}

impl RetryQueue {
    pub(super) fn new(leader: GroupLeader, source: Arc<str>, settings: Arc<CompiledSource>) -> Self {
        RetryQueue { leader, source, settings, unacknowledged: None, kept: Vec::new() }
    }

    /// A retry often follows a correction at once, before this task is restarted with the new settings.
    async fn has_current_settings(&self) -> bool {
        let node = &self.leader.node;
        node.catch_up.include_committed().await && node.sources.load().get(&self.source) == Some(&self.settings)
    }
}

#[async_trait]
impl Source for RetryQueue {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        Ok(())
    }

    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        let id = SpoolId::Source(self.source.clone());
        let spool = self.leader.spool(&id);
        let start = self.unacknowledged.as_ref().map_or(spool.head, |advance| advance.to);
        let mut letters = Vec::new();

        if start.offset < spool.tail.offset {
            let read = self.leader.read(&spool, start.offset, BATCH_BYTES).await;
            letters = read.map_err(|error| ConnectorError::new(format!("cannot read the dead letters: {error}")))?;
        }

        if letters.is_empty() || !self.has_current_settings().await {
            sleep(CHECK_INTERVAL).await;
            return Ok(Vec::new());
        }

        let to = letters.iter().fold(start, |position, letter| position.after(letter));
        self.unacknowledged =
            Some(Advance { spool: id, number: spool.number, from: spool.head, to, moved: Vec::new() });

        let mut records = Vec::new();
        let ages = Clock::of(&self.leader.node.replication).ages();
        for letter in letters {
            let age_ms = ages.source_letter_age_ms(&letter).unwrap_or(0);
            match SourceDeadLetter::retry(letter, age_ms) {
                Ok(record) => records.push(record),
                Err(letter) => self.kept.push(letter),
            }
        }

        // The caller does not acknowledge an empty batch.
        if records.is_empty() && start == spool.head {
            self.acknowledge().await?;
        }

        Ok(records)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        append(&self.leader, &self.source, std::mem::take(&mut self.kept)).await;
        if let Some(advance) = self.unacknowledged.take() {
            self.leader.change(SpoolChange::Advance(advance)).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_with_the_letter_that_reaches_its_size() {
        let mut letters = [10, BATCH_BYTES, 40, 60, 1].map(|bytes| EncodedRecord(vec![0; bytes])).into_iter();

        assert_eq!([(); 3].map(|()| next_batch(&mut letters).len()), [2, 3, 0]);
    }
}
