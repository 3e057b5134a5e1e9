//! Batches status queries and sends them to the leaders. Each target node has a queue, and the queries in that queue
//! share one request.
//!
//! A response is valid only for the queries that were waiting when its request was sent. A query that arrives later, or
//! is retried, therefore joins the next request.
//!
//! The leader responds with a read point: the log index that a replica must have applied for a read to be linearizable.
//!
//! A claim is a connection's ownership of a client id, and its owner is the node that has the connection. A node is
//! fenced by the log entry that ends all its claims. A `Mutant` is a bug that only tests turn on.

use crate::{
    config::{QUERIES_PER_REQUEST_MAX, QUERIES_WAITING_MAX, READ_ATTEMPT_TIMEOUT, RETRY_DELAY},
    groups::{Groups, hosted::HostedPartition},
    metrics::Metrics,
    reads::{
        batch_pacing::BatchPacing,
        displaced::{self, DisplacedClaim},
        read_point::{ReadPointQuery, ReadPointResult, ReadPoints},
        reply::{BatchReceiver, Outbox, ReplyTarget},
        wire,
    },
};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message as _;
use rollcall_contracts::{OnlineStatus, StatusError, StatusQuery, StatusReceiver, WhenWoken, mutants::Mutant, trace};
use rollcall_presence::PartitionState;
use rollcall_proto::{Kind, ReadPointReply, StatusReply, StatusRequest};
use rollcall_types::{ClientId, GroupId, LogIndex, NodeId, PartitionId, partition_of};
use std::{collections::BTreeMap, sync::Arc};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{Instrument as _, Span};

/// The initial capacity for the queries of one partition in a request.
const PARTITION_BATCH_CAPACITY: usize = 16;

/// The initial capacity for the queries that a lane takes from its queue for one request.
const REQUEST_CAPACITY: usize = 256;

/// The mesh's ordering lane for calls that may be handled in any order. It is unrelated to [`LaneKey`].
const UNORDERED: u32 = 0;

/// The group field of a mesh call that does not address a single group.
const NO_GROUP: u32 = 0;

/// Runs linearizable status queries for this node's gateway and for peers.
pub(crate) struct Reader {
    inner: Arc<Inner>,
    submissions: mpsc::Sender<Submission>,
    /// One permit for each query in `submissions`.
    capacity: Arc<Semaphore>,
}

/// The queries that one gateway thread has read together.
struct Submission {
    queries: Vec<StatusQuery>,
    receiver: Arc<dyn StatusReceiver>,
    deadline: Instant,
    _permits: OwnedSemaphorePermit,
}

struct Inner {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    lanes: RwLock<BTreeMap<LaneKey, mpsc::Sender<PendingStatusQuery>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    metrics: Metrics,
    pacing: BatchPacing,
    /// Earlier read points by partition. Only the bug that tests inject with [`Mutant::ReadPointReused`] uses them.
    earlier_points: parking_lot::Mutex<BTreeMap<PartitionId, ReadPointResult>>,
}

/// Identifies a lane: the queue of queries for one target node, and the task that sends them one request at a time.
///
/// Forwarded queries have a lane of their own, because their target needs a read point to answer them. If read points
/// waited behind them, the nodes could wait for each other in a cycle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LaneKey {
    target: NodeId,
    is_forwarded: bool,
}

type QueriesByPartition = BTreeMap<PartitionId, Vec<PendingStatusQuery>>;

struct PendingStatusQuery {
    partition: PartitionId,
    client_id: ClientId,
    deadline: Instant,
    reply: ReplyTarget,
    /// False if the query must fail when this node has no replica.
    may_forward: bool,
    /// The span of the originating request, if that request is traced.
    span: Span,
}

