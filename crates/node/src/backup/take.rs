//! Creates a backup of the whole cluster as a stream. The groups are read one after another as the client downloads,
//! each at a read point that covers everything acknowledged before. See `restore.rs` for the reverse.

use crate::backup::{in_transit, restore::Restoring};
use async_trait::async_trait;
use bytes::Bytes;
use rand::Rng as _;
use rollcall_backup::{BackupHead, BackupWriter};
use rollcall_contracts::{BackupError, Backups, FilePieces, PiecesCut, RestoreError, Restored, StatusError};
use rollcall_raft::{Replication, SessionReads};
use rollcall_types::{BackupId, GroupId, InboxGroup, LogIndex};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Maximum size of one streamed chunk of a group's state.
const PIECE_BYTES_MAX: usize = 256 * 1024;
/// How long to retry reading a group. It is long enough for an election or the loss of a node.
const GROUP_WITHIN: Duration = Duration::from_secs(30);
const GROUP_PAUSE: Duration = Duration::from_millis(100);

/// Implements [`Backups`] on the Raft groups.
pub(crate) struct ReplicatedBackups {
    node: String,
    replication: Arc<Replication>,
    /// Allows one backup or restore at a time, because each holds a group's whole state in memory.
    room: Arc<Semaphore>,
}

impl ReplicatedBackups {
    pub(crate) fn new(replication: Arc<Replication>, node: String) -> Self {
        ReplicatedBackups { node, replication, room: Arc::new(Semaphore::new(1)) }
    }
}

#[async_trait]
impl Backups for ReplicatedBackups {
    async fn take(&self) -> Result<Box<dyn FilePieces>, BackupError> {
        let replication = &self.replication;
        let room = Arc::clone(&self.room).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        // Read before the response starts, so that a node without a quorum can still return an error.
        let accounts = replication.states().state_of(GroupId::CLUSTER).await.map_err(|_| BackupError::Unavailable)?;
        let inboxes: VecDeque<_> = replication.groups().inbox_groups().collect();
        let head = {
            let applied = replication.groups().cluster().replica().read();
            if applied.state.is_restoring() {
                return Err(BackupError::Restoring);
            }
            let facts = applied.state.facts().ok_or(BackupError::Unavailable)?;
            BackupHead {
                id: BackupId(rand::rng().random()),
                taken_at: applied.state.real_time().at(applied.state.time()),
                partitions: facts.partitions,
                cluster_id: facts.cluster_id.clone(),
                cluster_name: facts.name.clone(),
                program: env!("CARGO_PKG_VERSION").to_owned(),
                has_sessions: !inboxes.is_empty(),
            }
        };
        tracing::info!(backup = %head.id, "creating a backup");
        let (writer, begin) = BackupWriter::begin(&head);
        let mut taking = Taking {
            replication: Arc::clone(replication),
            ready: VecDeque::from([Bytes::from(begin)]),
            left: (1..head.groups()).map(GroupId).collect(),
            inboxes,
            sessions: None,
            writer: Some(writer),
            _room: room,
        };
        taking.enter(GroupId::CLUSTER, accounts);
        Ok(Box::new(taking))
    }

    async fn restore(&self, file: Box<dyn FilePieces>, by: &str, source: &str) -> Result<Restored, RestoreError> {
        let replication = &self.replication;
        let _room = Arc::clone(&self.room).try_acquire_owned().map_err(|_| RestoreError::Busy)?;
        let by = rollcall_cluster::Actor { name: by.to_owned(), source: source.to_owned(), node: self.node.clone() };
        let restored = Restoring::new(Arc::clone(replication), by).restore(file).await;
        match &restored {
            Ok(restored) => tracing::info!(?restored, "backup restored"),
            Err(error) => tracing::warn!(%error, "restore failed"),
        }
        restored
    }
}

/// A backup that is being streamed to the client.
struct Taking {
    replication: Arc<Replication>,
    ready: VecDeque<Bytes>,
    left: VecDeque<GroupId>,
    inboxes: VecDeque<InboxGroup>,
    /// The session reader of the current inbox group.
    sessions: Option<SessionReads>,
    /// `None` after the end of the file has been written or a read has failed.
    writer: Option<BackupWriter>,
    _room: OwnedSemaphorePermit,
}

impl Taking {
    fn enter(&mut self, group: GroupId, (index, mut state): (LogIndex, Bytes)) {
        let Some(writer) = &mut self.writer else { return };
        let (before, behind) = writer.group(group, index, &state);
        self.ready.push_back(Bytes::from(before));
        while !state.is_empty() {
            self.ready.push_back(state.split_to(state.len().min(PIECE_BYTES_MAX)));
        }
        self.ready.push_back(Bytes::from(behind));
    }

    /// Queues the next group state, the next batch of sessions, or the end of the file.
    async fn go_on(&mut self) -> Result<(), StatusError> {
        let replication = Arc::clone(&self.replication);
        if let Some(group) = self.left.pop_front() {
            self.enter(group, patiently(|| replication.states().state_of(group)).await?);
        } else if let (Some(sessions), Some(writer)) = (&mut self.sessions, &mut self.writer)
            && let Some(part) = sessions.next(GROUP_WITHIN).await?
        {
            self.ready.push_back(Bytes::from(writer.sessions(sessions.group(), &part)));
        } else if let Some(group) = self.inboxes.pop_front() {
            if self.sessions.take().is_none() {
                patiently(|| in_transit::arrived(&**replication.inboxes())).await?;
            }
            self.sessions = Some(
                patiently(|| {
                    SessionReads::begin(replication.groups(), replication.states(), &**replication.inboxes(), group)
                })
                .await?,
            );
        } else {
            self.ready.extend(self.writer.take().map(|writer| Bytes::from(writer.end())));
        }
        Ok(())
    }
}

async fn patiently<T, F: Future<Output = Result<T, StatusError>>>(ask: impl Fn() -> F) -> Result<T, StatusError> {
    let until = Instant::now() + GROUP_WITHIN;
    loop {
        match ask().await {
            Err(_) if Instant::now() < until => {}
            done => return done,
        }
        tokio::time::sleep(GROUP_PAUSE).await;
    }
}

#[async_trait]
impl FilePieces for Taking {
    async fn next(&mut self) -> Option<Result<Bytes, PiecesCut>> {
        while self.ready.is_empty() && self.writer.is_some() {
            if let Err(error) = self.go_on().await {
                tracing::warn!(%error, "backup aborted");
                self.writer = None;
                return Some(Err(PiecesCut));
            }
        }
        self.ready.pop_front().map(Ok)
    }
}
