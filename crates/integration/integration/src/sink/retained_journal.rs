//! Stores which retained records have overtaken deferred ones, so that a new leader clears the same retain flags.
//!
//! Since format 8, an entry is the number of the sink's spool, then pairs of a remote topic's hash and a delivered
//! sequence number, all as little-endian `u64`. The highest number of a topic counts, so entries may repeat.

use super::log::SinkLog;
use rollcall_inbox::{Advance, Spool, SpoolChange, SpoolId};
use rollcall_types::EncodedRecord;
use std::{collections::BTreeMap, io, sync::Arc};

/// Separates the journal's spool from that of the key checkpoint. No sink name contains a slash.
const JOURNAL_SUFFIX: &str = "/retained";
pub(super) const TOPICS_MAX: usize = 1 << 18;
const PAIR_BYTES: usize = 16;
const ENTRY_BYTES: usize = 256 << 10;

pub(super) struct RetainedJournal {
    id: SpoolId,
    number: u64,
    pub(super) newest: BTreeMap<u64, u64>,
}

impl RetainedJournal {
    pub(super) fn new(sink: &str, number: u64) -> Self {
        let id = SpoolId::RetryKeys(format!("{sink}{JOURNAL_SUFFIX}").into());
        RetainedJournal { id, number, newest: BTreeMap::new() }
    }

    /// Returns false if nothing has changed.
    fn insert(&mut self, topic: u64, sequence: u64) -> bool {
        let is_new = self.newest.get(&topic).map_or(self.newest.len() < TOPICS_MAX, |newest| *newest < sequence);
        if is_new {
            self.newest.insert(topic, sequence);
        }
        is_new
    }

    pub(super) async fn load(&mut self, log: &mut impl SinkLog) -> io::Result<()> {
        let own = log.spool_of(&self.id);
        let mut offset = own.head.offset;
        while offset < own.tail.offset {
            let page = log.read(&own, offset, ENTRY_BYTES).await?;
            if page.is_empty() {
                return Err(io::Error::other("the list of retained topics has changed"));
            }

            for stored in page {
                offset += stored.spool_bytes();
                let mut numbers = stored.0.as_chunks::<8>().0.iter().copied().map(u64::from_le_bytes);

                // Another number belongs to a deleted sink of the same name.
                if numbers.next() == Some(self.number) {
                    while let (Some(topic), Some(sequence)) = (numbers.next(), numbers.next()) {
                        self.insert(topic, sequence);
                    }
                }
            }
        }

        Ok(())
    }

    /// Appends the new pairs, or rewrites the journal if most of it is outdated.
    pub(super) async fn store(&mut self, log: &mut impl SinkLog, mut pairs: Vec<(u64, u64)>) {
        pairs.retain(|&(topic, sequence)| self.insert(topic, sequence));
        if pairs.is_empty() {
            return;
        }

        let old = log.spool_of(&self.id);
        let is_rewrite = old.pending_bytes() > (2 * PAIR_BYTES * self.newest.len() + ENTRY_BYTES) as u64;
        if is_rewrite {
            pairs = self.newest.clone().into_iter().collect();
        }

        for chunk in pairs.chunks(ENTRY_BYTES / PAIR_BYTES) {
            let records = vec![Arc::new(encode(self.number, chunk))];
            log.change(SpoolChange::Append { spool: self.id.clone(), records, dropped: 0 }).await;
        }

        if is_rewrite {
            log.change(self.removal_of(&old)).await;
        }
    }

    /// The retry spool must be empty.
    pub(super) async fn clear(&mut self, log: &mut impl SinkLog) {
        if !self.newest.is_empty() {
            self.newest.clear();
            let old = log.spool_of(&self.id);
            log.change(self.removal_of(&old)).await;
        }
    }

    fn removal_of(&self, old: &Spool) -> SpoolChange {
        let spool = self.id.clone();
        let number = old.number;
        SpoolChange::Advance(Advance { spool, number, from: old.head, to: old.tail, moved: Vec::new() })
    }
}

fn encode(number: u64, pairs: &[(u64, u64)]) -> EncodedRecord {
    let mut bytes = number.to_le_bytes().to_vec();
    for (topic, sequence) in pairs {
        bytes.extend(topic.to_le_bytes());
        bytes.extend(sequence.to_le_bytes());
    }
    EncodedRecord(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_its_bytes() {
        assert_eq!(encode(1, &[(258, 3)]).0, [1, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]);
    }
}
