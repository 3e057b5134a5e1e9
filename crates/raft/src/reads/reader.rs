//! Batches status queries and sends them to the leaders. Each target node has a queue, called a lane, whose queries
//! share one request.
//!
//! A response is valid only for the queries that were waiting when its request was sent. A query that arrives later, or
//! is retried, therefore joins the next request.

use crate::{
    config::{QUESTIONS_PER_ROUND_MAX, QUESTIONS_WAITING_MAX, READ_TRY, RETRY_PAUSE},
    groups::{Groups, hosted::Hosted},
    metrics::Metrics,
    reads::{
        batch_pacing::BatchPacing,
        displaced::{self, Displaced},
        read_point::{Ask, PointAnswer, ReadPoints},
        reply::{Outbox, Reply},
    },
    wire,
};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message as _;
use rollcall_contracts::{StatusAnswer, StatusError, StatusInbox, mutants::Mutant, trace};
use rollcall_presence::PartitionState;
use rollcall_proto::{Kind, ReadPointReply, StatusReply, StatusRequest};
use rollcall_types::{ClientId, GroupId, LogIndex, NodeId, PartitionId};
use std::{collections::BTreeMap, sync::Arc};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{Instrument as _, Span};

/// Runs linearizable status queries for this node's gateway and for peers.
pub(crate) struct Reader {
    inner: Arc<Inner>,
}

struct Inner {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    lanes: RwLock<BTreeMap<NodeId, mpsc::Sender<Question>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    metrics: Metrics,
    pace: BatchPacing,
    /// Used only by [`Mutant::PointReused`].
    earlier_points: parking_lot::Mutex<BTreeMap<PartitionId, PointAnswer>>,
}

struct Question {
    partition: PartitionId,
    client_id: ClientId,
    until: Instant,
    reply: Reply,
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
        Reader {
            inner: Arc::new(Inner {
                groups,
                points,
                lanes: RwLock::default(),
                tasks,
                stop,
                metrics,
                pace: BatchPacing::default(),
                earlier_points: parking_lot::Mutex::default(),
            }),
        }
    }

    /// Waits until the local replica has applied a read point taken after this call, so that reading it is
    /// linearizable. Returns `false` if no quorum confirmed a read point in time, or if this node has no replica.
    pub(crate) async fn caught_up(&self, partition: PartitionId) -> bool {
        self.inner.groups.answering_replica_of(partition).is_some() && self.read_point(partition).await.is_ok()
    }

    /// Returns a log index at which a read of the partition is linearizable. A local replica, if there is one, has
    /// applied that index.
    pub(crate) async fn read_point(&self, partition: PartitionId) -> Result<LogIndex, StatusError> {
        // The client id is arbitrary, because only the query's read point is used.
        let client_id = ClientId::new("-").map_err(|_| StatusError::NotReady)?;
        self.ask(partition, client_id).await.map(|answer| answer.index)
    }

    /// Returns a client's status. Fails instead of guessing if the status cannot be confirmed within the status
    /// deadline.
    pub(crate) async fn status(&self, client_id: ClientId) -> Result<StatusAnswer, StatusError> {
        let partition = self.inner.groups.partition_of(&client_id);
        self.ask(partition, client_id).await
    }

    /// Submits a query whose result is delivered to `inbox`, for callers with many queries in flight. Returns the
    /// query's deadline.
    pub(crate) fn ask_into(&self, client_id: &ClientId, ticket: u64, inbox: &Arc<dyn StatusInbox>) -> Instant {
        let until = Instant::now() + self.inner.groups.config().status_deadline;
        let partition = self.inner.groups.partition_of(client_id);
        let reply = Reply::Inbox { inbox: Arc::clone(inbox), ticket };
        self.inner.dispatch(Question { partition, client_id: client_id.clone(), until, reply, span: trace::present() });
        until
    }

    async fn ask(&self, partition: PartitionId, client_id: ClientId) -> Result<StatusAnswer, StatusError> {
        let until = Instant::now() + self.inner.groups.config().status_deadline;
        let (reply, answer) = oneshot::channel();
        let reply = Reply::One(reply);
        self.inner.dispatch(Question { partition, client_id, until, reply, span: trace::present() });
        match tokio::time::timeout_at(until, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(StatusError::NotReady),
            Err(_) => Err(StatusError::NoQuorum),
        }
    }
}

