//! Moves the logs of the partitions from sled to the journal while they are in use.
//!
//! 1. The directory's header gets a version that earlier releases reject. New partitions now start in the journal.
//! 2. A log's entries are copied while it keeps writing to sled.
//! 3. Its writes pause, the remaining entries are copied, and one commit stores its log metadata in the journal.
//! 4. Its sled tree is marked as retired and purged, and the writes resume.
//!
//! The commit of step 3 is the switch point: a log is in the journal exactly if the journal has its metadata. After a
//! crash before it, the copy starts again.

use super::Store;
use crate::{
    free_space::ensure_room_for_copy,
    journal::{record::encode_entry, writer::Journal},
    log::queue::{MoveStep, Priority, Queue, WriteOp, WriteOpKind},
    log_store::LogStore,
};
use std::{io, path::Path, sync::Arc};
use tokio::sync::oneshot;

/// The size of the entries that one commit copies. Writes of other partitions may wait for that commit.
const COPY_STEP_BYTES: usize = 512 << 10;

/// How much of a log the journal already has.
#[derive(Clone, Copy, Default)]
pub(super) struct CopyProgress {
    next_index: u64,
    /// How often the log had been truncated when the copy started. A later truncation invalidates the copy.
    truncations: u64,
}

impl Store {
    /// Moves the logs of all partitions to the journal, where new ones start from now on. Releases before 0.6.0 cannot
    /// open the data directory afterwards. Does nothing if the move is complete. Calls must not overlap.
    ///
    /// # Errors
    /// Fails if the store has failed or is closed, if the disk is nearly full, or on an I/O error. The call can be
    /// retried.
    pub async fn move_partitions_to_journal(&self) -> io::Result<()> {
        let journal = self.enable_partition_journal().await?;

        let mut partitions = self.groups();
        partitions.retain(|id| id.as_partition().is_some());

        for id in partitions {
            let log = self.log(&mut self.state.lock(), id);
            if let Some(log) = log {
                log.move_to(&journal, self.directory.path()).await?;
            }
        }

        Ok(())
    }

    /// Creates the journal before the header refers to it.
    pub(super) async fn enable_partition_journal(&self) -> io::Result<Arc<Journal>> {
        self.shared.health.check()?;
        let journal = {
            let mut open = self.state.lock();
            if open.database.is_none() {
                return Err(io::Error::other("the store is closed"));
            }

            self.journal(&mut open).map_err(io::Error::other)?
        };

        let directory = self.directory.clone();
        let enabled = tokio::task::spawn_blocking(move || directory.enable_partition_journal()).await?;
        enabled.map_err(io::Error::other)?;
        Ok(journal)
    }
}

impl LogStore {
    async fn move_to(&self, journal: &Arc<Journal>, directory: &Path) -> io::Result<()> {
        let is_moved = self.group.tree().is_none() || self.group.writer_state().is_retired;
        if is_moved {
            return Ok(());
        }

        // All nodes move at the same time, so a copy that filled the disk could stop the whole cluster.
        if self.journal().is_none() {
            let copy_bytes = self.copy_bytes().await?;
            let directory = directory.to_owned();
            tokio::task::spawn_blocking(move || ensure_room_for_copy(&directory, copy_bytes)).await??;
        }

        // The second pass copies what was appended during the first, which keeps the pause short.
        let progress = self.copy_entries(journal, CopyProgress::default()).await?;
        let progress = self.copy_entries(journal, progress).await?;

        let _paused = self.engine.gate.write().await;
        if self.journal().is_none() {
            self.switch(journal, progress).await?;
        } else {
            // A cancelled move may have left its switch in the queue.
            let waiting = self.queue_step(&journal.queue, Priority::High, MoveStep::Flush).await?;
            self.wait_until_durable(waiting).await?;
        }

        self.retire().await?;
        tracing::info!(group = %self.group.id, "moved the log to the journal");
        Ok(())
    }

    /// Returns the size that the log's entries will have in the journal.
    async fn copy_bytes(&self) -> io::Result<u64> {
        let end = self.group.view().extent.end();
        let mut next_index = 0;
        let mut bytes = 0;

        while next_index < end {
            let entries = self.read(next_index..end, Some(COPY_STEP_BYTES)).await?;
            let Some(last) = entries.last() else { break };
            next_index = last.log_id.index + 1;

            for entry in &entries {
                bytes += encode_entry(self.group.id, entry).map_err(io::Error::other)?.bytes as u64;
            }
        }

        Ok(bytes)
    }

    /// Copies the entries that the journal lacks, up to the current end of the log.
    pub(super) async fn copy_entries(&self, journal: &Journal, progress: CopyProgress) -> io::Result<CopyProgress> {
        if self.journal().is_some() {
            return Ok(progress);
        }

        let (end, truncations) = {
            let view = self.group.view();
            (view.extent.end(), view.truncations)
        };

        let mut next_index = if truncations == progress.truncations { progress.next_index } else { 0 };
        while next_index < end {
            let entries = self.read(next_index..end, Some(COPY_STEP_BYTES)).await?;
            let Some(last) = entries.last() else { break };
            next_index = last.log_id.index + 1;

            let mut encoded = Vec::with_capacity(entries.len());
            for entry in &entries {
                encoded.push(encode_entry(self.group.id, entry).map_err(io::Error::other)?);
            }

            let waiting = self.queue_step(&journal.queue, Priority::High, MoveStep::Copy(encoded)).await?;
            self.wait_until_durable(waiting).await?;
        }

        Ok(CopyProgress { next_index, truncations })
    }

    /// Completes the copy and makes the journal the log's store. The log's writes must be paused.
    pub(super) async fn switch(&self, journal: &Arc<Journal>, progress: CopyProgress) -> io::Result<()> {
        let waiting = self.queue_step(&self.shared.queue, Priority::Normal, MoveStep::Flush).await?;
        self.wait_until_durable(waiting).await?;
        self.copy_entries(journal, progress).await?;

        // Nothing is awaited between queueing the switch and redirecting the log. If the caller is cancelled, later
        // writes therefore follow the switch into the journal.
        let metadata = Box::new(self.group.writer_state().metadata);
        let waiting = self.queue_step(&journal.queue, Priority::High, MoveStep::Switch(metadata)).await?;
        self.engine.journal.get_or_init(|| Arc::clone(journal));

        // A read from sled that is in progress may miss entries once they are purged there. This makes it retry.
        self.group.view().truncations += 1;

        self.wait_until_durable(waiting).await
    }

    /// Marks the sled tree as outdated. The switch must be durable.
    pub(super) async fn retire(&self) -> io::Result<()> {
        let waiting = self.queue_step(&self.shared.queue, Priority::Normal, MoveStep::Retire).await?;
        self.wait_until_durable(waiting).await
    }

    /// Queues one write of the move, and returns the channel for its result.
    async fn queue_step(
        &self,
        queue: &Arc<Queue>,
        priority: Priority,
        step: MoveStep,
    ) -> io::Result<oneshot::Receiver<io::Result<()>>> {
        let bytes: usize = match &step {
            MoveStep::Copy(entries) => entries.iter().map(|entry| entry.bytes).sum(),
            _ => 0,
        };

        let permit = queue.reserve_capacity(bytes, priority).await.ok_or_else(|| self.unavailable_error())?;
        let (done, waiting) = oneshot::channel();
        let op = WriteOp { group: Arc::clone(&self.group), kind: WriteOpKind::Move { step, done }, permit };
        queue.push(op, priority).map_err(|_| self.unavailable_error())?;
        Ok(waiting)
    }
}
