//! The interface of the replicated presence store for the broker and the HTTP gateway.

use crate::CallError;
use async_trait::async_trait;
use rollcall_presence::{
    ClaimDetails, ClaimHistory, ClientSummary, Location, OwedSelection, ReissuedWill, ReplacedClaim, UnconfirmedWill,
    WatchChange, WillReport,
};
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, NodeName, Owner,
    PartitionId, Will,
};
use std::{pin::Pin, sync::Arc, time::Instant};

/// Commits claims and releases, and runs linearizable status queries, from any node.
#[async_trait]
pub trait PresenceStore: Send + Sync + 'static {
    /// Commits a claim on a quorum. If the caller drops the future, the store queues a release after the claim, so that
    /// no claim is leaked.
    async fn claim(&self, details: ClaimDetails) -> Result<ClaimGranted, ClaimError>;

    /// Like [`Self::claim`], but may return [`ClaimError::Deferred`] instead of taking over a connection on another
    /// node, unless its owner is exempt.
    async fn claim_or_defer(&self, details: ClaimDetails, _exempt: Vec<Owner>) -> Result<ClaimGranted, ClaimError> {
        self.claim(details).await
    }

    /// Returns a future that notifies the other nodes in the claim's history, or `None` if there are none. It resolves
    /// once each of them has confirmed that it no longer has the client, or is fenced. Dropping it stops the retries.
    fn confirm_revocations(
        &self,
        _client_id: &ClientId,
        _granted: &ClaimGranted,
    ) -> Option<Pin<Box<dyn Future<Output = bool> + Send>>> {
        None
    }

    /// Like [`Self::confirm_revocations`], for the client's last claim on any node. Returns false if its partition does
    /// not respond. The caller sets the timeout.
    async fn invalidate_location(&self, _client_id: ClientId) -> bool {
        true
    }

    /// Returns the locations of up to 4096 clients of one partition, in order, within `status_deadline_ms`. Linearizable.
    async fn locate(&self, _partition: PartitionId, _client_ids: Vec<ClientId>) -> Result<Vec<Location>, StatusError> {
        Err(StatusError::NotReady)
    }

    /// Changes the watches of this node's incarnation, and retries until that ends. Returns true once the change is
    /// committed. A later claim of a watched client reaches [`ClaimEndListener`] before its folded subscriptions are
    /// acknowledged.
    async fn change_watches(&self, _partition: PartitionId, _incarnation: Incarnation, _change: WatchChange) -> bool {
        false
    }

    /// Reports on wills, and retries until the incarnation ends. Returns true if the report is known to have had an effect,
    /// which for the will of a takeover means that it was not reissued.
    async fn report_will(&self, _partition: PartitionId, _incarnation: Incarnation, _report: WillReport) -> bool {
        false
    }

    /// Waits until this node's replica of the partition owes none of these wills. Returns false if it has no replica.
    /// The caller sets the timeout.
    async fn wait_for_owed_wills(&self, _partition: PartitionId, _selection: OwedSelection) -> bool {
        false
    }

    /// Returns the wills that were reissued after this claim, or `None` if that is not final or not known. Linearizable.
    async fn reissued_wills(&self, _client_id: ClientId, _claim: Epoch) -> Option<Vec<ReissuedWill>> {
        None
    }

    /// Queues the release of a claim. Never blocks. The release is retried until it is applied or the incarnation ends,
    /// even if the caller drops the future.
    fn release(&self, client_id: ClientId, epoch: Epoch, reason: DisconnectReason) -> RecordFuture;

    /// Closes a client's connection on any node. Returns true if the client was online.
    async fn kick(&self, client_id: ClientId) -> Result<bool, ClaimError>;

    /// Queues an update of the keep-alive recorded for one of this node's claims, after all earlier operations for the
    /// client. Never blocks. The update is retried until it is applied or the incarnation ends, even if the caller
    /// drops the future. An error means that it was not queued and will not be recorded.
    fn record_keep_alive(
        &self,
        _client_id: &ClientId,
        _epoch: Epoch,
        _keep_alive_s: u16,
    ) -> Result<KeepAliveFuture, ClaimError> {
        Err(ClaimError::NotServing)
    }

    /// Queues a session expiry interval that replaces the one in the claim; 0 ends the session. Any node may call this,
    /// whether the client is connected or not. Ordering, retries and errors are as for [`Self::record_keep_alive`].
    fn record_session_expiry(
        &self,
        _client_id: &ClientId,
        _epoch: Epoch,
        _session_expiry_s: u32,
    ) -> Result<RecordFuture, ClaimError> {
        Err(ClaimError::NotServing)
    }

    /// Returns the last recorded claim of a client id. Linearizable.
    async fn last_claim(&self, _client_id: ClientId) -> Result<Option<ClientSummary>, StatusError> {
        Err(StatusError::NotReady)
    }

    /// Returns the will of the client's connection, or the one that is scheduled after its disconnect. Linearizable.
    async fn pending_will(&self, _client_id: ClientId) -> Result<Option<Will>, StatusError> {
        Err(StatusError::NotReady)
    }

    /// Queues new authorization data for the pending will of this epoch, like [`Self::record_session_expiry`].
    fn record_will_owner(
        &self,
        _client_id: &ClientId,
        _epoch: Epoch,
        _owner: Vec<u8>,
    ) -> Result<RecordFuture, ClaimError> {
        Err(ClaimError::NotServing)
    }

    /// Returns the locally known details of one of this node's claims; `None` if the cluster is not formed yet.
    fn local_claim_info(&self, _client_id: &ClientId, _epoch: Epoch) -> Option<LocalClaimInfo> {
        None
    }

    fn partition_count(&self) -> u16 {
        0
    }

    /// Returns the nodes that may lead the partition, including those that it is moving away from.
    fn replicas_of(&self, _partition: PartitionId) -> Vec<NodeId> {
        Vec::new()
    }

    /// Returns a log index that covers everything that the partition committed before the call.
    async fn read_point(&self, _partition: PartitionId) -> Result<LogIndex, StatusError> {
        Err(StatusError::NotReady)
    }

    /// Returns how far one replica has applied the partition's log, or `None` if it is not readable. Needs no quorum.
    async fn applied_index(&self, _partition: PartitionId, _replica: NodeId) -> Result<Option<LogIndex>, CallError> {
        Ok(None)
    }

    /// Makes this node read the feed past a committed position now. A filtered feed otherwise reports its progress
    /// only once a second. Never blocks.
    fn request_feed(&self, _partition: PartitionId, _through: FeedPosition) {}

    /// Returns the client's linearizable status within `status_deadline_ms`, or an error.
    async fn status(&self, client_id: ClientId) -> Result<OnlineStatus, StatusError>;

    /// Starts several queries like [`Self::status`]. The receiver gets their results in batches, to save wake-ups.
    /// Returns the deadline after which the caller may ignore the results, or `None` if it must call [`Self::status`].
    fn submit_status_queries(
        &self,
        _queries: Vec<StatusQuery>,
        _receiver: &Arc<dyn StatusReceiver>,
    ) -> Option<Instant> {
        None
    }

    /// Waits until every release queued so far is applied. Returns false if the deadline passes first.
    async fn wait_for_releases(&self, deadline: std::time::Duration) -> bool;
}

