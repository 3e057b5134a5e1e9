//! The broker's interface to the replicated inboxes of persistent sessions.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use rollcall_inbox::{
    ChangedAttachments, InboxMaintenance, InboxQueryResponse, InboxReadRequest, InboxState, Operation, Outcome, Page,
    Query, SpoolId,
};
use rollcall_types::{ClientId, ClusterTime, FeedPosition, InboxGroup, Incarnation, LogIndex, Message, PartitionId};

/// A due QoS 1 or 2 will after an inbox group's committed feed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UningestedWill {
    pub partition: PartitionId,
    pub position: FeedPosition,
    pub topic: String,
}

/// Gives any node access to all inbox groups of the cluster.
#[async_trait]
pub trait InboxLog: Send + Sync + 'static {
    /// Returns all inbox groups.
    fn groups(&self) -> Vec<InboxGroup>;

    /// Returns the time with which to stamp a new record for a spool.
    fn record_time(&self) -> ClusterTime;

    /// Returns the group that stores the client's inbox.
    fn group_of(&self, client_id: &ClientId) -> InboxGroup;

    /// Queues an operation after this node's earlier operations for the group. Never blocks. The operation is retried
    /// until it is applied (exactly once) or the incarnation ends, even if the caller drops the future.
    fn propose(&self, group: InboxGroup, incarnation: Incarnation, operation: Operation) -> PendingOutcome;

    /// Returns a future to await if the group's proposal queue is full, or `None` if it has capacity. Call this before
    /// proposing a message or a new connection.
    fn wait_for_capacity(&self, group: InboxGroup) -> Option<CapacityWait>;

    /// Returns the bytes that the operations in the group's proposal queue will add to each spool.
    fn queued_spool_bytes(&self, _group: InboxGroup) -> Vec<(SpoolId, u64)> {
        Vec::new()
    }

    /// Proposes a maintenance command to an inbox group, with a deadline and without retries. Needs no lease. A command
    /// that copies messages from a feed into the inboxes is applied only while this node leads the group.
    async fn propose_maintenance(&self, group: InboxGroup, step: InboxMaintenance) -> Result<Outcome, InboxError>;

    /// Reads inbox pages from a replica that has applied the log entry `at_least`, with a deadline. The response size
    /// is limited, so the result may cover only the first few of the requested pages, but always at least one.
    async fn read(
        &self,
        group: InboxGroup,
        at_least: LogIndex,
        asks: Vec<InboxReadRequest>,
    ) -> Result<Vec<FetchedPage>, InboxError>;

    /// Waits up to a few seconds for a change after the given entry that affects this node's connections.
    async fn wait_for_changes(&self, group: InboxGroup, after: LogIndex) -> Result<ChangedAttachments, InboxError>;

    /// Runs a linearizable query, and returns the response with the log index at which it was read.
    async fn query(&self, group: InboxGroup, query: Query) -> Result<(LogIndex, InboxQueryResponse), InboxError>;

    /// Returns the wills that the group may still copy from the feeds. A feed that cannot be read is left out.
    async fn uningested_wills(&self, _group: InboxGroup) -> Result<Vec<UningestedWill>, InboxError> {
        Ok(Vec::new())
    }

    /// Queries the local replica, which may be slightly stale. Returns `None` if there is no local replica or it lags.
    fn query_local(&self, group: InboxGroup, query: &Query) -> Option<InboxQueryResponse>;

    /// Waits until all operations that this node has proposed so far are applied, or its incarnation ends.
    async fn flush(&self);

    /// Returns this node's ledger, to which the groups report what they discard.
    fn losses(&self) -> Arc<crate::LossLedger>;

    /// Calls the closure with the group's state and time if this node is the leader. The closure must return quickly.
    fn inspect_if_leader(&self, group: InboxGroup, look: &mut dyn FnMut(&InboxState, ClusterTime));
}

/// A future for the outcome of an operation proposed to an inbox group. If it fails with `NotServing`, the operation
/// may still have been applied. `Unavailable` means that the operation is too large for a log entry.
pub type PendingOutcome = BoxFuture<'static, Result<Outcome, InboxError>>;

/// Resolves when the proposal queue has capacity again, or the incarnation ends.
pub type CapacityWait = BoxFuture<'static, ()>;

/// A page of an inbox with its message contents; `None` if the reader no longer exists.
pub type FetchedPage = Option<Page<Arc<Message>>>;

/// Why a request to an inbox group failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InboxError {
    /// No quorum of the inbox group responded in time. A change may still have been applied. Retry later.
    #[error("no quorum of the inbox group responded in time")]
    Unavailable,
    /// This node's incarnation has ended or has not started.
    #[error("this node is not serving clients")]
    NotServing,
}
