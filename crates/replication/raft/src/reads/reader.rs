//! Batches status queries and sends them to the leaders. Each target node has a queue, and the queries in that queue
//! share one request.
//!
//! A response is valid only for the queries that were waiting when its request was sent. A query that arrives later, or
//! is retried, therefore joins the next request.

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

/// Forwarded queries have a queue of their own, because their target needs a read point to answer them. If read points
/// waited behind them, the nodes could wait for each other in a cycle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LaneKey {
    target: NodeId,
    is_forwarded: bool,
}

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

    /// Returns a log index at which a read of the partition is linearizable. The local replica has applied that
    /// index. Requires one, because a peer would choose the partition by the query's client id.
    pub(crate) async fn read_point(&self, partition: PartitionId) -> Result<LogIndex, StatusError> {
        // The client id is arbitrary, because only the query's read point is used.
        let client_id = ClientId::new("-").map_err(|_| StatusError::NotReady)?;
        self.query(partition, client_id, false).await.map(|answer| answer.index)
    }

    /// Returns a client's status. Fails instead of guessing if the status cannot be confirmed within the status
    /// deadline.
    pub(crate) async fn status(&self, client_id: ClientId) -> Result<OnlineStatus, StatusError> {
        let partition = self.inner.groups.partition_of(&client_id);
        self.query(partition, client_id, true).await
    }

    /// Submits status queries without waiting, and returns their deadline. They pass to the replication threads in one
    /// message, so that the requests to the leaders start together and contain all of them.
    pub(crate) fn submit(&self, queries: Vec<StatusQuery>, receiver: &Arc<dyn StatusReceiver>) -> Instant {
        let deadline = Instant::now() + self.inner.groups.config().status_deadline;
        let permits = Arc::clone(&self.capacity).try_acquire_many_owned(queries.len().try_into().unwrap_or(u32::MAX));
        if let (Ok(_permits), Ok(slot)) = (permits, self.submissions.try_reserve()) {
            slot.send(Submission { queries, receiver: Arc::clone(receiver), deadline, _permits });
        } else {
            receiver.deliver_results(queries.iter().map(|query| (query.ticket, Err(StatusError::Busy))).collect());
        }
        deadline
    }

    /// Runs a peer's queries on the local replicas. A result is `None` if its client id is, or if the status cannot be
    /// confirmed in time.
    pub(crate) async fn statuses(&self, client_ids: Vec<Option<ClientId>>) -> Vec<Option<OnlineStatus>> {
        let deadline = Instant::now() + self.inner.groups.config().status_deadline;
        let receiver = Arc::new(BatchReceiver::new(client_ids.len(), client_ids.iter().flatten().count()));
        let span = trace::current_span();
        self.inner.dispatch(client_ids.into_iter().zip(0..).filter_map(|(client_id, ticket)| {
            client_id.map(|client_id| PendingStatusQuery {
                partition: self.inner.groups.partition_of(&client_id),
                client_id,
                deadline,
                reply: ReplyTarget::Inbox { inbox: receiver.clone(), ticket },
                may_forward: false,
                span: span.clone(),
            })
        }));
        self.inner.stop.run_until_cancelled(tokio::time::timeout_at(deadline, receiver.until_complete())).await;
        receiver.take_results()
    }

    async fn query(
        &self,
        partition: PartitionId,
        client_id: ClientId,
        may_forward: bool,
    ) -> Result<OnlineStatus, StatusError> {
        let deadline = Instant::now() + self.inner.groups.config().status_deadline;
        let (reply, answer) = oneshot::channel();
        let reply = ReplyTarget::One(reply);
        self.inner.dispatch([PendingStatusQuery {
            partition,
            client_id,
            deadline,
            reply,
            may_forward,
            span: trace::current_span(),
        }]);
        match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(StatusError::NotReady),
            Err(_) => Err(StatusError::NoQuorum),
        }
    }
}

impl Inner {
    async fn route_submissions(self: Arc<Self>, mut queue: mpsc::Receiver<Submission>) {
        while let Some(Submission { queries, receiver, deadline, _permits }) = queue.recv().await {
            let partitions = self.groups.topology().partitions;
            self.dispatch(queries.into_iter().map(|StatusQuery { client_id, ticket, span }| PendingStatusQuery {
                partition: partition_of(client_id.as_str(), partitions),
                client_id,
                deadline,
                reply: ReplyTarget::Inbox { inbox: Arc::clone(&receiver), ticket },
                may_forward: true,
                span,
            }));
        }
    }

