//! Reads the spools of an inbox group from data directories.

use crate::{
    backup::spool_parts::{SpoolParts, SpoolSource},
    config::RESTORE_PART_BYTES,
    spool_reader::SpoolPage,
};
use futures_util::FutureExt as _;
use rollcall_inbox::{Spool, SpoolAppend, SpoolId};
use rollcall_storage::{StoppedDirectory, decode_frames};
use rollcall_types::{EncodedRecord, GroupId};
use std::{collections::BTreeMap, ops::Range};

pub(super) struct SalvagedSpools<'s> {
    group: GroupId,
    directory: &'s StoppedDirectory,
    spools: BTreeMap<SpoolId, Spool>,
    /// The records after the snapshot, by spool number and offset. The files may lack them.
    replayed: BTreeMap<(u64, u64), &'s EncodedRecord>,
    /// The bytes of each spool that could not be read.
    unreadable: BTreeMap<u64, u64>,
}

impl<'s> SalvagedSpools<'s> {
    pub(super) fn new(
        group: GroupId,
        directory: &'s StoppedDirectory,
        spools: BTreeMap<SpoolId, Spool>,
        appends: &'s [SpoolAppend],
    ) -> Self {
        let replayed = appends.iter().map(|append| ((append.number, append.offset), &*append.record)).collect();
        SalvagedSpools { group, directory, spools, replayed, unreadable: BTreeMap::new() }
    }

    /// Passes the parts to `write_part`, and returns a finding for each damaged spool.
    pub(super) fn write(
        mut self,
        mut write_part: impl FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<Vec<String>, String> {
        let mut parts = SpoolParts::new(&self.spools);
        while let Some(part) =
            parts.next_part(&mut self).now_or_never().ok_or("a read of a spool has not finished")??
        {
            write_part(&part)?;
        }

        let describe = |(id, spool): (&SpoolId, &Spool)| {
            let bytes = self.unreadable.get(&spool.number)?;
            Some(format!("{}: {bytes} bytes of the spool {id:?} are unreadable, and not in the backup", self.group))
        };
        Ok(self.spools.iter().filter_map(describe).collect())
    }

    fn read_file(&self, number: u64, offsets: Range<u64>) -> Option<Vec<EncodedRecord>> {
        let available = usize::try_from(offsets.end - offsets.start).ok()?;
        let decode = |length: usize| {
            let bytes = self.directory.read_spool(self.group, number, offsets.start, length.min(available)).ok()?;
            decode_frames(number, offsets.start, &bytes).ok()
        };

        let frames = decode(RESTORE_PART_BYTES)?;
        let records = if frames.records.is_empty() { decode(frames.next_bytes)?.records } else { frames.records };
        Some(records).filter(|records| !records.is_empty())
    }
}

impl SpoolSource for SalvagedSpools<'_> {
    async fn spools(&mut self) -> Result<BTreeMap<SpoolId, Spool>, String> {
        Ok(self.spools.clone())
    }

    async fn read(&mut self, number: u64, offsets: Range<u64>) -> Result<SpoolPage, String> {
        let mut replayed = self.replayed.range((number, offsets.start)..(number, offsets.end));
        let file_end = replayed.clone().next().map_or(offsets.end, |((_, offset), _)| *offset);

        if file_end == offsets.start {
            let mut bytes = 0;
            let fits = |(_, record): &(_, &&EncodedRecord)| {
                let has_room = bytes < RESTORE_PART_BYTES;
                bytes += record.0.len();
                has_room
            };
            return Ok(SpoolPage::Records(
                replayed.by_ref().take_while(fits).map(|(_, record)| (*record).clone()).collect(),
            ));
        }

        if let Some(records) = self.read_file(number, offsets.start..file_end) {
            return Ok(SpoolPage::Records(records));
        }

        // No record boundary is known in a damaged file, so continue with the replayed records.
        *self.unreadable.entry(number).or_default() += file_end - offsets.start;
        let remaining = replayed.count() as u64;
        if let Some(spool) = self.spools.values_mut().find(|spool| spool.number == number) {
            spool.head.offset = file_end;
            spool.head.sequence = spool.tail.sequence - remaining;
        }

        Ok(SpoolPage::RemovedBefore(file_end))
    }
}
