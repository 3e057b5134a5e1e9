//! Encodes the records that wait in an inbox group's spools as parts of a backup.
//!
//! The sinks go on meanwhile. A record can move from a sink's main spool to its retry spool and then to its dead letters,
//! so these are read after the main spool, from a newer state. A record may thus be written twice, but is never missed.

use crate::{config::RESTORE_PART_BYTES, payload, spool_reader::SpoolPage};
use rollcall_inbox::{Deferred, Spool, SpoolId};
use rollcall_types::{EncodedRecord, formats};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

/// Consecutive records of one spool. This type is stored since format 11.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolPart {
    pub spool: SpoolId,
    pub records: Vec<EncodedRecord>,
}

/// The spools of one inbox group, in a running cluster or in a data directory.
pub(crate) trait SpoolSource {
    async fn spools(&mut self) -> Result<BTreeMap<SpoolId, Spool>, String>;

    /// Returns the first records between two offsets.
    async fn read(&mut self, number: u64, offsets: Range<u64>) -> Result<SpoolPage, String>;
}

enum Step {
    /// Reads a spool up to its tail at the start of this step.
    Copy(SpoolId),
    /// Reads a sink's retry spool, whose records belong to this main spool.
    Retries(SpoolId),
}

/// The spools of one inbox group that remain to be written to the backup.
pub(crate) struct SpoolParts {
    steps: VecDeque<Step>,
    /// The rest of the current [`Step::Copy`]: its spool, with the head at the next record.
    copying: Option<(SpoolId, Spool)>,
    /// The sequence numbers of the current sink that have been read, as ranges by their start.
    read: BTreeMap<u64, u64>,
    ready: VecDeque<SpoolPart>,
}

impl SpoolParts {
    pub(crate) fn new(spools: &BTreeMap<SpoolId, Spool>) -> Self {
        let mut steps = VecDeque::new();
        for id in spools.keys() {
            match id {
                SpoolId::Sink(name) => steps.extend([
                    Step::Retries(id.clone()),
                    Step::Copy(id.clone()),
                    Step::Retries(id.clone()),
                    Step::Copy(SpoolId::DeadLetters(name.clone())),
                ]),
                SpoolId::Source(name) => {
                    steps.extend([id.clone(), SpoolId::SourceDeadLetters(name.clone())].map(Step::Copy));
                }
                _ => {}
            }
        }

        SpoolParts { steps, copying: None, read: BTreeMap::new(), ready: VecDeque::new() }
    }

    /// Returns the next encoded part, or `None` after the last one. It can be called again after an error.
    pub(crate) async fn next_part(&mut self, source: &mut impl SpoolSource) -> Result<Option<Vec<u8>>, String> {
        loop {
            if let Some(part) = self.ready.pop_front() {
                return payload::encode_as(formats::SPOOL_BACKUPS, &part).map(Some).map_err(|error| error.to_string());
            }

            if self.copying.is_some() {
                self.copy_page(source).await?;
                continue;
            }

            match self.steps.front() {
                None => return Ok(None),
                Some(Step::Retries(main)) => self.read_retries(main.clone(), source).await?,
                Some(Step::Copy(id)) => self.copying = source.spools().await?.remove_entry(id),
            }

            if let Some(Step::Copy(SpoolId::DeadLetters(_))) = self.steps.pop_front() {
                self.read.clear();
            }
        }
    }

    async fn copy_page(&mut self, source: &mut impl SpoolSource) -> Result<(), String> {
        let Some((id, spool)) = self.copying.as_mut().filter(|(_, spool)| spool.head.offset < spool.tail.offset) else {
            self.copying = None;
            return Ok(());
        };

        let SpoolPage::Records(records) = source.read(spool.number, spool.head.offset..spool.tail.offset).await? else {
            let current = source.spools().await?.remove(id).filter(|current| current.number == spool.number);
            spool.head = current.map_or(spool.tail, |current| current.head);
            return Ok(());
        };

        let first = spool.head.sequence;
        spool.head = records.iter().fold(spool.head, |position, record| position.after(record));
        if matches!(id, SpoolId::Sink(_)) {
            self.read.insert(first, spool.head.sequence);
        }

        self.ready.push_back(SpoolPart { spool: id.clone(), records });
        Ok(())
    }

    /// A compaction moves records from the head of a retry spool to its tail, so the whole spool is sorted in memory.
    async fn read_retries(&mut self, main: SpoolId, source: &mut impl SpoolSource) -> Result<(), String> {
        let SpoolId::Sink(name) = &main else { return Ok(()) };
        let id = SpoolId::Retries(name.clone());
        let is_read = |sequence: u64| self.read.range(..=sequence).next_back().is_some_and(|(_, end)| sequence < *end);

        let mut found = BTreeMap::new();
        let mut spool = source.spools().await?.remove(&id).unwrap_or_default();
        while spool.head.offset < spool.tail.offset {
            let SpoolPage::Records(records) = source.read(spool.number, spool.head.offset..spool.tail.offset).await?
            else {
                spool = source.spools().await?.remove(&id).unwrap_or_default();
                continue;
            };

            for stored in &records {
                spool.head = spool.head.after(stored);
                let deferred = Deferred::decode(stored).filter(|deferred| !is_read(deferred.sequence));
                found.extend(deferred.map(|Deferred { sequence, record }| (sequence, record)));
            }
        }

        let mut part_bytes = RESTORE_PART_BYTES;
        for (sequence, record) in found {
            if part_bytes >= RESTORE_PART_BYTES {
                self.ready.push_back(SpoolPart { spool: main.clone(), records: Vec::new() });
                part_bytes = 0;
            }

            part_bytes += record.0.len();
            self.read.insert(sequence, sequence + 1);
            self.ready.back_mut().into_iter().for_each(|part| part.records.push(record.clone()));
        }

        Ok(())
    }
}

