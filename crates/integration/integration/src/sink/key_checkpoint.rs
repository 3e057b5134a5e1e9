//! Stores which keys a large retry spool has, so that a new leader sends the other keys while it scans that spool.

use super::{log::SinkLog, machine::PAGE_BYTES, progress::Progress, render::Renderer};
use rollcall_inbox::{Advance, Deferred, Spool, SpoolChange, SpoolId};
use rollcall_resources::integration::CompiledSink;
use rollcall_types::EncodedRecord;
use std::{collections::HashSet, sync::Arc};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// About the most that a new leader reads before it sends. A smaller retry spool needs no checkpoint.
const INTERVAL_BYTES: u64 = 16 << 20;
/// Limits a checkpoint to 2 MiB.
const KEYS_MAX: usize = 1 << 18;

/// Its encoding is stored since format 8.
#[derive(Debug, PartialEq, Eq)]
struct Checkpoint {
    fingerprint: u64,
    /// Every record before this offset of the retry spool has one of the keys.
    end: u64,
    keys: Vec<u64>,
}

impl Checkpoint {
    fn encode(&self) -> EncodedRecord {
        let numbers = [self.fingerprint, self.end].into_iter().chain(self.keys.iter().copied());
        EncodedRecord(numbers.flat_map(u64::to_le_bytes).collect())
    }

    /// Returns `None` if it has another fingerprint.
    fn decode(stored: &EncodedRecord, expected: u64) -> Option<Self> {
        let mut numbers = stored.0.as_chunks::<8>().0.iter().copied().map(u64::from_le_bytes);
        let fingerprint = numbers.next()?;
        let end = numbers.next()?;
        (fingerprint == expected).then(|| Checkpoint { fingerprint, end, keys: numbers.collect() })
    }
}

pub(super) struct KeyCheckpoints {
    id: SpoolId,
    key_templates: String,
    /// The end of the last checkpoint that this leader has stored.
    end: u64,
}

impl KeyCheckpoints {
    pub(super) fn new(sink: &Arc<str>, settings: &CompiledSink) -> Self {
        let id = SpoolId::RetryKeys(sink.clone());
        let key_templates = settings.key_templates();
        KeyCheckpoints { id, key_templates, end: 0 }
    }

    /// Covers all that [`Renderer::key_of`] depends on.
    fn fingerprint(&self, retries: &Spool) -> u64 {
        xxh3_64_with_seed(self.key_templates.as_bytes(), retries.number)
    }

    /// Replaces the checkpoint if that is due. `progress` must know all records of the retry spool.
    pub(super) async fn update(&mut self, log: &mut impl SinkLog, retries: &Spool, progress: &Progress) {
        let Some(checkpoint) = self.due(retries, progress) else { return };
        let old = log.spool_of(&self.id);
        let records = vec![Arc::new(checkpoint.encode())];
        log.change(SpoolChange::Append { spool: self.id.clone(), records, dropped: 0 }).await;

        if old.pending_records() > 0 {
            let Spool { number, head: from, tail: to, .. } = old;
            let advance = Advance { spool: self.id.clone(), number, from, to, moved: Vec::new() };
            log.change(SpoolChange::Advance(advance)).await;
        }

        self.end = checkpoint.end;
    }

    fn due(&self, retries: &Spool, progress: &Progress) -> Option<Checkpoint> {
        let keys = progress.deferred_keys()?;
        let end = retries.tail.offset;
        let is_outdated = end >= self.end + INTERVAL_BYTES;
        (is_outdated && retries.pending_bytes() >= INTERVAL_BYTES && keys.len() <= KEYS_MAX).then(|| Checkpoint {
            fingerprint: self.fingerprint(retries),
            end,
            keys: keys.collect(),
        })
    }

    /// Returns at least the keys in the retry spool: those of the checkpoint and of later records. `None` if the caller
    /// must scan the spool for them.
    pub(super) async fn read_keys(
        &self,
        log: &mut impl SinkLog,
        retries: &Spool,
        renderer: &Renderer,
    ) -> Option<HashSet<u64>> {
        let own = log.spool_of(&self.id);
        (own.pending_records() > 0 && retries.pending_bytes() >= INTERVAL_BYTES).then_some(())?;

        let stored = log.read(&own, own.head.offset, 0).await.ok()?;
        let checkpoint = Checkpoint::decode(stored.first()?, self.fingerprint(retries))?;
        (retries.head.offset..=retries.tail.offset).contains(&checkpoint.end).then_some(())?;

        let mut offset = checkpoint.end;
        let mut keys: HashSet<u64> = checkpoint.keys.into_iter().collect();
        while offset < retries.tail.offset {
            let page = log.read(retries, offset, PAGE_BYTES).await.ok()?;
            (!page.is_empty()).then_some(())?;
            for stored in page {
                let Deferred { sequence, record } = Deferred::decode(&stored)?;
                keys.insert(renderer.key_of(sequence, &record));
                offset += stored.spool_bytes();
            }
        }

        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_keeps_its_bytes_and_needs_its_fingerprint() {
        let checkpoint = Checkpoint { fingerprint: 1, end: 258, keys: vec![3] };
        let stored = checkpoint.encode();
        assert_eq!(stored.0, [1, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Checkpoint::decode(&stored, 1), Some(checkpoint));
        assert_eq!(Checkpoint::decode(&stored, 2), None);
    }
}
