//! Sends one incarnation's changes to retained messages to a partition's leader. Changes are sent in numbered batches,
//! one batch at a time, and a batch is retried with the same number until its outcome is known.

use crate::{
    config::{
        BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, FORWARD_HOPS_MAX, PROPOSE_ATTEMPT_TIMEOUT, RETAINED_WAITING_MAX,
        RETRY_DELAY,
    },
    groups::{
        Groups,
        proposer::{ProposeResult, RetainedProposeResult},
    },
    payload,
    retained::pending::PendingChangeGuard,
    writes::{encoded_size::retained_bytes, operations::encode_propose_reply},
};
use bytes::Bytes;
use prost::Message as _;
use rollcall_contracts::RetainError;
use rollcall_proto::{Kind, ProposeReply, ProposeRequest, propose_reply};
use rollcall_retained::{RetainedBatch, RetainedOperation, RetainedOutcome};
use rollcall_types::{GroupId, NodeId, Owner, PartitionId};
use std::{collections::VecDeque, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// A queued change, with a reply channel if the caller waits for the result.
pub(crate) struct QueuedRetained {
    pub(crate) operation: RetainedOperation,
    pub(crate) reply: Option<oneshot::Sender<Result<RetainedOutcome, RetainError>>>,
    /// Marks the change as pending. Queries for retained messages on this node wait until it is dropped.
    pub(crate) pending_guard: Option<PendingChangeGuard>,
    pub(crate) _permit: Option<OwnedSemaphorePermit>,
}

/// The queue of changes to retained messages for one partition.
pub(crate) struct RetainedQueue {
    pub(crate) partition: PartitionId,
    pub(crate) source: Owner,
    pub(crate) groups: Arc<Groups>,
    pub(crate) stop: CancellationToken,
}

impl RetainedQueue {
    /// Returns the queue's sender and a task that the caller must run.
    pub(crate) fn open(self) -> (mpsc::Sender<QueuedRetained>, impl Future<Output = ()> + Send + 'static) {
        // Publishers need a permit, and the permits cover only half of the channel. The other half stays free for
        // changes that cannot wait for a permit, such as wills.
        let (sender, queue) = mpsc::channel(2 * RETAINED_WAITING_MAX);
        (sender, self.run(queue))
    }

    async fn run(self, mut queue: mpsc::Receiver<QueuedRetained>) {
        let mut number = 0;
        // A change stays in `waiting` until its outcome is known. `received` is only a reusable buffer.
        let mut waiting: VecDeque<QueuedRetained> = VecDeque::new();
        let mut received = Vec::new();
        loop {
            if waiting.is_empty() {
                tokio::select! {
                    biased;
                    () = self.stop.cancelled() => break,
                    count = queue.recv_many(&mut received, BATCH_OPERATIONS_MAX) => if count == 0 { break },
                }
            }

            while waiting.len() + received.len() < BATCH_OPERATIONS_MAX
                && let Ok(queued) = queue.try_recv()
            {
                received.push(queued);
            }

            waiting.extend(received.drain(..));

            // Drop unsent changes whose callers have stopped waiting, so that those changes are never applied.
            waiting.retain(|queued| queued.reply.as_ref().is_none_or(|reply| !reply.is_closed()));

            let operations = next_batch(&waiting);
            if operations.is_empty() {
                continue;
            }

            let count = operations.len();
            number += 1;

            let batch = RetainedBatch { source: self.source, number, operations };
            let outcomes = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                outcomes = self.propose_with_retry(&batch) => outcomes,
            };

            for (queued, outcome) in waiting.drain(..count).zip(outcomes) {
                complete_change(queued, outcome);
            }
        }
        // Dropping the remaining reply channels tells their callers that this node has stopped serving.
    }

    /// Proposes the batch and retries until its outcomes are known. The caller cancels it when the incarnation ends.
    async fn propose_with_retry(&self, batch: &RetainedBatch) -> Vec<RetainedOutcome> {
        let group = GroupId::partition(self.partition);
        let count = batch.operations.len();
        let Ok(encoded) = payload::encode(batch).map(Bytes::from) else {
            return vec![RetainedOutcome::Superseded; count];
        };

        let mut redirected_to = None;
        loop {
            let target = redirected_to.take().or_else(|| self.groups.request_target(group));
            let result = match target {
                None => Err(ProposeResult::Unavailable),
                Some(target) => self.propose(target, batch, &encoded).await,
            };

            match result {
                Ok(outcomes) if outcomes.len() == count => {
                    self.groups.set_leader_hint(group, target);
                    return outcomes;
                }
                Err(ProposeResult::Redirect(leader)) => {
                    self.groups.set_leader_hint(group, Some(leader));
                    // A redirect to the node that was just tried would otherwise cause a busy loop.
                    if target == Some(leader) {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    redirected_to = Some(leader);
                }
                _ => {
                    self.groups.set_leader_hint(group, None);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn propose(&self, target: NodeId, batch: &RetainedBatch, encoded: &Bytes) -> RetainedProposeResult {
        if target == self.groups.me() {
            let hosted = self.groups.replica_of(self.partition).ok_or(ProposeResult::Unavailable)?;
            let proposed = hosted.proposer.propose_retained(batch.clone());
            return tokio::time::timeout(PROPOSE_ATTEMPT_TIMEOUT, proposed)
                .await
                .unwrap_or(Err(ProposeResult::Unavailable));
        }

        let request = Bytes::from(ProposeRequest { hops: FORWARD_HOPS_MAX, command: encoded.clone() }.encode_to_vec());
        let group = GroupId::partition(self.partition).0;
        match self
            .groups
            .mesh()
            .call(target, Kind::RetainedPropose as u32, group, 0, request, PROPOSE_ATTEMPT_TIMEOUT)
            .await
        {
            Ok(reply) => decode_retained_reply(&reply),
            Err(_) => Err(ProposeResult::Unavailable),
        }
    }
}

fn decode_retained_reply(reply: &[u8]) -> RetainedProposeResult {
    match ProposeReply::decode(reply).ok().and_then(|r| r.answer) {
        Some(propose_reply::Answer::Outcomes(bytes)) => payload::decode(&bytes).map_err(|_| ProposeResult::Unavailable),
        Some(propose_reply::Answer::LeaderHint(leader)) => Err(ProposeResult::Redirect(NodeId(leader))),
        Some(propose_reply::Answer::Unavailable(_)) | None => Err(ProposeResult::Unavailable),
    }
}

/// Encodes the result of a batch as the reply to a peer.
pub(crate) fn encode_retained_reply(answer: RetainedProposeResult) -> ProposeReply {
    match answer {
        Ok(outcomes) => match payload::encode(&outcomes) {
            Ok(bytes) => ProposeReply { answer: Some(propose_reply::Answer::Outcomes(Bytes::from(bytes))) },
            Err(_) => encode_propose_reply(ProposeResult::Unavailable),
        },
        Err(rejection) => encode_propose_reply(rejection),
    }
}

/// Returns the operations from the front of the queue that fit in one batch.
fn next_batch(waiting: &VecDeque<QueuedRetained>) -> Vec<RetainedOperation> {
    let mut bytes = 0;
    let mut operations = Vec::new();
    for queued in waiting.iter().take(BATCH_OPERATIONS_MAX) {
        if bytes >= BATCH_BYTES_MAX {
            break;
        }
        bytes += retained_bytes(&queued.operation);
        operations.push(queued.operation.clone());
    }

    operations
}

fn complete_change(queued: QueuedRetained, outcome: RetainedOutcome) {
    let result = match outcome {
        RetainedOutcome::Stored
        | RetainedOutcome::Cleared
        | RetainedOutcome::Outdated
        | RetainedOutcome::Generation(_) => Ok(outcome),
        RetainedOutcome::Refused(refusal) => {
            tracing::debug!(
                topic = queued.operation.topic(),
                ?refusal,
                "a message was not retained because a limit is reached"
            );

            metrics::counter!(crate::metrics::RETAINED_REFUSED).increment(1);
            Err(RetainError::LimitReached)
        }
        RetainedOutcome::Superseded => Err(RetainError::NotServing),
    };

    drop(queued.pending_guard);
    if let Some(reply) = queued.reply {
        let _ = reply.send(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(count: usize, topic_bytes: usize) -> VecDeque<QueuedRetained> {
        let clear = RetainedOperation::Clear { topic: "t".repeat(topic_bytes) };
        (0..count)
            .map(|_| QueuedRetained { operation: clear.clone(), reply: None, pending_guard: None, _permit: None })
            .collect()
    }

    #[test]
    fn a_batch_is_bounded_by_count_and_by_bytes_and_holds_at_least_one() {
        assert_eq!(next_batch(&waiting(BATCH_OPERATIONS_MAX * 2, 1)).len(), BATCH_OPERATIONS_MAX);
        let large = next_batch(&waiting(BATCH_OPERATIONS_MAX, 64 * 1024));
        assert!(!large.is_empty() && large.len() <= BATCH_BYTES_MAX / (64 * 1024) + 1, "{}", large.len());
        assert_eq!(next_batch(&waiting(3, BATCH_BYTES_MAX)).len(), 1);
    }

    #[test]
    fn a_response_round_trips() {
        let answers: [RetainedProposeResult; 3] = [
            Ok(vec![RetainedOutcome::Stored, RetainedOutcome::Superseded]),
            Err(ProposeResult::Redirect(NodeId(7))),
            Err(ProposeResult::Unavailable),
        ];
        for answer in answers {
            assert_eq!(decode_retained_reply(&encode_retained_reply(answer.clone()).encode_to_vec()), answer);
        }
    }
}