/// Returns `None` for a part with sessions, which has a lower version.
pub fn decode_spool_part(bytes: &[u8]) -> Result<Option<SpoolPart>, String> {
    if bytes.first().is_none_or(|version| *version < formats::SPOOL_BACKUPS) {
        return Ok(None);
    }

    payload::decode_up_to(formats::SPOOL_BACKUPS, bytes).map(Some).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use rollcall_inbox::SpoolPosition;

    /// Returns one record per read. `before_read` can change the spools, as a sink does.
    #[derive(Default)]
    struct Spools {
        all: BTreeMap<SpoolId, (Spool, BTreeMap<u64, EncodedRecord>)>,
        before_read: VecDeque<fn(&mut Spools)>,
    }

    fn sink() -> SpoolId {
        SpoolId::Sink("s".into())
    }

    impl Spools {
        fn append(&mut self, id: SpoolId, record: EncodedRecord) {
            let number = self.all.len() as u64;
            let (spool, records) =
                self.all.entry(id).or_insert((Spool { number, ..Spool::default() }, BTreeMap::new()));
            let offset = spool.tail.offset;

            spool.tail = spool.tail.after(&record);
            records.insert(offset, record);
        }

        fn pop(&mut self, id: &SpoolId) -> (SpoolPosition, EncodedRecord) {
            let (spool, records) = self.all.get_mut(id).unwrap();
            let (_, record) = records.pop_first().unwrap();
            let position = spool.head;

            spool.head = position.after(&record);
            (position, record)
        }

        fn defer(&mut self) {
            let (SpoolPosition { sequence, .. }, record) = self.pop(&sink());
            self.append(SpoolId::Retries("s".into()), Deferred { sequence, record }.encode());
        }

        fn compact(&mut self) {
            let (_, record) = self.pop(&SpoolId::Retries("s".into()));
            self.append(SpoolId::Retries("s".into()), record);
        }

        fn fail(&mut self) {
            let (_, record) = self.pop(&sink());
            self.append(SpoolId::DeadLetters("s".into()), record);
        }

        /// Returns the records of the sink and of its dead letters.
        fn back_up(mut self) -> [Vec<u8>; 2] {
            let mut parts = SpoolParts::new(&self.spools().now_or_never().unwrap().unwrap());
            let mut found = [Vec::new(), Vec::new()];
            while let Some(bytes) = parts.next_part(&mut self).now_or_never().unwrap().unwrap() {
                let SpoolPart { spool, records } = decode_spool_part(&bytes).unwrap().unwrap();
                found[usize::from(spool != sink())].extend(records.iter().map(|record| record.0[0]));
            }

            found
        }
    }

    impl SpoolSource for Spools {
        async fn spools(&mut self) -> Result<BTreeMap<SpoolId, Spool>, String> {
            Ok(self.all.iter().map(|(id, (spool, _))| (id.clone(), spool.clone())).collect())
        }

        async fn read(&mut self, number: u64, offsets: Range<u64>) -> Result<SpoolPage, String> {
            self.before_read.pop_front().into_iter().for_each(|change| change(self));
            let (spool, records) = self.all.values().find(|(spool, _)| spool.number == number).unwrap();
            let record = records.get(&offsets.start).map(|record| SpoolPage::Records(vec![record.clone()]));
            Ok(record.unwrap_or(SpoolPage::RemovedBefore(spool.head.offset)))
        }
    }

    fn with_records(count: u8) -> Spools {
        let mut spools = Spools::default();
        (0..count).for_each(|number| spools.append(sink(), EncodedRecord(vec![number])));
        spools
    }

    #[test]
    fn deferred_records_precede_the_others_in_their_order_even_during_a_compaction() {
        let mut spools = with_records(5);
        [Spools::fail, Spools::defer, Spools::defer, Spools::compact].iter().for_each(|change| change(&mut spools));
        spools.before_read.push_back(Spools::compact);

        assert_eq!(spools.back_up(), [vec![1, 2, 3, 4], vec![0]]);
    }

    #[test]
    fn a_record_that_moves_during_the_backup_is_not_missed() {
        let mut spools = with_records(4);
        spools
            .before_read
            .extend([Spools::defer, Spools::fail, |_: &mut Spools| (), Spools::defer] as [fn(&mut Spools); 4]);

        assert_eq!(spools.back_up(), [vec![2, 3, 0], vec![1]]);
    }
}
