//! Backups of the whole cluster from this node: group after group, each read at a point that covers everything
//! acknowledged before, made as they are asked for. What is done with one is in `restore.rs`.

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

/// Largest piece of a state on its way out.
const PIECE_BYTES_MAX: usize = 256 * 1024;
/// Longest time for which a group is asked again that does not answer: over an election, and over the loss of a node.
const GROUP_WITHIN: Duration = Duration::from_secs(30);
/// Pause between two tries.
const GROUP_PAUSE: Duration = Duration::from_millis(100);

/// [`Backups`] over the groups.
pub(crate) struct ReplicatedBackups {
    node: String,
    replication: Arc<Replication>,
    /// One at a time: a state is held whole.
    room: Arc<Semaphore>,
}

impl ReplicatedBackups {
    /// Of the node of this name.
    pub(crate) fn new(replication: Arc<Replication>, node: String) -> Self {
        ReplicatedBackups { node, replication, room: Arc::new(Semaphore::new(1)) }
    }
}

#[async_trait]
impl Backups for ReplicatedBackups {
    async fn take(&self) -> Result<Box<dyn FilePieces>, BackupError> {
        let replication = &self.replication;
        let room = Arc::clone(&self.room).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        // Read before the answer begins, so that a node without a quorum can say so.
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
        tracing::info!(backup = %head.id, "a backup is taken");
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
            Ok(restored) => tracing::info!(?restored, "a backup was restored"),
            Err(error) => tracing::warn!(%error, "a backup was not restored"),
        }
        restored
    }
}

/// A backup on its way out.
struct Taking {
    replication: Arc<Replication>,
    ready: VecDeque<Bytes>,
    left: VecDeque<GroupId>,
    inboxes: VecDeque<InboxGroup>,
    /// Of the inbox group that was begun last.
    sessions: Option<SessionReads>,
    /// `None` once the end was made.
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

    /// Reads the next state, or the next sessions, or makes the end.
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
                tracing::warn!(%error, "a backup breaks off");
                self.writer = None;
                return Some(Err(PiecesCut));
            }
        }
        self.ready.pop_front().map(Ok)
    }
}
