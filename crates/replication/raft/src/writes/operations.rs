//! Sends one incarnation's presence operations to a partition's leader. Operations are numbered, sent in batches, and
//! retried with the same numbers until their outcome is known. If a caller stops waiting for a claim that then
//! succeeds, the queue releases that claim.
//!
//! An incarnation is one registration of a node with the cluster, and it is fenced by the log entry that ends all its
//! claims. A claim is a connection's ownership of a client id, and each granted claim gets a higher epoch. A deferrable
//! claim fails instead of taking over a connection on another node. A `Mutant` is a bug that only tests turn on.

use crate::{
    config::{
        BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, FORWARD_HOPS_MAX, OPERATIONS_WAITING_MAX, PROPOSE_ATTEMPT_TIMEOUT,
        RETRY_DELAY,
    },
    groups::{Groups, proposer::ProposeResult},
    payload::{self, PARTITION_FORMAT_VERSION},
    writes::encoded_size::operation_bytes,
};
use bytes::Bytes;
use prost::Message as _;
use rollcall_contracts::{ClaimError, ClaimGranted, mutants::Mutant, trace};
use rollcall_presence::{Batch, Claim, ClaimDetails, ClaimKind, Operation, Outcome, Refusal, WillReport};
use rollcall_proto::{Kind, ProposeReply, ProposeRequest, propose_reply};
use rollcall_types::{DisconnectReason, Epoch, GroupId, NodeId, OperationNumber, Owner, PartitionId};
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, Span};

/// The mesh's ordering lane for calls that may be handled in any order.
const UNORDERED: u32 = 0;

/// Counts this incarnation's pending operations over all partitions.
#[derive(Default)]
pub(crate) struct OutstandingOperations {
    count: AtomicUsize,
    idle: Notify,
}

impl OutstandingOperations {
    pub(crate) fn add(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    /// Reverts [`Self::add`] for an operation that could not be queued.
    pub(crate) fn undo_add(&self) {
        self.record_completed(1);
    }

    fn record_completed(&self, completed: usize) {
        if completed == 0 {
            return;
        }

        let pending_before = self.count.fetch_sub(completed, Ordering::SeqCst);
        if pending_before == completed {
            self.idle.notify_waiters();
        }
    }

    /// Waits until no operations are pending.
    pub(crate) async fn wait_until_idle(&self) {
        loop {
            // The future is created before the check, so that a notification in between is not missed.
            let notified = self.idle.notified();
            if self.count.load(Ordering::SeqCst) == 0 {
                return;
            }
            notified.await;
        }
    }
}

/// A queued operation and the channel to its caller.
pub(crate) enum QueuedOperation {
    /// A request to claim a client id, with the tracing span of its CONNECT if that is traced. The last field is set
    /// for a deferrable claim, and lists the owners whose connections it still takes over.
    Claim(Box<ClaimDetails>, oneshot::Sender<Result<ClaimGranted, ClaimError>>, Span, Option<Vec<Owner>>),
    /// Any other operation. The reply is true if it took effect.
    Other(Operation, oneshot::Sender<Result<bool, ClaimError>>),
}

impl QueuedOperation {
    /// Wraps an operation that the queue itself adds. Its outcome is discarded.
    fn without_caller(operation: Operation) -> Self {
        let (reply, _) = oneshot::channel();
        QueuedOperation::Other(operation, reply)
    }
}

/// The queue of presence operations for one partition.
pub(crate) struct OperationQueue {
    pub(crate) partition: PartitionId,
    pub(crate) owner: Owner,
    pub(crate) groups: Arc<Groups>,
    pub(crate) outstanding: Arc<OutstandingOperations>,
    pub(crate) stop: CancellationToken,
}

impl OperationQueue {
    /// Returns the queue's sender and a task that the caller must run.
    pub(crate) fn open(self) -> (mpsc::Sender<QueuedOperation>, impl Future<Output = ()> + Send + 'static) {
        let (sender, queue) = mpsc::channel(OPERATIONS_WAITING_MAX);
        (sender, self.run(queue))
    }

