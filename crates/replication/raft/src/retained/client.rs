//! The store of retained messages on top of the Raft groups. Changes go to the leader of the topic's partition, and
//! queries go to every partition that can hold a matching topic.
//!
//! An incarnation is one registration of this node with the cluster. A probe is a query that finds the partitions that
//! may hold a topic matching a filter, so that a subscription does not have to read the others.

use crate::{
    clock::wall_clock,
    config::{OPERATION_BYTES_MAX, RETAINED_WAITING_MAX},
    groups::{Groups, retained_limits::retained_limits},
    reads::reader::Reader,
    retained::{
        pending::PendingChanges,
        probe::{ProbeQueue, Prober},
        queue::{QueuedRetained, RetainedQueue},
        reads::RetainedReader,
    },
    writes::encoded_size::retained_bytes,
};
use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rollcall_contracts::{
    RetainError, RetainedCommit, RetainedPage, RetainedPosition, RetainedPublisher, RetainedReadError, RetainedStore,
};
use rollcall_inbox::Fill;
use rollcall_retained::{
    RetainedCursor, RetainedListing, RetainedOperation, RetainedOutcome, TopicSelection, WritePosition, WriterKey,
};
use rollcall_types::{GroupId, Message, Owner, PartitionId, RetainedVersion, partition_of};
use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How long a subscription waits for a probe before it reads every partition instead.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of partitions that a list or a count reads at once.
const CONCURRENT_READS_MAX: usize = 16;
/// A list requests from each partition twice its even share of the page plus this many messages, so that the page is
/// almost always full.
const LIST_SHARE_MARGIN: usize = 16;
const LIST_PAYLOAD_BYTES_MAX: usize = 8 << 20;

/// Implements [`RetainedStore`] on top of the Raft groups.
pub struct RetainedClient {
    groups: Arc<Groups>,
    reader: RetainedReader,
    prober: Prober,
    serving: ArcSwapOption<ServingQueues>,
}

/// The queues of the incarnation that currently serves clients.
struct ServingQueues {
    /// For each partition, the queue of changes and the record of the changes that have no outcome yet.
    queues: Vec<(mpsc::Sender<QueuedRetained>, Arc<PendingChanges>)>,
    /// For each partition, the space in its queue that [`RetainedStore::submit`] may use.
    permits: Vec<Arc<Semaphore>>,
    probes: ProbeQueue,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl RetainedClient {
    pub(crate) fn new(groups: Arc<Groups>, reader: Arc<Reader>) -> Self {
        let prober = Prober { groups: Arc::clone(&groups), reader: Arc::clone(&reader) };
        let reads = RetainedReader { groups: Arc::clone(&groups), reader };
        RetainedClient { groups, reader: reads, prober, serving: ArcSwapOption::empty() }
    }

    /// Starts one queue of changes per partition, and the probe task, for the new incarnation `source`.
    pub fn start_serving(&self, source: Owner) {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let queues: Vec<_> = (0..self.groups.topology().partitions)
            .map(PartitionId)
            .map(|partition| {
                let groups = Arc::clone(&self.groups);
                let queue = RetainedQueue { partition, source, groups, stop: stop.clone() };
                let (sender, queue_task) = queue.open();
                tasks.spawn(queue_task);
                (sender, Arc::new(PendingChanges::default()))
            })
            .collect();

        let permits = queues.iter().map(|_| Arc::new(Semaphore::new(RETAINED_WAITING_MAX))).collect();
        let (probes, probe_task) = self.prober.clone().open();
        tasks.spawn(stop.clone().run_until_cancelled_owned(probe_task));
        tasks.close();

        self.serving.store(Some(Arc::new(ServingQueues { queues, permits, probes, stop, tasks })));
    }

    /// Stops the incarnation's queues. Queued changes fail, and changes in flight have an unknown outcome.
    pub async fn stop_serving(&self) {
        if let Some(serving) = self.serving.swap(None) {
            serving.permits.iter().for_each(|permits| permits.close());
            serving.stop.cancel();
            serving.tasks.wait().await;
        }
    }

    /// Increments the generation counter in all partitions and returns it, or `None` if a partition is unavailable.
    ///
    /// Some retained messages are stored long after they were received. The caller passes this number to
    /// `store_delayed` with such a message, which then cannot overwrite a value that was stored after this call.
    pub async fn begin_generation(&self) -> Option<u64> {
        // The first partition assigns the numbers, so that they are unique. The others then adopt the new number.
        let assigned = self.commit(PartitionId(0), RetainedOperation::NextGeneration).await;
        let Ok(RetainedOutcome::Generation(generation)) = assigned else { return None };

        let others = (1..self.groups.topology().partitions)
            .map(|partition| self.commit(PartitionId(partition), RetainedOperation::AdvanceGeneration(generation)));
        try_join_all(others).await.is_ok().then_some(generation)
    }

    /// Makes the topic's partition reject the client's writes before this position. Fails with
    /// [`RetainError::Outdated`] if the client has written at a later one.
    pub async fn advance_writer(&self, client_id: &str, topic: &str, to: WritePosition) -> Result<(), RetainError> {
        let operation = RetainedOperation::AdvanceWriter(WriterKey::new(client_id, topic), to);
        self.commit(self.partition_of(topic), operation).await.and_then(require_applied)
    }

    /// Queues a change and waits for its outcome. After a timeout (`Unavailable`), the change may still be applied.
    async fn commit(
        &self,
        partition: PartitionId,
        operation: RetainedOperation,
    ) -> Result<RetainedOutcome, RetainError> {
        let (reply, outcome) = oneshot::channel();
        let permit = None;
        self.enqueue(partition, operation, Some(reply), permit)?;

        // Retained changes use the same timeout as a connecting client's claim of its client id.
        match tokio::time::timeout(self.groups.config().claim_deadline, outcome).await {
            Ok(Ok(result)) => result,
            Ok(Err(_queue_stopped)) => Err(RetainError::NotServing),
            Err(_elapsed) => Err(RetainError::Unavailable),
        }
    }

    /// Adds a change to its partition's queue, and fails if the queue is full. `reply` receives the outcome. `permit`
    /// is the queue space that `submit` has reserved; the other callers reserve none.
    fn enqueue(
        &self,
        partition: PartitionId,
        operation: RetainedOperation,
        reply: Option<oneshot::Sender<Result<RetainedOutcome, RetainError>>>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<(), RetainError> {
        let serving = self.serving.load();
        let serving = serving.as_ref().ok_or(RetainError::NotServing)?;
        let (queue, pending_changes) = serving.queues.get(usize::from(partition.0)).ok_or(RetainError::NotServing)?;

        // While the guard exists, `wait_for_earlier_changes` waits for this change.
        let change =
            QueuedRetained { operation, reply, pending_guard: Some(pending_changes.register()), _permit: permit };
        queue.try_send(change).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => RetainError::Busy,
            mpsc::error::TrySendError::Closed(_) => RetainError::NotServing,
        })
    }