impl Reader {
    pub(crate) fn new(
        groups: Arc<Groups>,
        points: Arc<ReadPoints>,
        tasks: TaskTracker,
        stop: CancellationToken,
        metrics: Metrics,
    ) -> Self {
        let inner = Arc::new(Inner {
            groups,
            points,
            lanes: RwLock::default(),
            tasks,
            stop,
            metrics,
            pacing: BatchPacing::default(),
            earlier_points: parking_lot::Mutex::default(),
        });

        let (submissions, queue) = mpsc::channel(QUERIES_WAITING_MAX);
        inner.tasks.spawn(inner.stop.clone().run_until_cancelled_owned(Arc::clone(&inner).route_submissions(queue)));
        Reader { inner, submissions, capacity: Arc::new(Semaphore::new(QUERIES_WAITING_MAX)) }
    }

    /// Waits until the local replica has applied a read point taken after this call, so that reading it is
    /// linearizable. Returns `false` if no quorum confirmed a read point in time, or if this node has no replica.
    pub(crate) async fn catch_up(&self, partition: PartitionId) -> bool {
        self.inner.groups.readable_replica_of(partition).is_some() && self.read_point(partition).await.is_ok()
    }

    /// Returns the local replica if reading it now is linearizable, which only a partition's sole voter can tell.
    pub(crate) fn current_replica(&self, partition: PartitionId) -> Option<Arc<HostedPartition>> {
        let hosted = self.inner.groups.replica_of(partition)?;
        let index = self.inner.points.resolve_now(GroupId::partition(partition))?;
        (hosted.replica().position().index >= index).then_some(hosted)
    }

    /// Returns a log index at which a read of the partition is linearizable, once the local replica has applied it.
    ///
    /// Fails if this node has no replica. The query cannot be forwarded, because a peer would derive the partition from
    /// the placeholder client id.
    pub(crate) async fn read_point(&self, partition: PartitionId) -> Result<LogIndex, StatusError> {
        // The client id is arbitrary, because only the query's read point is used.
        let client_id = ClientId::new("-").map_err(|_| StatusError::NotReady)?;
        let may_forward = false;
        self.query(partition, client_id, may_forward).await.map(|answer| answer.index)
    }

    /// Returns a client's status. Fails instead of guessing if the status cannot be confirmed within the status
    /// deadline.
    pub(crate) async fn status(&self, client_id: ClientId) -> Result<OnlineStatus, StatusError> {
        let partition = self.inner.groups.partition_of(&client_id);
        let may_forward = true;
        self.query(partition, client_id, may_forward).await
    }

    /// Queues status queries without waiting, and returns their deadline. `receiver` gets the results, which are all
    /// `Busy` if the queue is full. The queries are queued as one message, so that they share requests to leaders.
    pub(crate) fn submit(&self, queries: Vec<StatusQuery>, receiver: &Arc<dyn StatusReceiver>) -> Instant {
        let deadline = Instant::now() + self.inner.groups.config().status_deadline;

        let query_count = u32::try_from(queries.len()).unwrap_or(u32::MAX);
        let permits = Arc::clone(&self.capacity).try_acquire_many_owned(query_count);
        if let (Ok(permits), Ok(slot)) = (permits, self.submissions.try_reserve()) {
            slot.send(Submission { queries, receiver: Arc::clone(receiver), deadline, _permits: permits });
        } else {
            let rejections = queries.iter().map(|query| (query.ticket, Err(StatusError::Busy))).collect();
            receiver.deliver_results(rejections);
        }

        deadline
    }

    /// Runs a peer's queries on the local replicas, and returns the results in the same order. A result is `None` if
    /// the client id at its position is `None`, or if the status cannot be confirmed in time.
    pub(crate) async fn statuses(&self, client_ids: Vec<Option<ClientId>>) -> Vec<Option<OnlineStatus>> {
        let deadline = Instant::now() + self.inner.groups.config().status_deadline;
        let query_count = client_ids.iter().flatten().count();
        let receiver = Arc::new(BatchReceiver::new(client_ids.len(), query_count));
        let span = trace::current_span();

        // The ticket of a query is its position in the request.
        let queries = client_ids.into_iter().zip(0..).filter_map(|(client_id, ticket)| {
            let client_id = client_id?;
            Some(PendingStatusQuery {
                partition: self.inner.groups.partition_of(&client_id),
                client_id,
                deadline,
                reply: ReplyTarget::Batch { receiver: receiver.clone(), ticket },
                may_forward: false,
                span: span.clone(),
            })
        });
        self.inner.dispatch(queries);

        // At the deadline or at shutdown, the results that have arrived so far are returned.
        self.inner.stop.run_until_cancelled(tokio::time::timeout_at(deadline, receiver.until_complete())).await;
        receiver.take_results()
    }

