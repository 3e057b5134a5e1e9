//! The interface for reading the feeds of all partitions from any node. Presence event streams are built on it.
//!
//! A reader keeps one position per partition. The entries of one partition, and therefore of one client, arrive in log
//! order. There is no order between partitions.

use crate::StatusError;
use async_trait::async_trait;
use rollcall_presence::FeedEntry;
use rollcall_types::{FeedPosition, NodeId, NodeName, PartitionId};
use std::{sync::Arc, time::Duration};

/// Reads the feeds of all partitions, including those without a local replica.
#[async_trait]
pub trait PresenceFeeds: Send + Sync + 'static {
    /// Describes the cluster's feeds; `None` until this node knows them.
    fn feeds(&self) -> Option<FeedMetadata>;

    /// Returns the entries after the given positions (one per partition, in partition order), waiting up to the timeout
    /// for the first entry. `limit` is an approximate total over all partitions.
    async fn next(&self, after: &[FeedPosition], limit: usize, within: Duration) -> Result<FeedBatch, FeedError>;

    /// Returns, for each partition in order, a position that covers everything committed before this call. Needs a
    /// quorum.
    async fn committed_positions(&self) -> Vec<Result<FeedPosition, StatusError>>;

    /// Returns the name of a node that feed entries refer to.
    fn name_of(&self, node: NodeId) -> Option<NodeName>;
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeedMetadata {
    /// Identifies the history of the partitions' logs. A feed position is valid only with the history id under which it
    /// was read.
    pub history: String,
    /// Number of partitions.
    pub partitions: u16,
}

/// The result of one read of the feeds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FeedBatch {
    /// The feed entries that were read, in log order within each partition.
    pub entries: Vec<(PartitionId, Arc<FeedEntry>)>,
    /// For each partition, the position reached after these entries. Never earlier than the requested position.
    pub through: Vec<FeedPosition>,
    /// Partitions that could not be read. Their positions are unchanged, so no entries are skipped.
    pub unavailable: Vec<PartitionId>,
}

/// Why a feed read failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FeedError {
    /// Entries after the position have been discarded. Continuing would skip them, so the reader must start again.
    #[error("the feed of partition {0} no longer retains the entries after this position")]
    Gone(PartitionId),
    /// The node is starting or stopping. Retry on another node.
    #[error("the node is not ready")]
    NotReady,
}