    /// Waits for the outcome of the changes already submitted on this node, so that a later query on this node sees
    /// them. Gives up without an error after `claim_deadline`, the timeout that `commit` also uses.
    async fn wait_for_earlier_changes(&self, partition: PartitionId) {
        let serving = self.serving.load_full();
        if let Some((_, pending_changes)) =
            serving.as_ref().and_then(|serving| serving.queues.get(usize::from(partition.0)))
        {
            pending_changes.wait_for_earlier(self.groups.config().claim_deadline).await;
        }
    }

    fn partition_of(&self, topic: &str) -> PartitionId {
        partition_of(topic, self.groups.topology().partitions)
    }

    fn partitions_of_filter(&self, filter: &str) -> Vec<PartitionId> {
        if filter.contains(['+', '#']) {
            (0..self.groups.topology().partitions).map(PartitionId).collect()
        } else {
            vec![self.partition_of(filter)]
        }
    }

    /// Returns the usage and the limit of retained messages in each partition that this node leads: first as a
    /// number of messages, then in bytes.
    #[must_use]
    pub fn fill_of_led_partitions(&self) -> Vec<(PartitionId, [Fill; 2])> {
        let partitions = self.groups.hosted_partitions();
        let limits = retained_limits(&self.groups);
        let led = partitions.iter().filter(|(_, hosted)| hosted.group.handle.is_leader());
        led.map(|(partition, hosted)| {
            let retained = &hosted.group.replica.read().state.retained;
            let messages = Fill { used: retained.len() as u64, limit: limits.messages };
            let bytes = Fill { used: retained.bytes(), limit: limits.bytes };
            (*partition, [messages, bytes])
        })
        .collect()
    }

    /// Checks the size of a change, then records its time and publisher, which do not count towards the limit.
    fn prepare(&self, mut operation: RetainedOperation, publisher: &str) -> Result<RetainedOperation, RetainError> {
        if retained_bytes(&operation) > OPERATION_BYTES_MAX {
            return Err(RetainError::TooLarge);
        }
        operation.set_origin(wall_clock().0, publisher);
        Ok(operation)
    }

