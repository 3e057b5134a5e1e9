//! Converts a data directory from before format 10, which has the logs of its partitions in sled. It runs while the
//! store opens, before anything else writes.
//!
//! 1. The directory's header gets a version that earlier releases reject. They would take a partial copy for a log.
//! 2. The entries of all partitions are copied to the journal. Without log metadata, they are not a log yet.
//! 3. One commit stores the log metadata of all partitions in the journal.
//! 4. Their sled trees are marked as retired, and emptied.
//!
//! A log is in the journal exactly if the journal has its metadata. So after a crash, the conversion starts again at
//! step 2 or 4. Release 0.6.0 took the same steps for one partition at a time, and may have left them unfinished.

#[cfg(test)]
mod tests;

use crate::{
    directory::DataDirectory,
    error::{CorruptLog, StoreError},
    free_space::ensure_room_for_copy,
    journal::{
        appender::Appender,
        record::{RecordKey, encode_entry},
    },
    log::{
        group::GroupLog,
        record::{LogMetadata, METADATA_KEY, RETIRED_KEY, entry_key},
    },
    log_store::read_tree,
};
use rollcall_types::GroupId;
use std::io;

/// The size of the entries that one commit copies.
const COPY_STEP_BYTES: usize = 4 << 20;

impl DataDirectory {
    /// Returns true if the directory has data from before format 10, which [`crate::Store::open`] converts.
    #[must_use]
    pub fn needs_conversion(&self) -> bool {
        !self.has_partition_journal() && self.path().join("db").exists()
    }
}

/// A partition's log in sled, which recovery has verified.
pub(crate) struct SledLog {
    id: GroupId,
    tree: sled::Tree,
    metadata: LogMetadata,
    has_purged_entries: bool,
}

impl SledLog {
    pub(crate) fn new(log: &GroupLog, tree: sled::Tree) -> Self {
        let state = log.writer_state();
        SledLog { id: log.id, tree, metadata: state.metadata, has_purged_entries: state.pending_deletion.is_some() }
    }

    fn entries(&self) -> sled::Iter {
        self.tree.range(entry_key(0, 0)..entry_key(u64::MAX, 0))
    }

    fn is_retired(&self) -> io::Result<bool> {
        Ok(self.tree.contains_key(RETIRED_KEY)?)
    }

    fn copy_entries(&self, journal: &mut Appender, after_write: &mut dyn FnMut()) -> io::Result<()> {
        let end = self.metadata.extent.end();
        let mut next_index = self.metadata.extent.first;

        while next_index < end {
            let mut records = Vec::new();
            for entry in read_tree(self.id, &self.tree, next_index..end, Some(COPY_STEP_BYTES))? {
                let key = RecordKey { group: self.id, index: next_index, is_excerpt: false };
                let encoded = encode_entry(self.id, &entry).map_err(io::Error::other)?;
                records.extend(encoded.parts.into_iter().map(|body| (key, body.into())));
                next_index += 1;
            }

            journal.commit(records)?;
            after_write();
        }

        Ok(())
    }

    /// The empty tree stays, and reveals a journal that has been replaced with an older copy.
    fn retire(&self) -> io::Result<()> {
        let mut metadata = self.metadata;
        if let Some(last) = metadata.extent.last {
            metadata.extent.purge(last);
        }

        let mut batch = sled::Batch::default();
        batch.insert(&RETIRED_KEY, Vec::<u8>::new());
        batch.insert(&METADATA_KEY, metadata.encode(self.id).map_err(io::Error::other)?);
        self.tree.apply_batch(batch)?;

        for key in self.entries().keys() {
            self.tree.remove(key?)?;
        }

        Ok(())
    }
}

/// Moves the logs to the journal. `sync_database` makes the writes to sled durable, and `after_write` lets a test take
/// the files after each step.
pub(crate) fn convert(
    directory: &DataDirectory,
    logs: &[SledLog],
    journal: &mut Appender,
    sync_database: &mut dyn FnMut() -> io::Result<()>,
    after_write: &mut dyn FnMut(),
) -> Result<(), StoreError> {
    let io = |source: io::Error| StoreError::Io { path: directory.path().to_owned(), source };

    let unmoved: Vec<&SledLog> = logs.iter().filter(|log| !journal.state.log_metadata.contains_key(&log.id)).collect();
    for log in &unmoved {
        if log.is_retired().map_err(io)? {
            let reason = "it has moved to the journal, which does not contain it".to_owned();
            return Err(CorruptLog { group: log.id, index: None, reason }.into());
        }
    }

    ensure_room(directory, &unmoved).map_err(io)?;

    directory.enable_partition_journal().map_err(|error| io(io::Error::other(error)))?;
    after_write();

    unmoved.iter().try_for_each(|log| log.copy_entries(journal, after_write)).map_err(io)?;

    switch_logs(&unmoved, journal).map_err(io)?;
    after_write();

    for log in logs {
        if log.has_purged_entries || !log.is_retired().map_err(io)? {
            log.retire().and_then(|()| sync_database()).map_err(io)?;
            after_write();
        }
    }

    Ok(())
}

/// Fails while the former release can still start, unless the disk has room for the copy.
fn ensure_room(directory: &DataDirectory, logs: &[&SledLog]) -> io::Result<()> {
    if logs.is_empty() {
        return Ok(());
    }

    let mut bytes = 0;
    for value in logs.iter().flat_map(|log| log.entries().values()) {
        bytes += value?.len() as u64;
    }

    // An interrupted copy keeps its space, so the first attempt needs room for a second one.
    let copies = if directory.needs_conversion() { 2 } else { 1 };
    ensure_room_for_copy(directory.path(), copies * bytes)?;

    tracing::info!(bytes, "converting the data of an earlier release");
    Ok(())
}

fn switch_logs(logs: &[&SledLog], journal: &mut Appender) -> io::Result<()> {
    if logs.is_empty() {
        return Ok(());
    }

    // Each store counts its own revisions.
    for log in logs {
        *journal.metadata_mut(log.id) = LogMetadata { revision: 0, ..log.metadata };
    }

    journal.commit(Vec::new())?;
    journal.sync_witness()
}
