//! This node's presence store. It submits the claims and releases of the serving incarnation, and serves linearizable
//! queries even when no incarnation is serving.
//!
//! A claim is a connection's ownership of a client id, and a release ends it. An incarnation is one registration of a
//! node with the cluster; its fence is the log entry that ends all its claims. A partition's feed is the ordered stream
//! of its connects and disconnects. A client's observers are the nodes that may assume an outdated location for it.

use crate::{
    config::{OPERATION_BYTES_MAX, TAKEOVER_NOTIFY_CONCURRENCY, TAKEOVER_NOTIFY_TIMEOUT},
    groups::Groups,
    reads::{
        applied_index::applied_index,
        displaced::notify,
        presence_reads::{PartitionQuery, PartitionQueryResult, PresenceReads},
        reader::Reader,
    },
    writes::{
        encoded_size::claim_bytes,
        operations::{OperationQueue, OutstandingOperations, QueuedOperation},
        revocations::RevocationNotifier,
    },
};
use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use parking_lot::Mutex;
use rollcall_contracts::{
    CallError, ClaimEndReason, ClaimError, ClaimGranted, LocalClaimInfo, OnlineStatus, PresenceStore, RecordFuture,
    RoutePropagation, StatusError, StatusQuery, StatusReceiver, trace,
};
use rollcall_presence::{
    ClaimDetails, ClientSummary, Location, Operation, OwedSelection, ReissuedWill, ReplacedClaim, WatchChange,
    WillReport,
};
use rollcall_types::{
    ClientId, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, Owner, PartitionId, Will,
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The maximum number of releases that wait for capacity in their queue.
const DEFERRED_RELEASES_MAX: usize = 1 << 20;

/// Implements [`PresenceStore`] on top of the Raft groups.
pub struct PresenceClient {
    groups: Arc<Groups>,
    reader: Arc<Reader>,
    serving: ArcSwapOption<ServingQueues>,
    takeover_notifications: TaskTracker,
    revocations: Arc<RevocationNotifier>,
}

/// The queues of the incarnation that currently serves clients.
struct ServingQueues {
    incarnation: Incarnation,
    queues: Vec<mpsc::Sender<QueuedOperation>>,
    outstanding: Arc<OutstandingOperations>,
    deferred_releases: Mutex<BTreeMap<(ClientId, Epoch), DisconnectReason>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl PresenceClient {
    pub(crate) fn new(groups: Arc<Groups>, reader: Arc<Reader>) -> Self {
        PresenceClient {
            revocations: RevocationNotifier::new(Arc::clone(&groups)),
            groups,
            reader,
            serving: ArcSwapOption::empty(),
            takeover_notifications: TaskTracker::new(),
        }
    }

    /// Starts the queues for a new incarnation. Operation numbers start at 1 on every partition.
    pub fn start_serving(&self, owner: Owner) {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let outstanding = Arc::new(OutstandingOperations::default());

        let open_queue = |partition| {
            let queue = OperationQueue {
                partition,
                owner,
                groups: Arc::clone(&self.groups),
                outstanding: Arc::clone(&outstanding),
                stop: stop.clone(),
            };

            let (sender, task) = queue.open();
            tasks.spawn(task);
            sender
        };
        let queues = (0..self.groups.topology().partitions).map(PartitionId).map(open_queue).collect();
        tasks.close();

        let serving = ServingQueues {
            incarnation: owner.incarnation,
            queues,
            outstanding,
            deferred_releases: Mutex::default(),
            stop,
            tasks,
        };
        self.serving.store(Some(Arc::new(serving)));
    }

    /// Stops the incarnation's queues; all queued operations fail. The fence ends the incarnation's claims.
    pub async fn stop_serving(&self) {
        if let Some(serving) = self.serving.swap(None) {
            serving.stop.cancel();
            serving.tasks.wait().await;
        }
    }

    /// Resubmits the releases that were rejected because their queue was full. Returns true if there were any.
    pub fn retry_releases(&self) -> bool {
        let Some(serving) = self.serving.load_full() else { return false };
        let deferred = std::mem::take(&mut *serving.deferred_releases.lock());
        let had_any = !deferred.is_empty();

        for ((client_id, epoch), reason) in deferred {
            // `release` queues the operation immediately. The future that it returns only reports the outcome.
            drop(self.release(client_id, epoch, reason));
        }
        had_any
    }

    /// Stores a release that was rejected because its queue was full, for [`Self::retry_releases`]. The release is
    /// dropped if `DEFERRED_RELEASES_MAX` releases are already stored.
    fn defer_release(&self, client_id: ClientId, epoch: Epoch, reason: DisconnectReason) {
        let Some(serving) = self.serving.load_full() else { return };
        let mut deferred = serving.deferred_releases.lock();
        // Warn only for the first release since the last retry.
        if deferred.is_empty() {
            tracing::warn!("cannot queue the release of a claim because the queue is full; will retry");
        }

        if deferred.len() < DEFERRED_RELEASES_MAX {
            deferred.entry((client_id, epoch)).or_insert(reason);
        }
    }

    pub(crate) async fn shutdown(&self) {
        self.takeover_notifications.close();
        self.takeover_notifications.wait().await;
        self.stop_serving().await;
    }

    /// Queues a claim and waits for its outcome. With `exempt` set, the claim does not take over a connection on
    /// another node, and fails with `ClaimError::Deferred` instead. Connections of the owners in `exempt` are still
    /// taken over.
    async fn submit_claim(
        &self,
        details: ClaimDetails,
        exempt: Option<Vec<Owner>>,
    ) -> Result<ClaimGranted, ClaimError> {
        let (reply, outcome) = oneshot::channel();
        if claim_bytes(&details) > OPERATION_BYTES_MAX {
            return Err(ClaimError::TooLarge);
        }

        let client_id = details.client_id.clone();
        self.enqueue(&client_id, QueuedOperation::Claim(Box::new(details), reply, trace::current_span(), exempt))?;

        match tokio::time::timeout(self.groups.config().claim_deadline, outcome).await {
            Ok(Ok(result)) => {
                let granted = result?;
                self.notify_displaced(client_id, &granted);
                Ok(granted)
            }
            Ok(Err(_queue_stopped)) => Err(ClaimError::NotServing),
            // If the claim is granted later, the queue finds the reply channel closed and releases the claim.
            Err(_elapsed) => Err(ClaimError::Unavailable),
        }
    }

    /// After a takeover, notifies the node that had the client's previous connection, unless that is this node. That
    /// node then closes the connection without waiting for the feed.
    fn notify_displaced(&self, client_id: ClientId, granted: &ClaimGranted) {
        let Some(ReplacedClaim { owner, epoch }) = granted.displaced else { return };
        if owner.node == self.groups.me() {
            return;
        }

        // The notification is optional, because the other node also finds the takeover in the feed.
        if self.takeover_notifications.len() >= TAKEOVER_NOTIFY_CONCURRENCY {
            return;
        }

        let groups = Arc::clone(&self.groups);
        self.takeover_notifications.spawn(async move {
            let notified = notify(&groups, owner.node, &client_id, epoch, ClaimEndReason::Takeover, TAKEOVER_NOTIFY_TIMEOUT).await;
            if let Err(error) = notified {
                tracing::debug!(node = %owner.node, %error, "cannot notify the previous owner of a takeover; it will find the takeover in the feed");
            }
        });
    }

    /// Queues an operation, and returns a future that resolves to true if the operation took effect. The future fails
    /// if the outcome is not known within `claim_deadline`.
    fn submit(&self, client_id: &ClientId, operation: Operation) -> Result<RecordFuture, ClaimError> {
        let (reply, outcome) = oneshot::channel();
        self.enqueue(client_id, QueuedOperation::Other(operation, reply))?;

        let timeout = self.groups.config().claim_deadline;
        Ok(Box::pin(async move {
            match tokio::time::timeout(timeout, outcome).await {
                Ok(Ok(result)) => result,
                Ok(Err(_queue_stopped)) => Err(ClaimError::NotServing),
                Err(_elapsed) => Err(ClaimError::Unavailable),
            }
        }))
    }

    /// Returns the queues of `incarnation`, or `None` if it is not the one that serves.
    fn serving_as(&self, incarnation: Incarnation) -> Option<Arc<ServingQueues>> {
        self.serving.load_full().filter(|serving| serving.incarnation == incarnation)
    }

    fn enqueue(&self, client_id: &ClientId, queued: QueuedOperation) -> Result<(), ClaimError> {
        let serving = self.serving.load();
        let serving = serving.as_ref().ok_or(ClaimError::NotServing)?;
        serving.enqueue(self.groups.partition_of(client_id), queued)
    }

    async fn query(&self, partition: PartitionId, query: PartitionQuery) -> Result<PartitionQueryResult, StatusError> {
        self.groups.check_queries_allowed()?;
        let reads = PresenceReads { groups: Arc::clone(&self.groups), reader: Arc::clone(&self.reader) };
        Ok(reads.query(partition, query).await?.result)
    }
}

impl ServingQueues {
    /// Queues an operation without waiting, and counts it as outstanding. Fails with `Busy` if the queue is full.
    fn enqueue(&self, partition: PartitionId, queued: QueuedOperation) -> Result<(), ClaimError> {
        let queue = self.queues.get(usize::from(partition.0)).ok_or(ClaimError::NotServing)?;
        self.outstanding.add();
        queue.try_send(queued).map_err(|refused| {
            self.outstanding.undo_add();
            match refused {
                mpsc::error::TrySendError::Full(_) => ClaimError::Busy,
                mpsc::error::TrySendError::Closed(_) => ClaimError::NotServing,
            }
        })
    }
}

#[async_trait]
impl PresenceStore for PresenceClient {
    async fn claim(&self, details: ClaimDetails) -> Result<ClaimGranted, ClaimError> {
        self.submit_claim(details, None).await
    }

    async fn claim_or_defer(&self, details: ClaimDetails, exempt: Vec<Owner>) -> Result<ClaimGranted, ClaimError> {
        self.submit_claim(details, Some(exempt)).await
    }

    fn confirm_revocations(&self, client_id: &ClientId, granted: &ClaimGranted) -> Option<RoutePropagation> {
        self.revocations.confirm(client_id, granted.history.as_ref()?, granted.displaced)
    }

    /// Makes the client's observers drop its cached location (where they send its messages), and waits until they have
    /// confirmed. Returns false if the client's partition does not respond.
    async fn invalidate_location(&self, client_id: ClientId) -> bool {
        let query = self.query(self.groups.partition_of(&client_id), PartitionQuery::Observers(client_id.clone()));
        let Ok(PartitionQueryResult::Observers(observers)) = query.await else { return false };
        // Without observers, no node assumes an outdated location.
        let Some(observers) = observers else { return true };

        // The observers include the owners of the client's `revoked` claims, which a takeover or kick has ended. If
        // this node is one of them, `claim_ended` drops its cached location and closes that connection if it is still
        // open. The reason is `Takeover` even if the claim was kicked.
        for claim in &observers.revoked {
            if claim.owner.node == self.groups.me() {
                self.groups.connections.claim_ended(&client_id, claim.epoch, ClaimEndReason::Takeover);
            }
        }

        // `confirm` notifies the other nodes, and returns `None` if there is no confirmation to wait for.
        let displaced_claim = None;
        match self.revocations.confirm(&client_id, &observers, displaced_claim) {
            Some(confirmation) => confirmation.await,
            None => true,
        }
    }

    async fn locate(&self, partition: PartitionId, client_ids: Vec<ClientId>) -> Result<Vec<Location>, StatusError> {
        match self.query(partition, PartitionQuery::Locations(client_ids)).await? {
            PartitionQueryResult::Locations(locations) => Ok(locations),
            _ => Err(StatusError::NoQuorum),
        }
    }

    /// Adds or removes clients that `incarnation` watches: this node is notified of their later claims.
    /// Returns true once the change is committed.
    async fn change_watches(&self, partition: PartitionId, incarnation: Incarnation, change: WatchChange) -> bool {
        let Some(serving) = self.serving_as(incarnation) else { return false };

        let (reply, outcome) = oneshot::channel();
        if serving.enqueue(partition, QueuedOperation::Other(Operation::ChangeWatches(change), reply)).is_err() {
            return false;
        }
        // Do not keep the incarnation's queues alive during the wait.
        drop(serving);

        matches!(outcome.await, Ok(Ok(true)))
    }

    /// After a takeover, the new connection's node publishes the replaced connection's will. This reports the result to
    /// the partition, which reissues an unconfirmed will: it appends the will to the feed again. Returns true if the
    /// report is known to have been applied before that happened.
    async fn report_will(&self, partition: PartitionId, incarnation: Incarnation, report: WillReport) -> bool {
        let Some(serving) = self.serving_as(incarnation) else { return false };
        let Some(queue) = serving.queues.get(usize::from(partition.0)) else { return false };

        // If the report were dropped, the will would be published again. So wait for capacity instead of failing.
        let Ok(slot) = queue.reserve().await else { return false };
        let (reply, outcome) = oneshot::channel();
        serving.outstanding.add();
        slot.send(QueuedOperation::Other(Operation::ReportWill(report), reply));

        let Some(outcome) = serving.stop.run_until_cancelled(outcome).await else { return false };
        matches!(outcome, Ok(Ok(true)))
    }

    async fn wait_for_owed_wills(&self, partition: PartitionId, selection: OwedSelection) -> bool {
        while let Some(hosted) = self.groups.readable_replica_of(partition) {
            let mut changes = hosted.replica().watch();
            let is_done = {
                let presence = &hosted.replica().read().state.presence;
                let is_behind =
                    matches!(selection, OwedSelection::Through(_, at) if presence.applied_index() < at.index);
                !is_behind && !presence.owed_wills().has_any(&selection)
            };
            if is_done {
                return true;
            }

            // A replica that has moved away changes no more.
            let _ = tokio::time::timeout(crate::config::MAINTENANCE_INTERVAL, changes.changed()).await;
        }

        false
    }

    async fn reissued_wills(&self, client_id: ClientId, claim: Epoch) -> Option<Vec<ReissuedWill>> {
        let partition = self.groups.partition_of(&client_id);
        match self.query(partition, PartitionQuery::ReissuedWills(client_id, claim)).await {
            Ok(PartitionQueryResult::ReissuedWills(wills)) => wills,
            _ => None,
        }
    }

    fn release(&self, client_id: ClientId, epoch: Epoch, reason: DisconnectReason) -> RecordFuture {
        let release = Operation::Release { client_id: client_id.clone(), epoch, reason };
        self.submit(&client_id, release).unwrap_or_else(|error| {
            // If the queue was full, the release is retried later. If the incarnation has ended (`NotServing`), no
            // retry is needed, because the fence ends all claims of the incarnation.
            if error != ClaimError::NotServing {
                self.defer_release(client_id.clone(), epoch, reason);
            }
            Box::pin(std::future::ready(Err(error)))
        })
    }

    async fn kick(&self, client_id: ClientId) -> Result<bool, ClaimError> {
        self.submit(&client_id, Operation::Kick { client_id: client_id.clone(), epoch: None })?.await
    }

    fn record_keep_alive(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        keep_alive_s: u16,
    ) -> Result<RecordFuture, ClaimError> {
        self.submit(client_id, Operation::ChangeKeepAlive { client_id: client_id.clone(), epoch, keep_alive_s })
    }

    fn record_session_expiry(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        session_expiry_s: u32,
    ) -> Result<RecordFuture, ClaimError> {
        self.submit(client_id, Operation::ChangeSessionExpiry { client_id: client_id.clone(), epoch, session_expiry_s })
    }

    async fn last_claim(&self, client_id: ClientId) -> Result<Option<ClientSummary>, StatusError> {
        match self.query(self.groups.partition_of(&client_id), PartitionQuery::Client(client_id)).await? {
            PartitionQueryResult::Client(client) => Ok(client.map(|(summary, _last_disconnect)| summary)),
            _ => Err(StatusError::NoQuorum),
        }
    }

    async fn pending_will(&self, client_id: ClientId) -> Result<Option<Will>, StatusError> {
        match self.query(self.groups.partition_of(&client_id), PartitionQuery::Will(client_id)).await? {
            PartitionQueryResult::Will(pending) => Ok(pending.map(|pending| pending.will)),
            _ => Err(StatusError::NoQuorum),
        }
    }

    /// Replaces the data with which the pending will of the claim `epoch` is authorized when it is due. `owner` is that
    /// data in encoded form; it is unrelated to the `Owner` of a claim.
    fn record_will_owner(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        owner: Vec<u8>,
    ) -> Result<RecordFuture, ClaimError> {
        self.submit(client_id, Operation::ChangeWillOwner { client_id: client_id.clone(), epoch, will_owner: owner })
    }

    fn partition_count(&self) -> u16 {
        self.groups.topology().partitions
    }

    fn replicas_of(&self, partition: PartitionId) -> Vec<NodeId> {
        let topology = self.groups.topology();
        let current = topology.placement.get(&partition).into_iter().flatten();
        let former = topology.former_replicas.get(&partition).into_iter().flatten();
        current.chain(former).copied().collect()
    }

    async fn read_point(&self, partition: PartitionId) -> Result<LogIndex, StatusError> {
        let reads = PresenceReads { groups: Arc::clone(&self.groups), reader: Arc::clone(&self.reader) };
        // A query for no clients returns only the index, and also works without a local replica.
        Ok(reads.query(partition, PartitionQuery::Statuses(Vec::new())).await?.index)
    }

    async fn applied_index(&self, partition: PartitionId, replica: NodeId) -> Result<Option<LogIndex>, CallError> {
        applied_index(&self.groups, partition, replica).await
    }

    fn request_feed(&self, partition: PartitionId, through: FeedPosition) {
        self.groups.feed_demands.request_index(partition, through.index);
    }

    /// Returns the partition and the connect time of one of this node's claims. The time is `None` unless a local
    /// replica has this claim as the client's latest one.
    fn local_claim_info(&self, client_id: &ClientId, epoch: Epoch) -> Option<LocalClaimInfo> {
        let partition = self.groups.partition_of(client_id);
        let connected_at = self.groups.replica_of(partition).and_then(|hosted| {
            let applied = hosted.replica().read();
            let presence = &applied.state.presence;
            let record = presence.record(client_id.as_str()).filter(|record| record.epoch() == epoch);
            record.map(|record| presence.real_time().for_display(record.connected_at()))
        });

        Some(LocalClaimInfo { partition, connected_at })
    }

    async fn status(&self, client_id: ClientId) -> Result<OnlineStatus, StatusError> {
        self.groups.check_queries_allowed()?;
        self.reader.status(client_id).await
    }

    fn submit_status_queries(&self, queries: Vec<StatusQuery>, receiver: &Arc<dyn StatusReceiver>) -> Option<Instant> {
        self.groups.check_queries_allowed().ok()?;
        Some(self.reader.submit(queries, receiver).into_std())
    }

    async fn wait_for_releases(&self, deadline: Duration) -> bool {
        let Some(serving) = self.serving.load_full() else { return true };
        tokio::time::timeout(deadline, serving.outstanding.wait_until_idle()).await.is_ok()
    }
}