    /// Dispatches one query and waits for its result until the status deadline. If this node has no replica of the
    /// partition, the query goes to another node if `may_forward` is set, and fails otherwise.
    async fn query(
        &self,
        partition: PartitionId,
        client_id: ClientId,
        may_forward: bool,
    ) -> Result<OnlineStatus, StatusError> {
        let deadline = Instant::now() + self.inner.groups.config().status_deadline;
        let (reply, response) = oneshot::channel();
        let reply = ReplyTarget::Single(reply);
        self.inner.dispatch([PendingStatusQuery {
            partition,
            client_id,
            deadline,
            reply,
            may_forward,
            span: trace::current_span(),
        }]);

        match tokio::time::timeout_at(deadline, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_query_dropped)) => Err(StatusError::NotReady),
            Err(_elapsed) => Err(StatusError::NoQuorum),
        }
    }
}

impl Inner {
    /// Dispatches the queries that `Reader::submit` has queued. Their permits are released after the dispatch.
    async fn route_submissions(self: Arc<Self>, mut queue: mpsc::Receiver<Submission>) {
        while let Some(Submission { queries, receiver, deadline, _permits }) = queue.recv().await {
            let partitions = self.groups.topology().partitions;
            self.dispatch(queries.into_iter().map(|StatusQuery { client_id, ticket, span }| PendingStatusQuery {
                partition: partition_of(client_id.as_str(), partitions),
                client_id,
                deadline,
                reply: ReplyTarget::Batch { receiver: Arc::clone(&receiver), ticket },
                may_forward: true,
                span,
            }));
        }
    }

    /// Adds each query to the lane for its partition's leader. A query fails if it has expired or the lane is full, and
    /// is retried later if no leader is known.
    fn dispatch(self: &Arc<Self>, queries: impl IntoIterator<Item = PendingStatusQuery>) {
        let now = Instant::now();
        let mut lane_by_partition = BTreeMap::new();
        let mut leaderless = Vec::new();

        for query in queries {
            if now >= query.deadline {
                query.reply.send(Err(StatusError::NoQuorum));
                continue;
            }

            let lane = lane_by_partition.entry(query.partition).or_insert_with(|| self.lane_of(query.partition));
            let Some(lane) = lane else {
                leaderless.push(query);
                continue;
            };

            if let Err(rejected) = lane.try_send(query) {
                rejected.into_inner().reply.send(Err(StatusError::Busy));
            }
        }

        self.retry_later(leaderless);
    }

    /// Returns the queue for the node that is believed to lead the partition.
    fn lane_of(self: &Arc<Self>, partition: PartitionId) -> Option<mpsc::Sender<PendingStatusQuery>> {
        let target = self.groups.request_target(GroupId::partition(partition))?;
        let key = LaneKey { target, is_forwarded: self.groups.readable_replica_of(partition).is_none() };
        let lane = self.lanes.read().get(&key).cloned();
        Some(lane.unwrap_or_else(|| self.open_lane(key)))
    }

    /// Creates the lane and starts its task, unless another thread has just done so.
    fn open_lane(self: &Arc<Self>, key: LaneKey) -> mpsc::Sender<PendingStatusQuery> {
        let mut lanes = self.lanes.write();
        lanes
            .entry(key)
            .or_insert_with(|| {
                let (sender, queue) = mpsc::channel(QUERIES_WAITING_MAX);
                self.tasks.spawn(Arc::clone(self).run_lane(key, queue));
                sender
            })
            .clone()
    }

