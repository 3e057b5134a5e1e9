//! The store of retained messages on top of the Raft groups. Changes go to the leader of the topic's partition, and
//! queries go to every partition that can hold a matching topic.

use crate::{
    clock::wall_clock,
    config::{OPERATION_BYTES_MAX, RETAINED_WAITING_MAX},
    groups::Groups,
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
/// A list reads this many messages more than twice a partition's share, so that its page is almost always full.
const LIST_SHARE_MARGIN: usize = 16;
const LIST_PAYLOAD_BYTES_MAX: usize = 8 << 20;

/// Implements [`RetainedStore`] on top of the Raft groups.
pub struct RetainedClient {
    groups: Arc<Groups>,
    reader: RetainedReader,
    prober: Prober,
    serving: ArcSwapOption<ServingTerm>,
}

/// The queues of the incarnation that currently serves clients.
struct ServingTerm {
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

    /// Starts the queues for a new incarnation.
    pub fn start_serving(&self, source: Owner) {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let queues: Vec<_> = (0..self.groups.topology().partitions)
            .map(|p| {
                let groups = Arc::clone(&self.groups);
                let queue = RetainedQueue { partition: PartitionId(p), source, groups, stop: stop.clone() };
                let (sender, run) = queue.open();
                tasks.spawn(run);
                (sender, Arc::default())
            })
            .collect();

        let permits = queues.iter().map(|_| Arc::new(Semaphore::new(RETAINED_WAITING_MAX))).collect();
        let (probes, run) = self.prober.clone().open();
        tasks.spawn(stop.clone().run_until_cancelled_owned(run));
        tasks.close();
        self.serving.store(Some(Arc::new(ServingTerm { queues, permits, probes, stop, tasks })));
    }

    /// Stops the incarnation's queues. Queued changes fail, and changes in flight have an unknown outcome.
    pub async fn stop_serving(&self) {
        if let Some(serving) = self.serving.swap(None) {
            serving.permits.iter().for_each(|permits| permits.close());
            serving.stop.cancel();
            serving.tasks.wait().await;
        }
    }

    /// Begins a generation in all partitions. Every change after the return is newer than the versions of this
    /// generation. Returns `None` if a partition is unavailable.
    pub async fn begin_generation(&self) -> Option<u64> {
        // The first partition assigns the numbers, so that they are unique.
        let first = self.commit(PartitionId(0), RetainedOperation::NextGeneration).await;
        let Ok(RetainedOutcome::Generation(generation)) = first else { return None };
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

    async fn commit(
        &self,
        partition: PartitionId,
        operation: RetainedOperation,
    ) -> Result<RetainedOutcome, RetainError> {
        let (reply, outcome) = oneshot::channel();
        self.enqueue(partition, operation, Some(reply), None)?;
        match tokio::time::timeout(self.groups.config().claim_deadline, outcome).await {
            Ok(Ok(result)) => result,
            Ok(Err(_queue_stopped)) => Err(RetainError::NotServing),
            Err(_elapsed) => Err(RetainError::Unavailable),
        }
    }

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
        let change =
            QueuedRetained { operation, reply, pending_guard: Some(pending_changes.register()), _permit: permit };
        queue.try_send(change).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => RetainError::Busy,
            mpsc::error::TrySendError::Closed(_) => RetainError::NotServing,
        })
    }

    /// Waits for the outcome of the changes already submitted on this node, so that a later query on this node sees
    /// them.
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

    /// Returns the number and the bytes of the retained messages in each partition that this node leads.
    #[must_use]
    pub fn fill_of_led_partitions(&self) -> Vec<(PartitionId, [Fill; 2])> {
        let partitions = self.groups.hosted_partitions();
        let limits = self.groups.config().retained;
        let led = partitions.iter().filter(|(_, hosted)| hosted.group.handle.is_leader());
        led.map(|(partition, hosted)| {
            let retained = &hosted.group.replica.read().state.retained;
            let messages = Fill { used: retained.len() as u64, limit: limits.messages };
            (*partition, [messages, Fill { used: retained.bytes(), limit: limits.bytes }])
        })
        .collect()
    }

    /// Checks the size of a change, and then adds its origin, which does not count towards the limit.
    fn prepare(&self, mut operation: RetainedOperation, publisher: &str) -> Result<RetainedOperation, RetainError> {
        if retained_bytes(&operation) > OPERATION_BYTES_MAX {
            return Err(RetainError::TooLarge);
        }
        operation.set_origin(wall_clock().0, publisher);
        Ok(operation)
    }

    fn prepare_write(&self, message: &Message, from: RetainedPublisher<'_>) -> Result<RetainedOperation, RetainError> {
        let operation = match from.position {
            Some(position) => RetainedOperation::ordered(message, from.client_id, position),
            None => RetainedOperation::from_message(message),
        };
        self.prepare(operation, from.client_id)
    }

    async fn count_in(&self, partition: PartitionId, selection: TopicSelection<'_>) -> Option<u64> {
        let mut count = 0;
        let mut from = None;
        loop {
            let listing = self.reader.read_listing(partition, selection, from, 0).await?;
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
        let permits = self.serving.load().as_ref().and_then(|term| term.permits.get(usize::from(partition.0)).cloned());
        let permits = permits.ok_or(RetainError::NotServing)?;

        // Wait for space in the queue. This future must be pending only if the queue is full. tokio would also return
        // `Pending` when the task has used up its scheduling budget, which `unconstrained` prevents.
        let permit = tokio::task::unconstrained(permits.acquire_owned()).await;
        let permit = permit.map_err(|_closed| RetainError::NotServing)?;

        let (reply, outcome) = oneshot::channel();
        self.enqueue(partition, operation, Some(reply), Some(permit))?;

        // The change is queued. The returned future resolves once its outcome is known.
        Ok(Box::pin(async move { outcome.await.map_err(|_| RetainError::NotServing)?.and_then(require_applied) }))
    }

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
        if from.is_none() {
            join_all(partitions.iter().map(|partition| self.wait_for_earlier_changes(*partition))).await;
        }

        let limit_per_partition = limit.min(2 * limit / partitions.len().max(1) + LIST_SHARE_MARGIN);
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
            total += join_all(counts).await.into_iter().sum::<Option<u64>>().ok_or(RetainedReadError::NoQuorum)?;
        }
        Ok(total)
    }

    async fn flush(&self, topic: Option<&str>) {
        let topic_partition = topic.map(|topic| self.partition_of(topic));
        let all = (0..self.groups.topology().partitions).map(PartitionId);
        let partitions =
            all.filter(|partition| topic_partition.is_none_or(|topic_partition| topic_partition == *partition));

        // The waits start together. A wait that started later would also cover changes submitted after this call.
        join_all(partitions.map(|partition| self.wait_for_earlier_changes(partition))).await;
    }

    async fn candidate_partitions(&self, filter: &str) -> Option<Vec<PartitionId>> {
        let is_remote = |p| self.groups.readable_replica_of(PartitionId(p)).is_none();

        // A probe finds the partitions that may hold a matching topic. It saves nothing if the filter names a single
        // topic, or if this node has a replica of every partition.
        if !filter.contains(['+', '#']) || !(0..self.groups.topology().partitions).any(is_remote) {
            return None;
        }

        let serving = self.serving.load_full()?;
        let probe = async {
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

        // Before a partition's first page, wait for the changes that were already submitted on this node.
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

        let recent =
            page.recent.iter().map(|message| (message.index as usize, Duration::from_millis(message.age_ms.into())));
        Ok(RetainedPage { messages: page.messages, next, recent: recent.collect() })
    }
}