    /// Adds each query to the queue of its partition's leader, which is looked up once per partition.
    fn dispatch(self: &Arc<Self>, queries: impl IntoIterator<Item = PendingStatusQuery>) {
        let (now, mut lanes, mut leaderless) = (Instant::now(), BTreeMap::new(), Vec::new());
        for query in queries {
            if now >= query.deadline {
                query.reply.send(Err(StatusError::NoQuorum));
                continue;
            }
            let Some(lane) = lanes.entry(query.partition).or_insert_with(|| self.lane_of(query.partition)) else {
                leaderless.push(query);
                continue;
            };
            if let Err(refused) = lane.try_send(query) {
                refused.into_inner().reply.send(Err(StatusError::Busy));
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

    async fn run_lane(self: Arc<Self>, key: LaneKey, mut queue: mpsc::Receiver<PendingStatusQuery>) {
        let mut waiting = Vec::with_capacity(256);
        let mut stopped = WhenWoken::new(self.stop.cancelled());
        loop {
            tokio::select! {
                biased;
                () = &mut stopped => return,
                n = queue.recv_many(&mut waiting, QUERIES_PER_REQUEST_MAX) => if n == 0 { return },
            }
            self.pacing.begin_request().await;
            while waiting.len() < QUERIES_PER_REQUEST_MAX
                && let Ok(more) = queue.try_recv()
            {
                waiting.push(more);
            }
            if key.is_forwarded {
                self.forward_queries(key.target, waiting.split_off(0)).await;
            } else {
                let mut by_partition: BTreeMap<PartitionId, Vec<PendingStatusQuery>> = BTreeMap::new();
                let capacity = waiting.len().min(PARTITION_BATCH_CAPACITY);
                for query in waiting.drain(..) {
                    by_partition.entry(query.partition).or_insert_with(|| Vec::with_capacity(capacity)).push(query);
                }
                // The replica may have moved while the queries waited.
                by_partition
                    .extract_if(.., |partition, _| self.groups.readable_replica_of(*partition).is_none())
                    .for_each(|(_, queries)| self.dispatch(queries));
                self.query_local_replicas(key.target, by_partition).await;
            }
            self.pacing.finish_request();
        }
    }

    /// Serves queries for partitions with a local replica: gets read points from the leader, then reads the replicas.
    async fn query_local_replicas(
        self: &Arc<Self>,
        target: NodeId,
        questions: BTreeMap<PartitionId, Vec<PendingStatusQuery>>,
    ) {
        if questions.is_empty() {
            return;
        }
        if Mutant::LocalReads.is_on() {
            let mut outbox = Outbox::default();
            return questions.into_iter().for_each(|(partition, q)| self.read_at(partition, 0, q, &mut outbox));
        }
        let asks: Vec<ReadPointQuery> = questions
            .keys()
            .map(|partition| {
                let group = GroupId::partition(*partition);
                // Read the local Raft term only after the queries have arrived, because the leader uses it as proof
                // that it was still the leader then.
                ReadPointQuery { group, saved_term: self.groups.handle(group).map(|h| h.log.saved_term()) }
            })
            .collect();
        let served = questions.values().map(Vec::len).sum();
        self.metrics.record_read_points(asks.len(), served);
        let span = trace::batch_span(questions.values().flatten().map(|query| &query.span), |first| {
            let groups = asks.len();
            tracing::info_span!(target: trace::TRACE, parent: first, "read point", groups, questions = served, leader = %target)
        });
        let answers = if target == self.groups.me() {
            self.points.resolve(target, &asks, READ_ATTEMPT_TIMEOUT).instrument(span).await
        } else {
            let request = Bytes::from(wire::read_point_request(&asks).encode_to_vec());
            let asking = self.groups.mesh().call(target, Kind::ReadPoint as u32, 0, 0, request, READ_ATTEMPT_TIMEOUT);
            match asking.instrument(span).await {
                Ok(bytes) => ReadPointReply::decode(bytes)
                    .map(|reply| wire::read_point_results(&asks, &reply))
                    .unwrap_or_else(|_| vec![ReadPointResult::Unavailable; asks.len()]),
                Err(_) => vec![ReadPointResult::Unavailable; asks.len()],
            }
        };
        let mut outbox = Outbox::default();
        for ((partition, questions), answer) in questions.into_iter().zip(answers) {
            let answer = self.mutant_reuse_point(partition, answer);
            match answer {
                ReadPointResult::Point { index, .. } => self.read_at(partition, index, questions, &mut outbox),
                ReadPointResult::Redirect(_) | ReadPointResult::Unavailable => self.retry_later(questions),
            }
        }
    }

    /// If a test has injected the bug [`Mutant::ReadPointReused`], replaces a failed result with an earlier read point.
    fn mutant_reuse_point(&self, partition: PartitionId, answer: ReadPointResult) -> ReadPointResult {
        if !Mutant::ReadPointReused.is_on() {
            return answer;
        }
        let mut earlier = self.earlier_points.lock();
        if matches!(answer, ReadPointResult::Point { .. }) {
            earlier.insert(partition, answer);
        }
        earlier.get(&partition).copied().unwrap_or(answer)
    }

    fn read_at(
        self: &Arc<Self>,
        partition: PartitionId,
        index: u64,
        questions: Vec<PendingStatusQuery>,
        outbox: &mut Outbox,
    ) {
        let Some(hosted) = self.groups.readable_replica_of(partition) else { return self.retry_later(questions) };
        if hosted.replica().position().index >= index {
            self.respond_to_all(partition, &hosted, questions, outbox);
            return;
        }
        let Some(until) = questions.iter().map(|q| q.deadline).max() else { return };
        let mut watch = hosted.replica().watch();
        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            let reached = tokio::time::timeout_at(until, watch.wait_for(|p| p.index >= index)).await;
            if matches!(reached, Ok(Ok(_))) {
                inner.respond_to_all(partition, &hosted, questions, &mut Outbox::default());
            } else {
                for query in questions {
                    query.reply.send(Err(StatusError::NoQuorum));
                }
            }
        });
    }

    fn respond_to_all(
        self: &Arc<Self>,
        partition: PartitionId,
        hosted: &HostedPartition,
        questions: Vec<PendingStatusQuery>,
        outbox: &mut Outbox,
    ) {
        let applied = hosted.replica().read();
        let index = applied.index();
        let topology = self.groups.topology();
        let (mut doubted, mut displaced) = (Vec::new(), Vec::new());
        for query in questions {
            let status = applied.state.presence.status(query.client_id.as_str());
            if status.node.is_some_and(|node| self.groups.liveness().is_suspected_in(node, &applied.state.presence)) {
                doubted.push(query);
                continue;
            }
            let node = status.node.and_then(|n| topology.names.get(&n).cloned());
            let answer = OnlineStatus { online: status.online, partition, index, epoch: status.epoch, node };
            if !status.online {
                let held = self.unconfirmed_displaced(partition, &applied.state.presence, &query.client_id);
                if !held.is_empty() && !Mutant::FormerOwnerNotChecked.is_on() {
                    displaced.push((query, held, answer));
                    continue;
                }
            }
            outbox.push(query.reply, Ok(answer));
        }
        drop(applied);
        self.retry_later(doubted);
        for (query, held, answer) in displaced {
            let inner = Arc::clone(self);
            self.tasks.spawn(async move {
                match displaced::confirm_with_owners(&inner.groups, partition, &held).await {
                    true => query.reply.send(Ok(answer)),
                    false => inner.retry_later(vec![query]),
                }
            });
        }
    }

    fn unconfirmed_displaced(
        &self,
        partition: PartitionId,
        state: &PartitionState,
        client_id: &ClientId,
    ) -> Vec<DisplacedClaim> {
        let held = state.revoked_claims(client_id.as_str());
        let unheard = held.filter(|claim| !self.groups.confirmed_claim_ends().is_confirmed(partition, claim.epoch));
        unheard.map(|claim| (client_id.clone(), claim)).collect()
    }

    /// Forwards queries for partitions without a local replica to a node that has one. That node gets its own read
    /// point.
    async fn forward_queries(self: &Arc<Self>, target: NodeId, mut questions: Vec<PendingStatusQuery>) {
        for query in questions.extract_if(.., |query| !query.may_forward) {
            query.reply.send(Err(StatusError::NoQuorum));
        }
        if questions.is_empty() {
            return;
        }
        let client_ids = questions.iter().map(|q| q.client_id.as_str().to_owned()).collect();
        let request = Bytes::from(StatusRequest { client_ids }.encode_to_vec());
        let span = trace::batch_span(questions.iter().map(|query| &query.span), |first| {
            let asked = questions.len();
            tracing::info_span!(target: trace::TRACE, parent: first, "forward to a node with a replica", questions = asked, node = %target)
        });
        let asking = self.groups.mesh().call(target, Kind::Status as u32, 0, 0, request, READ_ATTEMPT_TIMEOUT);
        let reply = asking.instrument(span).await;
        let reply = reply.ok().and_then(|bytes| StatusReply::decode(bytes).ok());
        let Some(reply) = reply.filter(|r| r.answers.len() == questions.len()) else {
            for query in &questions {
                self.groups.set_leader_hint(GroupId::partition(query.partition), None);
            }
            return self.retry_later(questions);
        };
        let (mut unanswered, mut outbox) = (Vec::new(), Outbox::default());
        for (query, answer) in questions.into_iter().zip(reply.answers) {
            let Some(known) = answer.known else {
                self.groups.set_leader_hint(GroupId::partition(query.partition), None);
                unanswered.push(query);
                continue;
            };
            self.groups.set_leader_hint(GroupId::partition(query.partition), Some(target));
            outbox.push(
                query.reply,
                Ok(OnlineStatus {
                    online: known.online,
                    partition: query.partition,
                    index: LogIndex(known.index),
                    epoch: known.epoch.map(rollcall_types::Epoch),
                    node: known.node.and_then(|n| self.groups.name_of(NodeId(n))),
                }),
            );
        }
        self.retry_later(unanswered);
    }

    /// Retries the queries in a new request, after a delay.
    fn retry_later(self: &Arc<Self>, questions: Vec<PendingStatusQuery>) {
        if questions.is_empty() {
            return;
        }
        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            tokio::time::sleep(RETRY_DELAY).await;
            inner.dispatch(questions);
        });
    }
}