    /// Builds the operation that stores a message. If the publisher has a write position (its connection's epoch), the
    /// partition uses it to reject a late write from an earlier connection.
    fn prepare_write(&self, message: &Message, from: RetainedPublisher<'_>) -> Result<RetainedOperation, RetainError> {
        let operation = match from.position {
            Some(position) => RetainedOperation::ordered(message, from.client_id, position),
            None => RetainedOperation::from_message(message),
        };
        self.prepare(operation, from.client_id)
    }

    /// Counts the selected messages of one partition, page by page. Returns `None` if a read fails.
    async fn count_in(&self, partition: PartitionId, selection: TopicSelection<'_>) -> Option<u64> {
        // With a limit of 0, a listing only counts the messages.
        let message_limit = 0;
        let mut count = 0;
        let mut from = None;
        loop {
            let listing = self.reader.read_listing(partition, selection, from, message_limit).await?;
            count += listing.count;
            from = listing.next;

            if from.is_none() {
                return Some(count);
            }

            tokio::task::yield_now().await;
        }
    }

    /// Handles a query from a peer that has no replica: a page of one partition, or else a probe of several.
    pub(crate) async fn handle_peer_request(&self, group: GroupId, request: &[u8]) -> Result<Bytes, String> {
        match group.as_partition() {
            Some(partition) => self.reader.handle_peer_request(partition, request).await,
            None => self.prober.handle_peer_request(request).await,
        }
    }
}

fn require_applied(outcome: RetainedOutcome) -> Result<(), RetainError> {
    if outcome == RetainedOutcome::Outdated { Err(RetainError::Outdated) } else { Ok(()) }
}

#[async_trait]
impl RetainedStore for RetainedClient {
    fn count_in_led_partitions(&self) -> u64 {
        let partitions = self.groups.hosted_partitions();
        let led = partitions.values().filter(|hosted| hosted.group.handle.is_leader());
        led.map(|hosted| hosted.group.replica.read().state.retained.len() as u64).sum()
    }

    async fn store_message(&self, message: Arc<Message>, publisher: RetainedPublisher<'_>) -> Result<(), RetainError> {
        let operation = self.prepare_write(&message, publisher)?;
        self.commit(self.partition_of(&message.topic), operation).await.and_then(require_applied)
    }

    async fn submit(
        &self,
        message: Arc<Message>,
        publisher: RetainedPublisher<'_>,
    ) -> Result<RetainedCommit, RetainError> {
        let operation = self.prepare_write(&message, publisher)?;
        let partition = self.partition_of(&message.topic);
        let permits =
            self.serving.load().as_ref().and_then(|serving| serving.permits.get(usize::from(partition.0)).cloned());
        let permits = permits.ok_or(RetainError::NotServing)?;

        // Wait for space in the queue. `unconstrained` turns off tokio's cooperative yielding, so that this call
        // suspends only if the queue is full.
        let permit = tokio::task::unconstrained(permits.acquire_owned()).await;
        let permit = permit.map_err(|_closed| RetainError::NotServing)?;

        let (reply, outcome) = oneshot::channel();
        self.enqueue(partition, operation, Some(reply), Some(permit))?;

        // The change is queued. The returned future resolves once its outcome is known.
        Ok(Box::pin(async move {
            let result = outcome.await.map_err(|_queue_stopped| RetainError::NotServing)?;
            result.and_then(require_applied)
        }))
    }

    /// Stores a message that was received earlier. `version` holds the generation (see `begin_generation`) that began
    /// when it was received. Returns false and changes nothing if the topic may have changed since then.
    async fn store_delayed(
        &self,
        message: Arc<Message>,
        publisher: &str,
        version: RetainedVersion,
    ) -> Result<bool, RetainError> {
        let operation = RetainedOperation::StoreDelayed(Box::new(Message::clone(&message)), version);
        let operation = self.prepare(operation, publisher)?;
        Ok(self.commit(self.partition_of(&message.topic), operation).await? != RetainedOutcome::Outdated)
    }

    fn store_in_background(&self, message: Arc<Message>, publisher: RetainedPublisher<'_>) -> Result<(), RetainError> {
        let operation = self.prepare_write(&message, publisher)?;
        self.enqueue(self.partition_of(&message.topic), operation, None, None)
    }

