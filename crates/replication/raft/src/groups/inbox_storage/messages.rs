//! Looks up the messages of one replica by log position, in the cache first and then in the log.

use crate::{
    groups::{
        inbox_storage::{cache::Cache, excerpt::Excerpt, spools::LocalSpools, state::Inboxes},
        stores::Archive,
    },
    replica::{Replica, machine::run_blocking},
};
use parking_lot::Mutex;
use rollcall_inbox::LogPosition;
use rollcall_types::{LogIndex, Message};
use std::{io, sync::Arc};
use tokio::sync::Semaphore;

/// The maximum number of concurrent disk reads for the readers of one group. Each read occupies a thread.
const DISK_READS_MAX: usize = 4;

/// Provides the messages that are queued in the inboxes of one replica.
pub struct MessageStore {
    pub(super) replica: Arc<Replica<Inboxes>>,
    pub(super) archive: Arc<dyn Archive>,
    /// A lock held while the messages that a snapshot refers to are fetched from its sender, so that a retry does not
    /// fetch them twice.
    pub(super) pull_lock: tokio::sync::Mutex<()>,
    pub(crate) spools: LocalSpools,
    cache: Arc<Mutex<Cache>>,
    disk_reads: Semaphore,
}

impl MessageStore {
    pub(super) fn new(replica: Arc<Replica<Inboxes>>, archive: Arc<dyn Archive>) -> MessageStore {
        let cache = Arc::clone(&replica.read().state.cache);
        let disk_reads = Semaphore::new(DISK_READS_MAX);
        let spools = LocalSpools::new(Arc::clone(&replica));
        MessageStore { replica, archive, spools, pull_lock: tokio::sync::Mutex::default(), cache, disk_reads }
    }

    /// Returns the messages at the given log positions, which must come from this replica's state. A message is `None`
    /// if no inbox needs it any more. The committed entry that made it unnecessary may not be applied on this replica
    /// yet.
    pub async fn fetch(&self, places: &[LogPosition]) -> io::Result<Vec<Option<Arc<Message>>>> {
        let mut messages = Vec::with_capacity(places.len());
        for run in places.chunk_by(|a, b| a.index == b.index) {
            let excerpt = self.read_through_cache(run[0].index).await?;
            messages.extend(run.iter().map(|place| excerpt.get(place.ordinal)));
        }
        Ok(messages)
    }

    async fn read_through_cache(&self, index: LogIndex) -> io::Result<Arc<Excerpt>> {
        let cached = || self.cache.lock().get(index);
        if let Some(excerpt) = cached() {
            return Ok(excerpt);
        }

        let _turn = self.disk_reads.acquire().await.map_err(io::Error::other)?;

        // Another task may have cached this log entry's messages while this task waited for a disk read permit.
        if let Some(excerpt) = cached() {
            return Ok(excerpt);
        }

        let excerpt = Arc::new(self.read(index).await?);
        if !excerpt.0.is_empty() {
            self.cache.lock().insert(index, Arc::clone(&excerpt));
        }

        Ok(excerpt)
    }

    /// Reads the messages of a log entry that are still needed, bypassing the cache.
    pub(super) async fn read(&self, index: LogIndex) -> io::Result<Excerpt> {
        let needed = || self.replica.read().state.state.needed_ordinals(index);
        let ordinals = needed();

        // If no message is needed, the log may hold an uncommitted entry at this index, so do not read it.
        if ordinals.is_empty() {
            return Ok(Excerpt::default());
        }

        match self.archive.read_entry_or_excerpt(index.0).await? {
            Some(kept) => run_blocking(move || Excerpt::decode(&kept, &ordinals)).await?.map_err(io::Error::other),
            None if needed().is_empty() => Ok(Excerpt::default()),
            None => {
                Err(io::Error::new(io::ErrorKind::NotFound, format!("the messages of log entry {index} are missing")))
            }
        }
    }
}