/// Resolves to true once a keep-alive or session expiry update is committed, or to false if the claim or session no
/// longer exists. An error means that the outcome is not known yet.
pub type RecordFuture = Pin<Box<dyn Future<Output = Result<bool, ClaimError>> + Send>>;

/// The pending result of a keep-alive update; false if the claim had already ended.
pub type KeepAliveFuture = RecordFuture;

/// One query for [`PresenceStore::submit_status_queries`].
#[derive(Debug)]
pub struct StatusQuery {
    pub client_id: ClientId,
    /// Identifies the result.
    pub ticket: u64,
    /// The span of the request, if it is traced.
    pub span: tracing::Span,
}

/// Receives the results of [`PresenceStore::submit_status_queries`].
pub trait StatusReceiver: Send + Sync + 'static {
    /// Delivers a batch of status results, each with the id (`ticket`) under which its query was submitted. Never
    /// blocks.
    fn deliver_results(&self, answers: Vec<(u64, Result<OnlineStatus, StatusError>)>);
}

/// A committed claim.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClaimGranted {
    pub epoch: Epoch,
    /// The online claim that this claim replaced.
    pub displaced: Option<ReplacedClaim>,
    /// The epoch at which the session started; 0 for a session that predates the inbox groups or was restored from a
    /// backup. `None` if the store tracks no sessions.
    pub session: Option<Epoch>,
    /// `None` if the node used neither filtered feeds nor pattern routes when it proposed the claim, unless other
    /// nodes must be notified of it.
    pub history: Option<Arc<ClaimHistory>>,
    /// The wills of earlier connections that the partition may still reissue.
    pub unconfirmed_wills: Vec<UnconfirmedWill>,
}