    /// Sends the queued operations, one batch at a time, until the incarnation ends.
    async fn run(self, mut queue: mpsc::Receiver<QueuedOperation>) {
        let mut next_operation_number = 1;
        let mut highest_granted_epoch = None;
        // The first batch starts with the operation that enables will reports, unless a test has injected this bug.
        let mut must_enable_will_reports = !Mutant::TakeoverWillNotKept.is_on();
        // An operation stays in `waiting` until its outcome is known. `received` is only a reusable buffer.
        let mut waiting: VecDeque<QueuedOperation> = VecDeque::new();
        let mut received: Vec<QueuedOperation> = Vec::new();

        loop {
            // Wait if there is nothing to send, then take what else is ready, up to a full batch. `recv_many` returns 0
            // once the channel is closed and empty.
            let capacity = BATCH_OPERATIONS_MAX.saturating_sub(waiting.len());
            if waiting.is_empty() {
                tokio::select! {
                    biased;
                    () = self.stop.cancelled() => break,
                    received_count = queue.recv_many(&mut received, capacity) => if received_count == 0 { break },
                }
            }
            while received.len() < capacity
                && let Ok(queued) = queue.try_recv()
            {
                received.push(queued);
            }
            waiting.extend(received.drain(..));

            if must_enable_will_reports {
                must_enable_will_reports = false;
                self.enable_will_reports(&mut waiting);
            }

            let operations = next_batch(&waiting, self.claims_need_history());
            let count = operations.len();
            let batch = Batch { owner: self.owner, first: OperationNumber(next_operation_number), operations };

            let mutant_started_at = Mutant::RetryUnderNewNumber.is_on().then(tokio::time::Instant::now);
            let outcomes = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                outcomes = self.propose_with_retry(&batch).instrument(self.batch_span(&waiting, count)) => outcomes,
            };
            next_operation_number += count as u64;

            // The bug that tests inject: a slow batch is sent again under new numbers.
            if mutant_started_at.is_some_and(|started_at| started_at.elapsed() >= PROPOSE_ATTEMPT_TIMEOUT) {
                continue;
            }

            // `claim_result` needs the highest epoch of the earlier batches to interpret the outcome of a retry.
            let highest_earlier_epoch = highest_granted_epoch;
            let highest_epoch_in_batch = outcomes.iter().filter_map(granted_epoch).max();
            highest_granted_epoch = highest_epoch_in_batch.max(highest_earlier_epoch);
            self.complete_batch(&mut waiting, count, outcomes, highest_earlier_epoch);
        }

        self.reject_remaining(waiting, &mut queue);
    }

    /// Queues the incarnation's first operation. After a takeover, a node publishes the will of the replaced connection
    /// and reports that to the partition. This operation announces that the incarnation sends such reports.
    fn enable_will_reports(&self, waiting: &mut VecDeque<QueuedOperation>) {
        self.outstanding.add();
        waiting.push_front(QueuedOperation::without_caller(Operation::ReportWill(WillReport::Enable)));
    }

    /// Returns true if a claim's outcome must include the client's history: the effects of its earlier connections that
    /// other nodes may not have processed yet. The history is needed if nodes receive only some of the connects and
    /// disconnects (filtered feeds), or if one route stands for the subscriptions of many clients (pattern routes).
    fn claims_need_history(&self) -> bool {
        let scale_out = self.groups.scale_out();
        scale_out.has_filtered_feeds() || scale_out.pattern_routes()
    }

    /// Removes the first `count` operations from `waiting`, and sends their outcomes to the callers.
    /// `highest_earlier_epoch` is the highest epoch that was granted to a claim of an earlier batch.
    fn complete_batch(
        &self,
        waiting: &mut VecDeque<QueuedOperation>,
        count: usize,
        outcomes: Vec<Outcome>,
        highest_earlier_epoch: Option<Epoch>,
    ) {
        let mut releases = Vec::new();
        for (queued, outcome) in waiting.drain(..count).zip(outcomes) {
            if let Some(release) = complete_operation(queued, outcome, highest_earlier_epoch) {
                self.outstanding.add();
                releases.push(release);
            }
        }

        // If a claim succeeded after its caller stopped waiting, release it at the start of the next batch.
        for release in releases.into_iter().rev() {
            waiting.push_front(release);
        }

        self.outstanding.record_completed(count);
    }

