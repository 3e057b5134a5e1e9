//! Accepts proposals for a Raft log on its leader. `entries.rs` merges the proposals for a partition into log entries.

use crate::groups::group::GroupHandle;
use openraft::{
    errors::{ClientWriteError, RaftError},
    impls::ProgressResponder,
    vote::RaftLeaderId as _,
};
use rollcall_contracts::trace;
use rollcall_presence::{Batch, Housekeeping, Outcome};
use rollcall_retained::{RetainedBatch, RetainedOutcome};
use rollcall_storage::{LeaderId, TypeConfig};
use rollcall_types::NodeId;
use tokio::sync::{mpsc, oneshot};
use tracing::Span;

/// The result of proposing a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ProposeAnswer {
    /// The batch was applied. Contains one outcome for each operation that the state machine processed.
    Outcomes(Vec<Outcome>),
    /// The batch was not applied. The caller should propose it to the given leader.
    Elsewhere(NodeId),
    /// The batch is not known to be applied. The caller should retry with the same operation numbers.
    Unavailable,
}

/// Submits proposals to the task that writes a partition's log entries on this node.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) batches: mpsc::Sender<Waiting>,
}

/// A proposal and the channel to its proposer.
pub(crate) enum Waiting {
    /// Includes the caller's tracing span, if the request is traced.
    Batch(Batch, oneshot::Sender<ProposeAnswer>, Span),
    Housekeeping(Vec<Housekeeping>, oneshot::Sender<ProposeAnswer>),
    Retained(RetainedBatch, oneshot::Sender<RetainedAnswer>),
}

/// The result of proposing a batch of retained messages. An `Err` never holds [`ProposeAnswer::Outcomes`].
pub(crate) type RetainedAnswer = Result<Vec<RetainedOutcome>, ProposeAnswer>;

impl Proposer {
    /// Proposes a batch and waits for the result.
    pub(crate) async fn propose(&self, batch: Batch) -> ProposeAnswer {
        self.enter(|reply| Waiting::Batch(batch, reply, trace::present())).await
    }

    /// Proposes maintenance steps and waits until they are applied.
    pub(crate) async fn housekeep(&self, steps: Vec<Housekeeping>) -> ProposeAnswer {
        self.enter(|reply| Waiting::Housekeeping(steps, reply)).await
    }

    /// Proposes a batch of retained messages and waits for the result.
    pub(crate) async fn retain(&self, batch: RetainedBatch) -> RetainedAnswer {
        let (reply, answer) = oneshot::channel();
        self.batches.try_send(Waiting::Retained(batch, reply)).map_err(|_| ProposeAnswer::Unavailable)?;
        answer.await.unwrap_or(Err(ProposeAnswer::Unavailable))
    }

    async fn enter(&self, waiting: impl FnOnce(oneshot::Sender<ProposeAnswer>) -> Waiting) -> ProposeAnswer {
        let (reply, answer) = oneshot::channel();
        if self.batches.try_send(waiting(reply)).is_err() {
            return ProposeAnswer::Unavailable;
        }
        answer.await.unwrap_or(ProposeAnswer::Unavailable)
    }
}

/// Commits one log entry and returns its encoded outcome.
pub(crate) async fn write(group: &GroupHandle, bytes: Vec<u8>) -> Result<Vec<u8>, ProposeAnswer> {
    match group.raft.client_write(bytes.into()).await {
        Ok(written) => Ok(written.data),
        Err(error) => Err(turned_away(group, &error)),
    }
}

/// Commits one log entry only if this node is still the leader in `term`.
pub(crate) async fn write_in_term(group: &GroupHandle, bytes: Vec<u8>, term: u64) -> Result<Vec<u8>, ProposeAnswer> {
    let leader = LeaderId { term, voted_for: group.me.0 }.to_committed();
    let (responder, written) = ProgressResponder::complete_only();
    if group.raft.write(bytes.into()).with_leader(leader).responder(responder).await.is_err() {
        return Err(ProposeAnswer::Unavailable);
    }
    match written.await {
        Ok(Ok(written)) => Ok(written.data),
        Ok(Err(_)) | Err(_) => Err(ProposeAnswer::Unavailable),
    }
}

fn turned_away(group: &GroupHandle, error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeAnswer {
    if let RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) = error
        && let Some(leader) = forward.leader_id
        && leader != group.me.0
    {
        return ProposeAnswer::Elsewhere(NodeId(leader));
    }
    tracing::debug!(group = %group.id, %error, "a log entry was not committed");
    ProposeAnswer::Unavailable
}
