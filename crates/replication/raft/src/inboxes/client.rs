//! Gives any node access to the inbox groups. Operations go through the send queues of the serving incarnation, and
//! queries go to a replica.

use crate::{
    feeds::reads::read_wills,
    groups::Groups,
    inboxes::{reads::InboxGroupReader, rounds::SendRounds, send_queue::SendQueue, steps},
    reads::read_point::ReadPoints,
};
use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rollcall_contracts::{
    CapacityWait, FetchedPage, InboxError, InboxLog, LossLedger, PeerCall, PendingOutcome, UningestedWill,
    mutants::Mutant,
};
use rollcall_inbox::{
    ChangedAttachments, EnqueueResult, InboxMaintenance, InboxQueryResponse, InboxReadRequest, InboxState, Operation,
    Outcome, Query, SpoolId,
};
use rollcall_proto::Kind;
use rollcall_types::{ClientId, ClusterTime, GroupId, InboxGroup, Incarnation, LogIndex, Owner, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Implements [`InboxLog`] on top of the Raft groups.
pub struct InboxClient {
    groups: Arc<Groups>,
    readers: Vec<InboxGroupReader>,
    serving: ArcSwapOption<ServingTerm>,
}

/// The send queues of the incarnation that currently serves clients.
struct ServingTerm {
    incarnation: Incarnation,
    send_queues: Vec<Arc<SendQueue>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl InboxClient {
    pub(crate) fn new(groups: Arc<Groups>, points: &Arc<ReadPoints>) -> Self {
        let readers = InboxGroup::all(groups.topology().partitions)
            .map(|group| InboxGroupReader::new(Arc::clone(&groups), Arc::clone(points), group))
            .collect();
        InboxClient { groups, readers, serving: ArcSwapOption::empty() }
    }

    /// Starts the send queues for a new incarnation.
    pub fn start_serving(&self, owner: Owner) {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let rounds = Arc::new(SendRounds::new());

        let open_queue = |group| {
            let queue = Arc::new(SendQueue::new(Arc::clone(&rounds)));
            tasks.spawn(Arc::clone(&queue).run(Arc::clone(&self.groups), group, owner, stop.clone()));
            queue
        };
        let send_queues = self.groups().into_iter().map(open_queue).collect();
        tasks.close();

        self.serving.store(Some(Arc::new(ServingTerm { incarnation: owner.incarnation, send_queues, stop, tasks })));
    }

    /// Waits until all queued operations have completed. Returns false on timeout.
    pub async fn wait_until_idle(&self, timeout: Duration) -> bool {
        let drained = self.send_queues().into_iter().map(|queue| queue.wait_until(SendQueue::is_empty));
        tokio::time::timeout(timeout, join_all(drained)).await.is_ok()
    }

    /// Stops the incarnation's send queues. Queued operations fail, and operations in flight have an unknown outcome.
    pub async fn stop_serving(&self) {
        if let Some(serving) = self.serving.swap(None) {
            serving.stop.cancel();
            serving.tasks.wait().await;
        }
    }

    /// Handles a proposal or a read request from a peer.
    pub(crate) async fn handle_peer_request(&self, kind: Kind, call: PeerCall) -> Result<Bytes, String> {
        let unknown = || format!("group {} is not an inbox group", call.group);
        let group = GroupId(call.group).as_inbox_group().ok_or_else(unknown)?;
        if kind == Kind::InboxPropose {
            return steps::handle_peer_request(&self.groups, group, &call.payload).await;
        }
        self.reader(group).map_err(|_| unknown())?.handle_peer_request(call.from, &call.payload).await
    }

    /// Returns the send queues of the serving incarnation, or none if no incarnation serves.
    fn send_queues(&self) -> Vec<Arc<SendQueue>> {
        match self.serving.load().as_ref() {
            Some(serving) => serving.send_queues.clone(),
            None => Vec::new(),
        }
    }

    fn reader(&self, group: InboxGroup) -> Result<&InboxGroupReader, InboxError> {
        self.readers.get(usize::from(group.0)).ok_or(InboxError::Unavailable)
    }
}

#[async_trait]
impl InboxLog for InboxClient {
    fn groups(&self) -> Vec<InboxGroup> {
        InboxGroup::all(self.groups.topology().partitions).collect()
    }

    fn record_time(&self) -> ClusterTime {
        self.groups.cluster().replica().now()
    }

    fn group_of(&self, client_id: &ClientId) -> InboxGroup {
        InboxGroup::for_partition(self.groups.partition_of(client_id))
    }

    fn propose(&self, group: InboxGroup, incarnation: Incarnation, operation: Operation) -> PendingOutcome {
        // This bug is injected only by tests.
        let mutant_acknowledges_early =
            Mutant::PublishAcknowledgedBeforeCommit.is_on() && matches!(operation, Operation::Publish(_));

        // If the incarnation has ended, `reply` is dropped and the caller gets `NotServing`.
        let (reply, outcome) = oneshot::channel();
        if let Some(serving) = self.serving.load().as_ref()
            && serving.incarnation == incarnation
            && let Some(queue) = serving.send_queues.get(usize::from(group.0))
        {
            queue.push(operation, reply);
        }

        if mutant_acknowledges_early {
            return Box::pin(async { Ok(Outcome::Queued(EnqueueResult { inboxes: 1, ..EnqueueResult::default() })) });
        }
        Box::pin(async { outcome.await.unwrap_or(Err(InboxError::NotServing)) })
    }

    fn wait_for_capacity(&self, group: InboxGroup) -> Option<CapacityWait> {
        let serving = self.serving.load();
        let queue = serving.as_ref()?.send_queues.get(usize::from(group.0))?;
        if queue.has_capacity() {
            return None;
        }

        Some(Box::pin(Arc::clone(queue).wait_until(SendQueue::has_capacity)))
    }

    fn queued_spool_bytes(&self, group: InboxGroup) -> Vec<(SpoolId, u64)> {
        if let Some(serving) = self.serving.load().as_ref()
            && let Some(queue) = serving.send_queues.get(usize::from(group.0))
        {
            return queue.spool_bytes();
        }

        Vec::new()
    }

    async fn propose_maintenance(&self, group: InboxGroup, step: InboxMaintenance) -> Result<Outcome, InboxError> {
        steps::propose_maintenance(&self.groups, group, step).await.ok_or(InboxError::Unavailable)
    }

    async fn read(
        &self,
        group: InboxGroup,
        at_least: LogIndex,
        requests: Vec<InboxReadRequest>,
    ) -> Result<Vec<FetchedPage>, InboxError> {
        self.reader(group)?.read(at_least, requests).await.ok_or(InboxError::Unavailable)
    }

    async fn wait_for_changes(&self, group: InboxGroup, after: LogIndex) -> Result<ChangedAttachments, InboxError> {
        self.reader(group)?.wait_for_changes(after).await.ok_or(InboxError::Unavailable)
    }

    async fn query(&self, group: InboxGroup, query: Query) -> Result<(LogIndex, InboxQueryResponse), InboxError> {
        self.reader(group)?.query(query).await.ok_or(InboxError::Unavailable)
    }

    async fn uningested_wills(&self, group: InboxGroup) -> Result<Vec<UningestedWill>, InboxError> {
        // The group records how far it has ingested each partition's feed. The wills after that offset are missing.
        let wills_of_partition = |partition| async move {
            let (_, response) = self.query(group, Query::FeedOffset(partition)).await?;
            let InboxQueryResponse::FeedOffset(Some(offset)) = response else { return Ok(Vec::new()) };
            Ok::<_, InboxError>(read_wills(&self.groups, partition, offset).await)
        };

        let reads: Vec<_> = (0..self.groups.topology().partitions).map(PartitionId).map(wills_of_partition).collect();
        let wills = try_join_all(reads).await?;
        Ok(wills.into_iter().flatten().collect())
    }

    fn query_local(&self, group: InboxGroup, query: &Query) -> Option<InboxQueryResponse> {
        self.reader(group).ok()?.peek(query)
    }

    async fn flush(&self) {
        // A queue completes its operations in order. When an empty operation at its end completes, so have all others.
        let queues = self.send_queues();
        let mut outcomes = Vec::new();
        for queue in &queues {
            if !queue.is_empty() {
                let (reply, outcome) = oneshot::channel();
                queue.push(Operation::Progress(Vec::new()), reply);
                outcomes.push(outcome);
            }
        }

        join_all(outcomes).await;
    }

    fn losses(&self) -> Arc<LossLedger> {
        Arc::clone(&self.groups.losses)
    }

    fn inspect_if_leader(&self, group: InboxGroup, inspect: &mut dyn FnMut(&InboxState, ClusterTime)) {
        let Some(hosted) = self.groups.inbox_replica(group) else { return };
        // Until a leader has applied an entry of its own term, its state may lack entries that earlier leaders
        // committed.
        if hosted.handle().is_active() && hosted.handle().leading_term() == Some(hosted.replica().position().term) {
            let now = hosted.replica().now();
            inspect(&hosted.replica().read().state.state, now);
        }
    }
}