    /// Closes the queue and fails all operations that have no outcome yet.
    fn reject_remaining(&self, waiting: VecDeque<QueuedOperation>, queue: &mut mpsc::Receiver<QueuedOperation>) {
        queue.close();

        let mut rejected = waiting.len();
        waiting.into_iter().for_each(reject_not_serving);
        while let Ok(queued) = queue.try_recv() {
            rejected += 1;
            reject_not_serving(queued);
        }

        self.outstanding.record_completed(rejected);
    }

    /// Returns a tracing span for the batch, if a CONNECT in it is traced.
    fn batch_span(&self, waiting: &VecDeque<QueuedOperation>, count: usize) -> Span {
        let claim_spans = waiting.iter().take(count).filter_map(|queued| match queued {
            QueuedOperation::Claim(_, _, span, _) => Some(span),
            _ => None,
        });

        trace::batch_span(claim_spans, |first_traced| {
            let partition = self.partition.0;
            tracing::info_span!(target: trace::TRACE, parent: first_traced, "claim", partition, operations = count)
        })
    }

    /// Proposes the batch, retries until its outcomes are known, and returns one outcome per operation. There is no
    /// timeout: the caller drops this future when the incarnation ends.
    async fn propose_with_retry(&self, batch: &Batch) -> Vec<Outcome> {
        let group = GroupId::partition(self.partition);
        let encoded = match payload::encode_as(PARTITION_FORMAT_VERSION, batch) {
            Ok(bytes) => Bytes::from(bytes),
            Err(error) => {
                tracing::error!(%error, "cannot encode a batch of operations");
                // Nothing was proposed. `NotCurrent` reports to each caller that its operation changed nothing.
                return vec![Outcome::NotCurrent; batch.operations.len()];
            }
        };

        let mut redirected_to = None;
        loop {
            let target = redirected_to.take().or_else(|| self.groups.request_target(group));
            let result = match target {
                None => ProposeResult::Unavailable,
                Some(target) => self.propose(target, batch, &encoded).await,
            };

            match result {
                ProposeResult::Outcomes(outcomes) if outcomes.len() == batch.operations.len() => {
                    self.groups.set_leader_hint(group, target);
                    return outcomes;
                }
                ProposeResult::Outcomes(mut outcomes) => {
                    // The state machine returns one outcome per operation, so this case is not expected. An operation
                    // without an outcome is reported to its caller as if the incarnation had been fenced.
                    outcomes.resize(batch.operations.len(), Outcome::Refused(Refusal::Fenced));
                    return outcomes;
                }
                ProposeResult::Redirect(leader) => {
                    self.groups.set_leader_hint(group, Some(leader));
                    // A redirect to the node that was just tried would otherwise cause a busy loop.
                    if target == Some(leader) {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    redirected_to = Some(leader);
                }
                ProposeResult::Unavailable => {
                    self.groups.set_leader_hint(group, None);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Makes one attempt to commit the batch through `target`, which may be this node.
    async fn propose(&self, target: NodeId, batch: &Batch, encoded: &Bytes) -> ProposeResult {
        if target == self.groups.me() {
            let Some(hosted) = self.groups.replica_of(self.partition) else { return ProposeResult::Unavailable };
            let proposed = hosted.proposer.propose(batch.clone());
            return tokio::time::timeout(PROPOSE_ATTEMPT_TIMEOUT, proposed).await.unwrap_or(ProposeResult::Unavailable);
        }

        let request = Bytes::from(ProposeRequest { hops: FORWARD_HOPS_MAX, command: encoded.clone() }.encode_to_vec());
        let group = GroupId::partition(self.partition).0;
        let call =
            self.groups.mesh().call(target, Kind::Propose as u32, group, UNORDERED, request, PROPOSE_ATTEMPT_TIMEOUT);
        match call.await {
            Ok(reply) => decode_propose_reply(&reply),
            Err(_) => ProposeResult::Unavailable,
        }
    }
}

fn decode_propose_reply(reply: &[u8]) -> ProposeResult {
    match ProposeReply::decode(reply).ok().and_then(|reply| reply.answer) {
        Some(propose_reply::Answer::Outcomes(bytes)) => {
            let outcomes = payload::decode_up_to(PARTITION_FORMAT_VERSION, &bytes);
            outcomes.map_or(ProposeResult::Unavailable, ProposeResult::Outcomes)
        }
        Some(propose_reply::Answer::LeaderHint(leader)) => ProposeResult::Redirect(NodeId(leader)),
        Some(propose_reply::Answer::Unavailable(_)) | None => ProposeResult::Unavailable,
    }
}

/// Encodes the result of a proposal as the reply to a peer.
pub(crate) fn encode_propose_reply(answer: ProposeResult) -> ProposeReply {
    let unavailable = || propose_reply::Answer::Unavailable(String::new());
    let answer = match answer {
        ProposeResult::Outcomes(outcomes) => match payload::encode_as(PARTITION_FORMAT_VERSION, &outcomes) {
            Ok(bytes) => propose_reply::Answer::Outcomes(Bytes::from(bytes)),
            Err(_) => unavailable(),
        },
        ProposeResult::Redirect(leader) => propose_reply::Answer::LeaderHint(leader.0),
        ProposeResult::Unavailable => unavailable(),
    };

    ProposeReply { answer: Some(answer) }
}

/// Returns copies of the operations at the front of the queue that fit in one batch. If `with_history` is set, each
/// claim requests the client's history.
fn next_batch(waiting: &VecDeque<QueuedOperation>, with_history: bool) -> Vec<Operation> {
    let mut bytes = 0;
    let mut operations = Vec::new();
    for queued in waiting.iter().take(BATCH_OPERATIONS_MAX) {
        if bytes >= BATCH_BYTES_MAX {
            break;
        }

        let operation = match queued {
            // If `exempt_owners` is set, the claim is deferrable: it fails while the client is connected to another
            // node that is not in that list. With `defer_without_will`, it also fails if that connection has no will.
            // `encode` selects the `Operation` variant that stores these options.
            QueuedOperation::Claim(details, .., exempt_owners) => Claim {
                details: details.clone(),
                kind: ClaimKind::Session,
                with_history,
                defer_except: exempt_owners.as_deref().map(Box::from),
                defer_without_will: true,
            }
            .encode(),
            QueuedOperation::Other(operation, _) => operation.clone(),
        };

        bytes += operation_bytes(&operation);
        operations.push(operation);
    }

    operations
}

/// Returns the epoch of the granted claim that the outcome names, if any. The outcome of a retried deferrable claim can
/// name a claim of this incarnation that a takeover or kick has already ended (`revoked`).
fn granted_epoch(outcome: &Outcome) -> Option<Epoch> {
    match outcome {
        Outcome::Claimed { epoch, .. }
        | Outcome::SessionClaimed { epoch, .. }
        | Outcome::ClaimedWithHistory { epoch, .. }
        | Outcome::ClaimedWithWills { epoch, .. } => Some(*epoch),
        Outcome::Deferred { revoked, .. } => *revoked,
        _ => None,
    }
}

/// Sends the outcome to the caller. If a claim was granted but its caller has stopped waiting, returns a release for
/// that claim. `highest_earlier_epoch` is the highest epoch that was granted to a claim of an earlier batch.
fn complete_operation(
    queued: QueuedOperation,
    outcome: Outcome,
    highest_earlier_epoch: Option<Epoch>,
) -> Option<QueuedOperation> {
    match queued {
        QueuedOperation::Claim(details, reply, ..) => {
            // `send` returns the result as its error if the caller has stopped waiting.
            let Err(Ok(abandoned_claim)) = reply.send(claim_result(outcome, highest_earlier_epoch)) else {
                return None;
            };
            let epoch = abandoned_claim.epoch;

            // No connection will use the claim. Its end is recorded like that of a connection without a DISCONNECT.
            let release =
                Operation::Release { client_id: details.client_id, epoch, reason: DisconnectReason::ConnectionLost };
            Some(QueuedOperation::without_caller(release))
        }
        QueuedOperation::Other(Operation::Release { .. } | Operation::Kick { .. }, reply) => {
            // For these two operations, a refusal is not an error: the caller only learns that no claim was ended.
            let has_ended_claim = matches!(outcome, Outcome::Ended { .. });
            let _ = reply.send(Ok(has_ended_claim));
            None
        }
        QueuedOperation::Other(_, reply) => {
            let result = match outcome {
                Outcome::Refused(_) => Err(ClaimError::NotServing),
                outcome => Ok(outcome == Outcome::Changed),
            };
            let _ = reply.send(result);
            None
        }
    }
}

/// Converts the outcome of a claim to the result for its caller. `highest_earlier_epoch` is the highest epoch that was
/// granted to a claim of an earlier batch.
fn claim_result(outcome: Outcome, highest_earlier_epoch: Option<Epoch>) -> Result<ClaimGranted, ClaimError> {
    // Only `ClaimedWithWills` carries unconfirmed wills.
    let unconfirmed_wills = Vec::new();

    match outcome {
        Outcome::Claimed { epoch, displaced } => {
            Ok(ClaimGranted { epoch, displaced, session: None, history: None, unconfirmed_wills })
        }
        Outcome::SessionClaimed { epoch, displaced, session } => {
            Ok(ClaimGranted { epoch, displaced, session: Some(session), history: None, unconfirmed_wills })
        }
        Outcome::ClaimedWithHistory { epoch, displaced, session, history } => {
            Ok(ClaimGranted { epoch, displaced, session, history: Some(Arc::from(history)), unconfirmed_wills })
        }
        Outcome::ClaimedWithWills { epoch, displaced, session, history, wills } => {
            let history = history.map(|history| Arc::new(*history));
            Ok(ClaimGranted { epoch, displaced, session, history, unconfirmed_wills: wills })
        }
        // `ClaimedAndGone` means that a retried claim was already rejected or has ended. The other three outcomes do
        // not grant a claim either. All four are reported as `Displaced`, which the caller must not retry.
        Outcome::ClaimedAndGone | Outcome::Ended { .. } | Outcome::NotCurrent | Outcome::Changed => {
            Err(ClaimError::Displaced)
        }
        // After a retry, `revoked` is the epoch of this incarnation's last claim on the client id that a takeover or
        // kick ended. If it is higher than the epochs of all earlier batches, this claim's first attempt was granted
        // and has already been ended. `None` compares as lower than any epoch.
        Outcome::Deferred { revoked, .. } if revoked > highest_earlier_epoch => Err(ClaimError::Displaced),
        Outcome::Deferred { holder, .. } => Err(ClaimError::Deferred(holder)),
        Outcome::Refused(Refusal::OtherAccount) => Err(ClaimError::OtherAccount),
        Outcome::Refused(Refusal::Fenced | Refusal::Gap { .. }) => Err(ClaimError::NotServing),
    }
}

fn reject_not_serving(queued: QueuedOperation) {
    match queued {
        QueuedOperation::Claim(_, reply, ..) => {
            let _ = reply.send(Err(ClaimError::NotServing));
        }
        QueuedOperation::Other(_, reply) => {
            let _ = reply.send(Err(ClaimError::NotServing));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::{ClientId, Message, MessageProperties, Protocol, QoS, Will};

    fn waiting(count: usize, will_bytes: usize) -> VecDeque<QueuedOperation> {
        let message = Message {
            topic: "t".to_owned(),
            payload: vec![0; will_bytes],
            qos: QoS::AtMostOnce,
            retain: false,
            properties: MessageProperties::default(),
        };

        let details = ClaimDetails {
            client_id: ClientId::new("a").unwrap(),
            username: String::new(),
            protocol: Protocol::V5,
            clean_start: true,
            keep_alive_s: 0,
            session_expiry_s: 0,
            peer: String::new(),
            bind_account: true,
            will: Some(Will { message, delay_s: 0 }),
        };

        (0..count)
            .map(|_| QueuedOperation::Claim(Box::new(details.clone()), oneshot::channel().0, Span::none(), None))
            .collect()
    }

    #[test]
    fn a_batch_is_bounded_by_count_and_by_bytes_and_holds_at_least_one() {
        assert_eq!(next_batch(&waiting(BATCH_OPERATIONS_MAX * 2, 0), false).len(), BATCH_OPERATIONS_MAX);
        let large = next_batch(&waiting(BATCH_OPERATIONS_MAX, 64 * 1024), false);
        assert!(!large.is_empty() && large.len() <= BATCH_BYTES_MAX / (64 * 1024) + 1, "{}", large.len());
        assert_eq!(next_batch(&waiting(3, BATCH_BYTES_MAX), false).len(), 1);
    }
}
