//! The messages of one replica by their places: the newest from memory, the others from the log.

use crate::{
    groups::stores::Archive,
    inboxes::storage::{cache::Cache, excerpt::Excerpt, state::Inboxes},
    replica::{Replica, machine::beside},
};
use parking_lot::Mutex;
use rollcall_inbox::Place;
use rollcall_types::{LogIndex, Message};
use std::{io, sync::Arc};
use tokio::sync::Semaphore;

/// Most entries of one group that are read from disk for readers at once. Each takes a thread.
const DISK_READS_MAX: usize = 4;

/// The messages that the inboxes of one replica hold.
pub struct MessageStore {
    pub(super) replica: Arc<Replica<Inboxes>>,
    pub(super) archive: Arc<dyn Archive>,
    /// Held while messages are pulled for a snapshot, so that a repeated attempt pulls nothing twice.
    pub(super) pulling: tokio::sync::Mutex<()>,
    cache: Arc<Mutex<Cache>>,
    disk_reads: Semaphore,
}

impl MessageStore {
    pub(super) fn new(replica: Arc<Replica<Inboxes>>, archive: Arc<dyn Archive>) -> MessageStore {
        let cache = Arc::clone(&replica.read().state.cache);
        let disk_reads = Semaphore::new(DISK_READS_MAX);
        MessageStore { replica, archive, pulling: tokio::sync::Mutex::default(), cache, disk_reads }
    }

    /// The messages at places that this replica's state has named. `None` for one that no inbox needs any more, by a
    /// committed entry that may not be applied here yet.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn fetch(&self, places: &[Place]) -> io::Result<Vec<Option<Arc<Message>>>> {
        let mut messages = Vec::with_capacity(places.len());
        for run in places.chunk_by(|a, b| a.index == b.index) {
            let excerpt = self.through_cache(run[0].index).await?;
            messages.extend(run.iter().map(|place| excerpt.get(place.ordinal)));
        }
        Ok(messages)
    }

    async fn through_cache(&self, index: LogIndex) -> io::Result<Arc<Excerpt>> {
        let cached = || self.cache.lock().get(index);
        if let Some(excerpt) = cached() {
            return Ok(excerpt);
        }
        let _turn = self.disk_reads.acquire().await.map_err(io::Error::other)?;
        // Many readers of one entry: an earlier one has brought it.
        if let Some(excerpt) = cached() {
            return Ok(excerpt);
        }
        let excerpt = Arc::new(self.read(index).await?);
        if !excerpt.0.is_empty() {
            self.cache.lock().insert(index, Arc::clone(&excerpt));
        }
        Ok(excerpt)
    }

    /// The messages of an entry that are needed now, from the log.
    pub(super) async fn read(&self, index: LogIndex) -> io::Result<Excerpt> {
        let needed = || self.replica.read().state.state.needed_of(index);
        let ordinals = needed();
        // Where nothing is needed, the log may hold an entry that was never committed.
        if ordinals.is_empty() {
            return Ok(Excerpt::default());
        }
        match self.archive.read_kept(index.0).await? {
            Some(kept) => beside(move || Excerpt::decode(&kept, &ordinals)).await?.map_err(io::Error::other),
            None if needed().is_empty() => Ok(Excerpt::default()),
            None => Err(io::Error::new(io::ErrorKind::NotFound, format!("the messages of entry {index} are missing"))),
        }
    }
}