    /// Sends the queries of one lane until the node stops. One request is in flight at a time.
    async fn run_lane(self: Arc<Self>, key: LaneKey, mut queue: mpsc::Receiver<PendingStatusQuery>) {
        let mut batch = Vec::with_capacity(REQUEST_CAPACITY);

        // Polling the stop signal takes a shared lock, so `WhenWoken` polls it again only after it has fired.
        let mut stopped = WhenWoken::new(self.stop.cancelled());

        loop {
            tokio::select! {
                biased;
                () = &mut stopped => return,
                received = queue.recv_many(&mut batch, QUERIES_PER_REQUEST_MAX) => if received == 0 { return },
            }

            // While other lanes have requests in flight, this one may wait briefly so that its batch grows.
            self.pacing.begin_request().await;
            while batch.len() < QUERIES_PER_REQUEST_MAX
                && let Ok(query) = queue.try_recv()
            {
                batch.push(query);
            }

            if key.is_forwarded {
                // This moves all queries out of `batch`, which keeps its capacity for the next request.
                let all_queries = batch.split_off(0);
                self.forward_queries(key.target, all_queries).await;
            } else {
                let mut by_partition = group_by_partition(&mut batch);
                self.redispatch_without_replica(&mut by_partition);
                self.query_local_replicas(key.target, by_partition).await;
            }
            self.pacing.finish_request();
        }
    }

    /// A replica may move to another node while its queries wait. Removes those queries and dispatches them again.
    fn redispatch_without_replica(self: &Arc<Self>, by_partition: &mut QueriesByPartition) {
        let moved = by_partition.extract_if(.., |partition, _| self.groups.readable_replica_of(*partition).is_none());
        for (_, queries) in moved {
            self.dispatch(queries);
        }
    }

    /// Serves queries for partitions with a local replica: gets read points from the leader, then reads the replicas.
    async fn query_local_replicas(self: &Arc<Self>, leader: NodeId, by_partition: QueriesByPartition) {
        if by_partition.is_empty() {
            return;
        }

        // The bug that tests inject: the replicas are read without a read point.
        if Mutant::LocalReads.is_on() {
            let mut outbox = Outbox::default();
            for (partition, queries) in by_partition {
                let any_index = 0;
                self.read_at(partition, any_index, queries, &mut outbox);
            }
            return;
        }

        let requests: Vec<_> = by_partition.keys().map(|partition| self.read_point_query(*partition)).collect();
        let query_count = by_partition.values().map(Vec::len).sum();
        self.metrics.record_read_points(requests.len(), query_count);
        let span = trace::batch_span(by_partition.values().flatten().map(|query| &query.span), |first_traced| {
            let groups = requests.len();
            tracing::info_span!(target: trace::TRACE, parent: first_traced, "read point", groups, questions = query_count, leader = %leader)
        });

        let read_points = if leader == self.groups.me() {
            self.points.resolve(leader, &requests, READ_ATTEMPT_TIMEOUT).instrument(span).await
        } else {
            self.request_read_points(leader, &requests, span).await
        };

        // The outbox collects the responses, and delivers them when it is dropped.
        let mut outbox = Outbox::default();
        for ((partition, queries), read_point) in by_partition.into_iter().zip(read_points) {
            match self.mutant_reuse_point(partition, read_point) {
                ReadPointResult::Point { index, .. } => self.read_at(partition, index, queries, &mut outbox),
                ReadPointResult::Redirect(_) | ReadPointResult::Unavailable => self.retry_later(queries),
            }
        }
    }

    /// Builds the request for a partition's read point, with this node's Raft term. Call it only after the queries have
    /// arrived, because the leader uses the term as proof that it was still the leader then.
    fn read_point_query(&self, partition: PartitionId) -> ReadPointQuery {
        let group = GroupId::partition(partition);
        let saved_term = self.groups.handle(group).map(|handle| handle.log.saved_term());
        ReadPointQuery { group, saved_term }
    }