    async fn list(
        &self,
        selection: TopicSelection<'_>,
        from: Option<RetainedCursor>,
        limit: usize,
    ) -> Result<RetainedListing, RetainedReadError> {
        let partitions = self.partitions_of_filter(selection.filter);

        // Before the first page, wait for the changes that were already submitted on this node.
        if from.is_none() {
            join_all(partitions.iter().map(|partition| self.wait_for_earlier_changes(*partition))).await;
        }

        // Topics are hashed to partitions, so twice the even share plus a margin almost always fills the page.
        let double_share = 2 * limit / partitions.len().max(1);
        let limit_per_partition = limit.min(double_share + LIST_SHARE_MARGIN);

        let mut merged = RetainedListing::default();
        for chunk in partitions.chunks(CONCURRENT_READS_MAX) {
            let reads: Vec<_> = chunk
                .iter()
                .map(|partition| self.reader.read_listing(*partition, selection, from.clone(), limit_per_partition))
                .collect();
            for listing in join_all(reads).await {
                merged.merge(listing.ok_or(RetainedReadError::NoQuorum)?, limit, LIST_PAYLOAD_BYTES_MAX);
            }
        }

        Ok(merged)
    }

    async fn count_selected(&self, selection: TopicSelection<'_>) -> Result<u64, RetainedReadError> {
        let mut total = 0;
        for chunk in self.partitions_of_filter(selection.filter).chunks(CONCURRENT_READS_MAX) {
            let counts: Vec<_> = chunk.iter().map(|partition| self.count_in(*partition, selection)).collect();
            for count in join_all(counts).await {
                total += count.ok_or(RetainedReadError::NoQuorum)?;
            }
        }
        Ok(total)
    }

    /// Waits until the changes already submitted on this node have an outcome: those in the partition of `topic`, or
    /// those in all partitions if `topic` is `None`.
    async fn flush(&self, topic: Option<&str>) {
        let topic_partition = topic.map(|topic| self.partition_of(topic));
        let all = (0..self.groups.topology().partitions).map(PartitionId);
        let partitions =
            all.filter(|partition| topic_partition.is_none_or(|topic_partition| topic_partition == *partition));

        // The waits start together. A wait that started later would also cover changes submitted after this call.
        join_all(partitions.map(|partition| self.wait_for_earlier_changes(partition))).await;
    }

    fn has_no_match_now(&self, filter: &str) -> bool {
        let serving = self.serving.load();
        let Some(serving) = serving.as_ref() else { return false };

        self.partitions_of_filter(filter).into_iter().all(|partition| {
            serving.queues.get(usize::from(partition.0)).is_some_and(|(_, pending)| pending.is_empty())
                && self.prober.has_no_match_now(partition, filter)
        })
    }

    /// Returns the partitions that may hold a topic matching `filter`. With `None`, the caller must read them all.
    async fn candidate_partitions(&self, filter: &str) -> Option<Vec<PartitionId>> {
        let has_local_replica = |number| self.groups.readable_replica_of(PartitionId(number)).is_some();

        // A probe finds the partitions that may hold a matching topic. It saves nothing if the filter names a single
        // topic, or if this node has a replica of every partition.
        let is_single_topic = !filter.contains(['+', '#']);
        if is_single_topic || (0..self.groups.topology().partitions).all(has_local_replica) {
            return None;
        }

        let serving = self.serving.load_full()?;
        let probe = async {
            // The probe must see the changes that were already submitted on this node, for any topic.
            self.flush(None).await;
            serving.probes.probe(filter).await
        };

        tokio::time::timeout(PROBE_TIMEOUT, probe).await.ok()?
    }

    async fn matching(&self, filter: &str, from: RetainedPosition) -> Result<RetainedPage, RetainedReadError> {
        let partition_count = self.groups.topology().partitions;

        // A filter without wildcards matches in one partition. Any other is read from one partition after another.
        let is_single_topic = !filter.contains(['+', '#']);
        let partition = if is_single_topic { self.partition_of(filter) } else { from.partition };
        if partition.0 >= partition_count {
            return Ok(RetainedPage::default());
        }

        // `within` is the cursor inside the partition. Before the partition's first page, wait for the changes that
        // were already submitted on this node.
        if from.within.is_none() {
            self.wait_for_earlier_changes(partition).await;
        }

        let page = self.reader.read_page(partition, filter, from.within).await.ok_or(RetainedReadError::NoQuorum)?;
        let next_partition = PartitionId(partition.0 + 1);
        let next = match page.next {
            Some(within) => Some(RetainedPosition { partition, within: Some(within) }),
            None if is_single_topic || next_partition.0 >= partition_count => None,
            None => Some(RetainedPosition { partition: next_partition, within: None }),
        };

        // For each message that was stored very recently, the caller gets its index in the page and its age.
        let recent =
            page.recent.iter().map(|message| (message.index as usize, Duration::from_millis(message.age_ms.into())));
        Ok(RetainedPage { messages: page.messages, next, recent: recent.collect() })
    }
}
