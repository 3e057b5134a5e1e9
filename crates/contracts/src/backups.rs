//! Backups of the whole cluster, and taking one over, as the management API sees them.

use async_trait::async_trait;
use bytes::Bytes;

/// Pieces of a file, in order.
#[async_trait]
pub trait FilePieces: Send {
    /// The next piece; `None` at the end.
    async fn next(&mut self) -> Option<Result<Bytes, PiecesCut>>;
}

/// The file does not go on, and is not whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the file breaks off")]
pub struct PiecesCut;

/// Takes backups and takes them over, implemented by `node`.
#[async_trait]
pub trait Backups: Send + Sync + 'static {
    /// Begins a backup. Each group is read at a position that covers everything acknowledged before this call. Pieces are
    /// made as they are asked for; where one cannot be made, the file breaks off.
    ///
    /// # Errors
    /// See [`BackupError`].
    async fn take(&self) -> Result<Box<dyn FilePieces>, BackupError>;

    /// Takes a backup over into this cluster, which must be empty. Returns once it serves what the backup holds. One that
    /// breaks off is gone on with when the same backup comes again; until then nobody serves.
    ///
    /// # Errors
    /// See [`RestoreError`].
    async fn restore(&self, file: Box<dyn FilePieces>, by: &str, source: &str) -> Result<Restored, RestoreError>;
}

/// What was taken over.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Restored {
    /// The backup's number.
    pub backup: String,
    /// Name of the cluster it is of.
    pub cluster: String,
    /// Users, policies, rules, tokens, keys, certificates and records of changes.
    pub accounts: u64,
    /// Clients that are known now, all offline.
    pub clients: u64,
    /// Retained messages.
    pub messages: u64,
    /// Persistent sessions that had not expired.
    pub sessions: u64,
    /// Queued messages that had not expired, once for each session.
    pub queued_messages: u64,
}

/// Why there is no backup. Nothing happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    /// Another one is taken, or taken over, at this node. Retry when it is done, or at another node.
    #[error("this node takes a backup already, or takes one over")]
    Busy,
    /// A backup is being taken over: there is no state that could be kept.
    #[error("a backup is being restored")]
    Restoring,
    /// No quorum answered in time. Retry later.
    #[error("no quorum confirmed the state of a group in time")]
    Unavailable,
}

/// Why a backup was not taken over.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestoreError {
    /// Another one is taken, or taken over, at this node. Nothing happened.
    #[error("this node takes a backup already, or takes one over")]
    Busy,
    /// It is no backup. Nothing happened.
    #[error("this is no backup of Rollcall")]
    NoBackup,
    /// A later release wrote it.
    #[error("a later release took this backup")]
    Newer,
    /// It ends too early. What was taken over stays and is not served.
    #[error("the backup ends before its end")]
    Cut,
    /// A checksum does not fit. What was taken over stays and is not served.
    #[error("the backup is damaged")]
    Damaged,
    /// Nothing happened.
    #[error("the backup is of another number of partitions")]
    OtherPartitions,
    /// Nothing happened.
    #[error("the backup holds sessions, and the cluster has no inbox groups")]
    NoInboxes,
    /// Nothing happened.
    #[error("the cluster is not empty")]
    NotEmpty,
    /// The cluster is taking over another backup, or has. Nothing happened.
    #[error("another backup is being restored, or was")]
    OtherBackup,
    /// It is this one that was taken over. Nothing happened.
    #[error("this backup was restored already")]
    AlreadyRestored,
    /// A node that cannot be told apart from one that serves did not stop. Nothing was taken over yet; retry.
    #[error("not all nodes have stopped serving in time")]
    StillServing,
    /// No quorum answered in time. Retrying goes on where it was.
    #[error("no quorum took over a part in time")]
    Unavailable,
}