    /// Requests read points from another node. If the call fails, all of them are unavailable.
    async fn request_read_points(
        &self,
        leader: NodeId,
        requests: &[ReadPointQuery],
        span: Span,
    ) -> Vec<ReadPointResult> {
        let encoded = Bytes::from(wire::read_point_request(requests).encode_to_vec());
        let call =
            self.groups.mesh().call(leader, Kind::ReadPoint as u32, NO_GROUP, UNORDERED, encoded, READ_ATTEMPT_TIMEOUT);

        if let Ok(bytes) = call.instrument(span).await
            && let Ok(reply) = ReadPointReply::decode(bytes)
        {
            return wire::read_point_results(requests, &reply);
        }

        vec![ReadPointResult::Unavailable; requests.len()]
    }

    /// Returns `result` unchanged, unless a test has injected the bug [`Mutant::ReadPointReused`]. That bug replaces a
    /// failed result with an earlier read point.
    fn mutant_reuse_point(&self, partition: PartitionId, result: ReadPointResult) -> ReadPointResult {
        if !Mutant::ReadPointReused.is_on() {
            return result;
        }

        let mut earlier = self.earlier_points.lock();
        if matches!(result, ReadPointResult::Point { .. }) {
            earlier.insert(partition, result);
        }

        earlier.get(&partition).copied().unwrap_or(result)
    }

