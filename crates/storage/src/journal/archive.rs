//! What an inbox group asks of its log beyond openraft's traits: entries whether purged or not, and excerpts of them.
//! The log of any other group has no archive.

use crate::{
    journal::record::Key,
    log::{log_store::LogStore, queue::OpKind, record::ENTRY_BYTES_MAX},
    raft_types::Entry,
};
use bytes::Bytes;
use std::io;
use tokio::sync::oneshot;

/// What is kept of an entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Kept {
    /// All of it.
    Entry(Entry),
    /// What [`LogStore::save_excerpts`] was last given for it.
    Excerpt(Bytes),
}

impl LogStore {
    /// The excerpt of an entry, else the entry, even a purged one. `None` once it is released.
    ///
    /// # Errors
    /// When the store has failed, or fails now because the record is damaged.
    pub async fn read_kept(&self, index: u64) -> io::Result<Option<Kept>> {
        self.shared.health.check()?;
        let Some(journal) = &self.journal else { return Ok(None) };
        // Memory first: an entry leaves it only once the journal's index has it.
        let cached = self.group.view().cache.read(index..index.saturating_add(1), None).next();
        let [excerpt, entry] = [true, false].map(|is_excerpt| Key { group: self.group.id, index, is_excerpt });
        let location = {
            let records = journal.index.lock();
            records.get(excerpt).or_else(|| records.get(entry).filter(|_| cached.is_none())).cloned()
        };
        let Some(location) = location else { return Ok(cached.map(Kept::Entry)) };
        let reading = tokio::task::spawn_blocking(move || match location.is_excerpt {
            true => location.read(excerpt).map(Kept::Excerpt),
            false => location.read_entry(entry).map(Kept::Entry),
        });
        let read = reading.await.map_err(io::Error::other)?;
        Ok(Some(read.inspect_err(|error| self.shared.health.fail(&error.clone().into()))?))
    }

    /// Keeps excerpts by the indexes of their entries, which the log need not have. Returns when they and all earlier
    /// writes of the group are durable.
    ///
    /// # Errors
    /// When one is larger than [`ENTRY_BYTES_MAX`], or the store has failed or is closed.
    pub async fn save_excerpts(&self, excerpts: Vec<(u64, Bytes)>) -> io::Result<()> {
        if excerpts.iter().any(|(_, body)| body.len() > ENTRY_BYTES_MAX) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "an excerpt is larger than any entry"));
        }
        let permit = self.room(excerpts.iter().map(|(_, body)| body.len()).sum()).await?;
        let (done, waiting) = oneshot::channel();
        // A refused push drops the sender, which ends the waiting.
        drop(self.push(OpKind::Excerpts { excerpts, done }, permit));
        self.durable(waiting).await
    }

    /// Whether an excerpt of this entry is durable.
    #[must_use]
    pub fn has_excerpt(&self, index: u64) -> bool {
        let key = Key { group: self.group.id, index, is_excerpt: true };
        self.journal.as_ref().is_some_and(|journal| journal.index.lock().get(key).is_some())
    }

    /// The purged entries of which something is kept, ascending from an index, each with its bytes on disk.
    #[must_use]
    pub fn archived(&self, from: u64, most: usize) -> Vec<(u64, u64)> {
        self.journal.as_ref().map_or_else(Vec::new, |journal| journal.index.lock().archived(self.group.id, from, most))
    }

    /// Gives up what is kept of these purged entries. Nothing is written: until its segment is deleted, a restart brings
    /// it back.
    pub fn release(&self, indexes: &[u64]) {
        if let Some(journal) = &self.journal {
            journal.index.lock().release(self.group.id, indexes);
        }
    }
}