/// The details of a claim that are available without contacting another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalClaimInfo {
    pub partition: PartitionId,
    /// Cluster time of the claim; `None` if this node has no replica of the partition or has not applied the claim yet.
    pub connected_at: Option<ClusterTime>,
}

/// Why a claim was not granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClaimError {
    /// No quorum responded in time. The claim may have been applied, so a release is queued after it. Retry later.
    #[error("no quorum for the client's partition")]
    Unavailable,
    /// This node's incarnation has ended or has not started. Not applied; retry on another node.
    #[error("this node is not serving clients")]
    NotServing,
    /// The claim was applied, but a newer claim replaced it before the response was sent. Do not retry.
    #[error("displaced by a newer connection")]
    Displaced,
    /// Another user holds the client id or has an unexpired session with it. Not applied; do not retry.
    #[error("the client id is held by another user")]
    OtherAccount,
    /// Too many connection attempts are pending. The claim was not applied; retry later.
    #[error("too many connection attempts are pending")]
    Busy,
    /// The connection's details, mainly its will, exceed the size limit of a claim. Not applied; do not retry.
    #[error("the will and the connection details are too large")]
    TooLarge,
    /// Another node holds the client id, with this claim if it is known. Not applied; let that node prepare, and retry.
    #[error("the client's previous connection must finish first")]
    Deferred(Option<ReplacedClaim>),
}

/// The linearizable result of a status query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OnlineStatus {
    pub online: bool,
    pub partition: PartitionId,
    /// The index in the partition's log at which the status was read.
    pub index: LogIndex,
    /// Epoch of the last recorded claim.
    pub epoch: Option<Epoch>,
    /// Name of the owner's node while the client is online.
    pub node: Option<NodeName>,
}

/// Why a presence query failed. Every error is safe to retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StatusError {
    /// No quorum confirmed a read point within the deadline.
    #[error("no quorum confirmed the read in time")]
    NoQuorum,
    #[error("too many queries are pending")]
    Busy,
    /// The node is starting or stopping.
    #[error("the node is not ready")]
    NotReady,
}

/// Notifies the broker that a connection on this node has lost its claim.
pub trait ClaimEndListener: Send + Sync + 'static {
    /// Reports that the client's claims up to and including `epoch` have ended. Later claims are not affected. Also
    /// drops the client's cached location. Never blocks.
    fn claim_ended(&self, client_id: &ClientId, epoch: Epoch, kind: ClaimEndReason);
}

/// Why a claim ended without a release by its owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClaimEndReason {
    /// A newer connection took the client id (v5: DISCONNECT 0x8E).
    Takeover,
    /// An operator closed the connection (v5: DISCONNECT 0x98).
    Kicked,
    /// The node's incarnation has ended. The connection is closed without a DISCONNECT packet.
    NodeLost,
}