    /// Responds to the queries once the local replica has applied `read_index`. If the replica lags, a separate task
    /// waits for it, so that the lane can send its next request.
    fn read_at(
        self: &Arc<Self>,
        partition: PartitionId,
        read_index: u64,
        queries: Vec<PendingStatusQuery>,
        outbox: &mut Outbox,
    ) {
        let Some(hosted) = self.groups.readable_replica_of(partition) else {
            self.retry_later(queries);
            return;
        };

        if hosted.replica().position().index >= read_index {
            self.respond_to_all(partition, &hosted, queries, outbox);
            return;
        }

        let Some(last_deadline) = queries.iter().map(|query| query.deadline).max() else { return };
        let mut positions = hosted.replica().watch();
        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            let caught_up = positions.wait_for(|applied| applied.index >= read_index);
            let reached = tokio::time::timeout_at(last_deadline, caught_up).await;

            if matches!(reached, Ok(Ok(_))) {
                inner.respond_to_all(partition, &hosted, queries, &mut Outbox::default());
            } else {
                for query in queries {
                    query.reply.send(Err(StatusError::NoQuorum));
                }
            }
        });
    }

    /// Responds to the queries from the local replica, which must have applied their read point. A response is delayed
    /// if the client's node may have failed, or if a previous owner may still serve the client.
    fn respond_to_all(
        self: &Arc<Self>,
        partition: PartitionId,
        hosted: &HostedPartition,
        queries: Vec<PendingStatusQuery>,
        outbox: &mut Outbox,
    ) {
        let applied = hosted.replica().read();
        let presence = &applied.state.presence;
        let index = applied.index();
        let topology = self.groups.topology();
        let mut queries_to_retry = Vec::new();
        let mut awaiting_previous_owners = Vec::new();

        for query in queries {
            let status = presence.status(query.client_id.as_str());

            // The client's node may have failed without being fenced yet. Retry until that node responds or is fenced.
            if let Some(node) = status.node
                && self.groups.liveness().is_suspected_in(node, presence)
            {
                queries_to_retry.push(query);
                continue;
            }

            let node = status.node.and_then(|node| topology.names.get(&node).cloned());
            let response = OnlineStatus { online: status.online, partition, index, epoch: status.epoch, node };

            // After a takeover or kick, the previous owner may still serve the client. That node must confirm the end
            // of its claim before the client is reported as offline.
            if !status.online {
                let claims = self.unconfirmed_displaced(partition, presence, &query.client_id);
                if !claims.is_empty() && !Mutant::FormerOwnerNotChecked.is_on() {
                    awaiting_previous_owners.push((query, claims, response));
                    continue;
                }
            }

            outbox.push(query.reply, Ok(response));
        }
        drop(applied);

        self.retry_later(queries_to_retry);

        // Each delayed "offline" response is sent once the previous owners have confirmed that their claims ended.
        for (query, claims, response) in awaiting_previous_owners {
            let inner = Arc::clone(self);
            self.tasks.spawn(async move {
                if displaced::confirm_with_owners(&inner.groups, partition, &claims).await {
                    query.reply.send(Ok(response));
                } else {
                    inner.retry_later(vec![query]);
                }
            });
        }
    }

    /// Returns the client's claims that a takeover or kick ended, and whose owners have not confirmed that yet.
    fn unconfirmed_displaced(
        &self,
        partition: PartitionId,
        state: &PartitionState,
        client_id: &ClientId,
    ) -> Vec<DisplacedClaim> {
        state
            .revoked_claims(client_id.as_str())
            .filter(|claim| !self.groups.confirmed_claim_ends().is_confirmed(partition, claim.epoch))
            .map(|claim| (client_id.clone(), claim))
            .collect()
    }

    /// Forwards queries for partitions without a local replica to a node that has one. That node gets its own read
    /// point.
    async fn forward_queries(self: &Arc<Self>, target: NodeId, mut queries: Vec<PendingStatusQuery>) {
        // This node has no replica, so the queries that must be served locally fail.
        for query in queries.extract_if(.., |query| !query.may_forward) {
            query.reply.send(Err(StatusError::NoQuorum));
        }
        if queries.is_empty() {
            return;
        }

        // The leader hint selects the target of a partition's next request. After a failure it is cleared, so that the
        // retry can choose another node.
        let Some(reply) = self.request_statuses(target, &queries).await else {
            for query in &queries {
                self.groups.set_leader_hint(GroupId::partition(query.partition), None);
            }
            self.retry_later(queries);
            return;
        };

        let mut unanswered = Vec::new();
        let mut outbox = Outbox::default();
        for (query, answer) in queries.into_iter().zip(reply.answers) {
            let group = GroupId::partition(query.partition);
            // `known` is `None` if the target could not confirm this client's status.
            let Some(status) = answer.known else {
                self.groups.set_leader_hint(group, None);
                unanswered.push(query);
                continue;
            };

            self.groups.set_leader_hint(group, Some(target));
            let response = OnlineStatus {
                online: status.online,
                partition: query.partition,
                index: LogIndex(status.index),
                epoch: status.epoch.map(rollcall_types::Epoch),
                node: status.node.and_then(|node| self.groups.name_of(NodeId(node))),
            };
            outbox.push(query.reply, Ok(response));
        }

        self.retry_later(unanswered);
    }

    /// Sends the queries to `target`. Returns `None` if the call fails, or if the number of answers is wrong.
    async fn request_statuses(&self, target: NodeId, queries: &[PendingStatusQuery]) -> Option<StatusReply> {
        let client_ids = queries.iter().map(|query| query.client_id.as_str().to_owned()).collect();
        let request = Bytes::from(StatusRequest { client_ids }.encode_to_vec());
        let span = trace::batch_span(queries.iter().map(|query| &query.span), |first_traced| {
            let query_count = queries.len();
            tracing::info_span!(target: trace::TRACE, parent: first_traced, "forward to a node with a replica", questions = query_count, node = %target)
        });

        let call =
            self.groups.mesh().call(target, Kind::Status as u32, NO_GROUP, UNORDERED, request, READ_ATTEMPT_TIMEOUT);
        let bytes = call.instrument(span).await.ok()?;

        let reply = StatusReply::decode(bytes).ok()?;
        if reply.answers.len() != queries.len() {
            return None;
        }
        Some(reply)
    }

    /// Retries the queries in a new request, after a delay.
    fn retry_later(self: &Arc<Self>, queries: Vec<PendingStatusQuery>) {
        if queries.is_empty() {
            return;
        }

        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            tokio::time::sleep(RETRY_DELAY).await;
            inner.dispatch(queries);
        });
    }
}

/// Moves the queries out of `batch`, which keeps its allocation for the next request.
fn group_by_partition(batch: &mut Vec<PendingStatusQuery>) -> QueriesByPartition {
    let mut by_partition = QueriesByPartition::new();
    let capacity = batch.len().min(PARTITION_BATCH_CAPACITY);
    for query in batch.drain(..) {
        by_partition.entry(query.partition).or_insert_with(|| Vec::with_capacity(capacity)).push(query);
    }
    by_partition
}
