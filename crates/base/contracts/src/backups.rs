//! The interface through which the management API backs up and restores the whole cluster.

use async_trait::async_trait;
use bytes::Bytes;

/// Yields the chunks of a file in order.
#[async_trait]
pub trait ChunkStream: Send {
    /// Returns the next chunk, or `None` at the end of the file.
    async fn next(&mut self) -> Option<Result<Bytes, StreamTruncated>>;
}

/// The stream failed before the end of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the file is truncated")]
pub struct StreamTruncated;

/// Creates and restores backups. Implemented by the `node` crate.
#[async_trait]
pub trait Backups: Send + Sync + 'static {
    /// Starts a backup. Each group is read at a position that includes everything acknowledged before this call. Chunks
    /// are produced on demand, and the stream fails if a chunk cannot be produced.
    async fn create_backup(&self) -> Result<Box<dyn ChunkStream>, BackupError>;

    /// Restores a backup into this cluster, which must be empty. Returns once the cluster serves the restored data. An
    /// interrupted restore resumes when the same backup is sent again; until then, no node serves clients.
    async fn restore(
        &self,
        file: Box<dyn ChunkStream>,
        options: RestoreOptions,
        by: &str,
        source: &str,
    ) -> Result<RestoreSummary, RestoreError>;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestoreOptions {
    /// Restores all sinks and sources as disabled, so that a copy does not reach the systems of the original.
    pub disable_integrations: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoreSummary {
    /// The backup's id.
    pub backup: String,
    /// Name of the cluster that was backed up.
    pub cluster: String,
    /// Number of users, policies, rules, tokens, keys, certificates, resources and audit records.
    pub accounts: u64,
    /// Number of restored clients, all of which are offline.
    pub clients: u64,
    /// Number of retained messages.
    pub messages: u64,
    /// Number of unexpired persistent sessions.
    pub sessions: u64,
    /// Number of unexpired queued messages, counted once per session.
    pub queued_messages: u64,
    pub device_identities: u64,
    /// What the operator must still do.
    pub warnings: Vec<String>,
}

/// Why a backup could not be started. No state was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    /// This node is already running a backup or restore. Retry when it has finished, or on another node.
    #[error("a backup or restore is already in progress on this node")]
    Busy,
    /// A restore is in progress, so there is no consistent state to back up.
    #[error("a backup is being restored")]
    Restoring,
    /// No quorum responded in time. Retry later.
    #[error("no quorum confirmed the state of a group in time")]
    Unavailable,
}

/// Why a backup was not restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestoreError {
    /// This node is already running a backup or restore. No state was changed.
    #[error("a backup or restore is already in progress on this node")]
    Busy,
    /// The file is not a Rollcall backup. No state was changed.
    #[error("the file is not a Rollcall backup")]
    NotABackup,
    #[error("the backup was created by a newer release")]
    NewerRelease,
    /// No state was changed.
    #[error("the backup's cluster had auth.filter_at_delivery, and this node has not")]
    NeedsFilterAtDelivery,
    /// The backup file is truncated. The data restored so far is retained but not served.
    #[error("the backup is truncated")]
    Truncated,
    /// A checksum does not match. The data restored so far is retained but not served.
    #[error("the backup is damaged")]
    Damaged,
    /// Merging the backup's partitions would raise an epoch to 2^53. The data restored so far is not served.
    #[error("the backup's epochs are too high for this number of partitions")]
    PartitionCountMismatch,
    /// The backup contains resources in a format that the cluster has not adopted. No state was changed.
    #[error("the backup contains resources, but the cluster has not adopted their stored format")]
    FormatNotAdopted,
    /// The cluster already contains data. No state was changed.
    #[error("the cluster is not empty")]
    NotEmpty,
    /// A different backup is being restored or has been restored. No state was changed.
    #[error("a different backup is being restored or has been restored")]
    OtherBackup,
    /// This backup has already been restored. No state was changed.
    #[error("this backup has already been restored")]
    AlreadyRestored,
    /// At least one node may still be serving clients. No data has been restored yet. Retry.
    #[error("not all nodes stopped serving clients in time")]
    StillServing,
    /// No quorum responded in time. A retry resumes the restore.
    #[error("no quorum committed a part of the backup in time")]
    Unavailable,
}
