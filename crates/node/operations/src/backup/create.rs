//! Creates a backup of the whole cluster as a stream. The groups are read one after another as the client downloads,
//! each at a read point that covers everything acknowledged before. See `restore.rs` for the reverse.

use crate::backup::{in_transit, restore::RestoreJob};
use async_trait::async_trait;
use bytes::Bytes;
use rand::RngExt as _;
use rollcall_backup::{BackupHeader, BackupWriter};
use rollcall_contracts::{
    BackupError, Backups, ChunkStream, RestoreError, RestoreOptions, RestoreSummary, StatusError, StreamTruncated,
};
use rollcall_raft::{Replication, SessionBackupReader};
use rollcall_types::{BackupId, GroupId, InboxGroup, LogIndex, formats};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Maximum size of one streamed chunk of a group's state.
const CHUNK_BYTES_MAX: usize = 256 * 1024;
/// How long to retry reading a group. It is long enough for an election or the loss of a node.
const GROUP_READ_TIMEOUT: Duration = Duration::from_secs(30);
const GROUP_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Implements [`Backups`] on the Raft groups.
pub struct ReplicatedBackups {
    node_name: String,
    filters_at_delivery: bool,
    replication: Arc<Replication>,
    /// Allows one backup or restore at a time, because each holds a group's whole state in memory.
    permits: Arc<Semaphore>,
}

impl ReplicatedBackups {
    pub fn new(replication: Arc<Replication>, node_name: String, filters_at_delivery: bool) -> Self {
        ReplicatedBackups { node_name, filters_at_delivery, replication, permits: Arc::new(Semaphore::new(1)) }
    }
}

#[async_trait]
impl Backups for ReplicatedBackups {
    async fn create_backup(&self) -> Result<Box<dyn ChunkStream>, BackupError> {
        let replication = &self.replication;
        let room = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| BackupError::Busy)?;

        // Read the cluster group's state before the HTTP response starts, so that a node without a quorum can still
        // return an error.
        let accounts =
            replication.state_reads().read_state(GroupId::CLUSTER).await.map_err(|_| BackupError::Unavailable)?;
        let remaining_inbox_groups: VecDeque<_> = replication.groups().inbox_groups().collect();
        let head = {
            let applied = replication.groups().cluster().replica().read();
            if applied.state.is_restoring() {
                return Err(BackupError::Restoring);
            }

            let facts = applied.state.settings().ok_or(BackupError::Unavailable)?;
            BackupHeader {
                id: BackupId(rand::rng().random()),
                taken_at: applied.state.real_time().to_wall_clock(applied.state.time()),
                partitions: facts.partitions,
                cluster_id: facts.cluster_id.clone(),
                cluster_name: facts.name.clone(),
                program: env!("CARGO_PKG_VERSION").to_owned(),
                has_sessions: !remaining_inbox_groups.is_empty(),
                filters_at_delivery: self.filters_at_delivery
                    && replication.groups().can_write_format(formats::SPOOL_BACKUPS),
            }
        };

        tracing::info!(backup = %head.id, "creating a backup");
        let (writer, begin) = BackupWriter::begin(&head);
        let mut taking = BackupStream {
            replication: Arc::clone(replication),
            ready_chunks: VecDeque::from([Bytes::from(begin)]),
            remaining_groups: (1..head.group_count()).map(GroupId).collect(),
            remaining_inbox_groups,
            sessions: None,
            writer: Some(writer),
            _permit: room,
        };

        taking.enqueue_group_state(GroupId::CLUSTER, accounts);
        Ok(Box::new(taking))
    }

    async fn restore(
        &self,
        file: Box<dyn ChunkStream>,
        options: RestoreOptions,
        by: &str,
        source: &str,
    ) -> Result<RestoreSummary, RestoreError> {
        let replication = &self.replication;
        let _room = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| RestoreError::Busy)?;
        let by =
            rollcall_cluster::Actor { name: by.to_owned(), source: source.to_owned(), node: self.node_name.clone() };
        let restored =
            RestoreJob::new(Arc::clone(replication), by, self.filters_at_delivery).restore(file, options).await;
        match &restored {
            Ok(RestoreSummary { backup, cluster, clients, sessions, queued_messages, .. }) => {
                tracing::info!(backup, cluster, clients, sessions, queued_messages, "backup restored");
            }
            Err(error) => tracing::warn!(%error, "restore failed"),
        }

        restored
    }
}

/// A backup that is being streamed to the client.
struct BackupStream {
    replication: Arc<Replication>,
    ready_chunks: VecDeque<Bytes>,
    remaining_groups: VecDeque<GroupId>,
    remaining_inbox_groups: VecDeque<InboxGroup>,
    /// The session reader of the current inbox group.
    sessions: Option<SessionBackupReader>,
    /// `None` after the end of the file has been written or a read has failed.
    writer: Option<BackupWriter>,
    _permit: OwnedSemaphorePermit,
}

impl BackupStream {
    fn enqueue_group_state(&mut self, group: GroupId, (index, mut state): (LogIndex, Bytes)) {
        let Some(writer) = &mut self.writer else { return };
        let (before, behind) = writer.group(group, index, &state);
        self.ready_chunks.push_back(Bytes::from(before));
        while !state.is_empty() {
            self.ready_chunks.push_back(state.split_to(state.len().min(CHUNK_BYTES_MAX)));
        }
        self.ready_chunks.push_back(Bytes::from(behind));
    }

    /// Queues the next piece of the backup for download: a Raft group's state, a batch of sessions, or the end-of-file
    /// marker.
    async fn advance(&mut self) -> Result<(), StatusError> {
        let replication = Arc::clone(&self.replication);
        if let Some(group) = self.remaining_groups.pop_front() {
            self.enqueue_group_state(group, retry_until_timeout(|| replication.state_reads().read_state(group)).await?);
        } else if let (Some(sessions), Some(writer)) = (&mut self.sessions, &mut self.writer)
            && let Some(part) = sessions.next_part(&**replication.inboxes(), GROUP_READ_TIMEOUT).await?
        {
            self.ready_chunks.push_back(Bytes::from(writer.sessions(sessions.group(), &part)));
        } else if let Some(group) = self.remaining_inbox_groups.pop_front() {
            if self.sessions.take().is_none() {
                retry_until_timeout(|| in_transit::wait_for_arrival(&**replication.inboxes())).await?;
            }

            self.sessions = Some(
                retry_until_timeout(|| {
                    SessionBackupReader::begin(
                        replication.groups(),
                        replication.state_reads(),
                        &**replication.inboxes(),
                        group,
                    )
                })
                .await?,
            );
        } else {
            self.ready_chunks.extend(self.writer.take().map(|writer| Bytes::from(writer.end())));
        }

        Ok(())
    }
}

async fn retry_until_timeout<T, F: Future<Output = Result<T, StatusError>>>(
    ask: impl Fn() -> F,
) -> Result<T, StatusError> {
    let until = Instant::now() + GROUP_READ_TIMEOUT;
    loop {
        match ask().await {
            Err(_) if Instant::now() < until => {}
            done => return done,
        }
        tokio::time::sleep(GROUP_RETRY_DELAY).await;
    }
}

#[async_trait]
impl ChunkStream for BackupStream {
    async fn next(&mut self) -> Option<Result<Bytes, StreamTruncated>> {
        while self.ready_chunks.is_empty() && self.writer.is_some() {
            if let Err(error) = self.advance().await {
                tracing::warn!(%error, "backup aborted");
                self.writer = None;
                return Some(Err(StreamTruncated));
            }
        }

        self.ready_chunks.pop_front().map(Ok)
    }
}