impl Inner {
    /// Queues a query in the lane of its partition's presumed leader.
    fn dispatch(self: &Arc<Self>, question: Question) {
        if Instant::now() >= question.until {
            question.reply.send(Err(StatusError::NoQuorum));
            return;
        }
        let Some(target) = self.groups.whom_to_ask(GroupId::partition(question.partition)) else {
            self.again(vec![question]);
            return;
        };
        let lane = self.lanes.read().get(&target).cloned();
        let lane = lane.unwrap_or_else(|| self.open_lane(target));
        if let Err(refused) = lane.try_send(question) {
            let question = match refused {
                mpsc::error::TrySendError::Full(q) | mpsc::error::TrySendError::Closed(q) => q,
            };
            question.reply.send(Err(StatusError::Busy));
        }
    }

    fn open_lane(self: &Arc<Self>, target: NodeId) -> mpsc::Sender<Question> {
        let mut lanes = self.lanes.write();
        lanes
            .entry(target)
            .or_insert_with(|| {
                let (sender, queue) = mpsc::channel(QUESTIONS_WAITING_MAX);
                self.tasks.spawn(Arc::clone(self).run_lane(target, queue));
                sender
            })
            .clone()
    }

    async fn run_lane(self: Arc<Self>, target: NodeId, mut queue: mpsc::Receiver<Question>) {
        let mut waiting = Vec::with_capacity(256);
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                n = queue.recv_many(&mut waiting, QUESTIONS_PER_ROUND_MAX) => if n == 0 { return },
            }
            self.pace.turn().await;
            while waiting.len() < QUESTIONS_PER_ROUND_MAX
                && let Ok(more) = queue.try_recv()
            {
                waiting.push(more);
            }
            let mut here: BTreeMap<PartitionId, Vec<Question>> = BTreeMap::new();
            for question in waiting.drain(..) {
                here.entry(question.partition).or_default().push(question);
            }
            let elsewhere = here.extract_if(.., |partition, _| self.groups.answering_replica_of(*partition).is_none());
            let there: Vec<Question> = elsewhere.flat_map(|(_, questions)| questions).collect();
            tokio::join!(self.ask_point(target, here), self.ask_whole(target, there));
            self.pace.ended();
        }
    }

    /// Serves queries for partitions with a local replica: gets read points from the leader, then reads the replicas.
    async fn ask_point(self: &Arc<Self>, target: NodeId, questions: BTreeMap<PartitionId, Vec<Question>>) {
        if questions.is_empty() {
            return;
        }
        if Mutant::LocalReads.is_on() {
            let mut outbox = Outbox::default();
            return questions.into_iter().for_each(|(partition, q)| self.read_at(partition, 0, q, &mut outbox));
        }
        let asks: Vec<Ask> = questions
            .keys()
            .map(|partition| {
                let group = GroupId::partition(*partition);
                // The saved term must be read after the queries arrived, because it is part of the proof of leadership.
                Ask { group, saved_term: self.groups.handle(group).map(|h| h.log.saved_term()) }
            })
            .collect();
        let served = questions.values().map(Vec::len).sum();
        self.metrics.read_points(asks.len(), served);
        let span = trace::shared(questions.values().flatten().map(|question| &question.span), |first| {
            let groups = asks.len();
            tracing::info_span!(target: trace::TRACE, parent: first, "read point", groups, questions = served, leader = %target)
        });
        let answers = if target == self.groups.me() {
            self.points.answer(target, &asks, READ_TRY).instrument(span).await
        } else {
            let request = Bytes::from(wire::read_point_request(&asks).encode_to_vec());
            let asking = self.groups.mesh().call(target, Kind::ReadPoint as u32, 0, 0, request, READ_TRY);
            match asking.instrument(span).await {
                Ok(bytes) => ReadPointReply::decode(bytes)
                    .map(|reply| wire::point_answers(&asks, &reply))
                    .unwrap_or_else(|_| vec![PointAnswer::Unavailable; asks.len()]),
                Err(_) => vec![PointAnswer::Unavailable; asks.len()],
            }
        };
        let mut outbox = Outbox::default();
        for ((partition, questions), answer) in questions.into_iter().zip(answers) {
            let answer = self.reused(partition, answer);
            match answer {
                PointAnswer::Point { index, .. } => self.read_at(partition, index, questions, &mut outbox),
                PointAnswer::Elsewhere(_) | PointAnswer::Unavailable => self.again(questions),
            }
        }
    }

    /// Under [`Mutant::PointReused`], replaces a failed result with an earlier read point.
    fn reused(&self, partition: PartitionId, answer: PointAnswer) -> PointAnswer {
        if !Mutant::PointReused.is_on() {
            return answer;
        }
        let mut earlier = self.earlier_points.lock();
        if matches!(answer, PointAnswer::Point { .. }) {
            earlier.insert(partition, answer);
        }
        earlier.get(&partition).copied().unwrap_or(answer)
    }

    fn read_at(self: &Arc<Self>, partition: PartitionId, index: u64, questions: Vec<Question>, outbox: &mut Outbox) {
        let Some(hosted) = self.groups.answering_replica_of(partition) else { return self.again(questions) };
        if hosted.replica().position().index >= index {
            self.answer_all(partition, &hosted, questions, outbox);
            return;
        }
        let Some(until) = questions.iter().map(|q| q.until).max() else { return };
        let mut watch = hosted.replica().watch();
        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            let reached = tokio::time::timeout_at(until, watch.wait_for(|p| p.index >= index)).await;
            if matches!(reached, Ok(Ok(_))) {
                inner.answer_all(partition, &hosted, questions, &mut Outbox::default());
            } else {
                for question in questions {
                    question.reply.send(Err(StatusError::NoQuorum));
                }
            }
        });
    }

    fn answer_all(
        self: &Arc<Self>,
        partition: PartitionId,
        hosted: &Hosted,
        questions: Vec<Question>,
        outbox: &mut Outbox,
    ) {
        let applied = hosted.replica().read();
        let index = applied.index();
        let topology = self.groups.topology();
        let (mut doubted, mut displaced) = (Vec::new(), Vec::new());
        for question in questions {
            let status = applied.state.presence.status(question.client_id.as_str());
            if status.node.is_some_and(|node| self.groups.living().doubts_in(node, &applied.state.presence)) {
                doubted.push(question);
                continue;
            }
            let node = status.node.and_then(|n| topology.names.get(&n).cloned());
            let answer = StatusAnswer { online: status.online, partition, index, epoch: status.epoch, node };
            if !status.online {
                let held = self.displaced(partition, &applied.state.presence, &question.client_id);
                if !held.is_empty() && !Mutant::DisplacedNotAsked.is_on() {
                    displaced.push((question, held, answer));
                    continue;
                }
            }
            outbox.put(question.reply, Ok(answer));
        }
        drop(applied);
        self.again(doubted);
        for (question, held, answer) in displaced {
            let inner = Arc::clone(self);
            self.tasks.spawn(async move {
                match displaced::have_ended(&inner.groups, partition, &held).await {
                    true => question.reply.send(Ok(answer)),
                    false => inner.again(vec![question]),
                }
            });
        }
    }

    fn displaced(&self, partition: PartitionId, state: &PartitionState, client_id: &ClientId) -> Vec<Displaced> {
        let held = state.ended_by_others(client_id.as_str());
        let unheard = held.filter(|claim| !self.groups.endings().is_heard(partition, claim.epoch));
        unheard.map(|claim| (client_id.clone(), claim)).collect()
    }

    /// Forwards queries for partitions without a local replica to a node that has one. That node gets its own read
    /// point.
    async fn ask_whole(self: &Arc<Self>, target: NodeId, questions: Vec<Question>) {
        if questions.is_empty() {
            return;
        }
        let client_ids = questions.iter().map(|q| q.client_id.as_str().to_owned()).collect();
        let request = Bytes::from(StatusRequest { client_ids }.encode_to_vec());
        let span = trace::shared(questions.iter().map(|question| &question.span), |first| {
            let asked = questions.len();
            tracing::info_span!(target: trace::TRACE, parent: first, "forward to a node with a replica", questions = asked, node = %target)
        });
        let asking = self.groups.mesh().call(target, Kind::Status as u32, 0, 0, request, READ_TRY);
        let reply = asking.instrument(span).await;
        let reply = reply.ok().and_then(|bytes| StatusReply::decode(bytes).ok());
        let Some(reply) = reply.filter(|r| r.answers.len() == questions.len()) else {
            for question in &questions {
                self.groups.note_leader(GroupId::partition(question.partition), None);
            }
            return self.again(questions);
        };
        let mut unanswered = Vec::new();
        for (question, answer) in questions.into_iter().zip(reply.answers) {
            let Some(known) = answer.known else {
                self.groups.note_leader(GroupId::partition(question.partition), None);
                unanswered.push(question);
                continue;
            };
            self.groups.note_leader(GroupId::partition(question.partition), Some(target));
            question.reply.send(Ok(StatusAnswer {
                online: known.online,
                partition: question.partition,
                index: LogIndex(known.index),
                epoch: known.epoch.map(rollcall_types::Epoch),
                node: known.node.and_then(|n| self.groups.name_of(NodeId(n))),
            }));
        }
        self.again(unanswered);
    }

    /// Retries the queries in a new request, after a delay.
    fn again(self: &Arc<Self>, questions: Vec<Question>) {
        if questions.is_empty() {
            return;
        }
        let inner = Arc::clone(self);
        self.tasks.spawn(async move {
            tokio::time::sleep(RETRY_PAUSE).await;
            for question in questions {
                inner.dispatch(question);
            }
        });
    }
}
