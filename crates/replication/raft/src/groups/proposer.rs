//! Accepts proposals for a Raft log on its leader. `writes/entries.rs` merges those for a partition into log entries.

use crate::groups::{commit_rounds::CommitRounds, group::GroupHandle};
use openraft::{
    errors::{ClientWriteError, RaftError},
    impls::ProgressResponder,
    vote::RaftLeaderId as _,
};
use rollcall_contracts::trace;
use rollcall_presence::{Batch, MaintenanceStep, Outcome};
use rollcall_retained::{RetainedBatch, RetainedOutcome};
use rollcall_storage::{LeaderId, TypeConfig};
use rollcall_types::NodeId;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tracing::Span;

/// The result of proposing a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ProposeResult {
    /// The batch was applied. Contains one outcome for each operation that the state machine processed.
    Outcomes(Vec<Outcome>),
    /// The batch was not applied. The caller should propose it to the given leader.
    Redirect(NodeId),
    /// The batch is not known to be applied. The caller should retry with the same operation numbers.
    Unavailable,
}

/// Submits proposals to the task that writes a partition's log entries on this node.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) batches: mpsc::Sender<PendingProposal>,
    pub(crate) rounds: Arc<CommitRounds>,
}

/// A proposal and the channel to its proposer.
pub(crate) enum PendingProposal {
    /// A batch of presence operations, with the caller's tracing span if the request is traced.
    Batch(Batch, oneshot::Sender<ProposeResult>, Span),
    Maintenance(Vec<MaintenanceStep>, oneshot::Sender<ProposeResult>),
    Retained(RetainedBatch, oneshot::Sender<RetainedProposeResult>),
}

/// The result of proposing a batch of retained messages. An `Err` never holds [`ProposeResult::Outcomes`].
pub(crate) type RetainedProposeResult = Result<Vec<RetainedOutcome>, ProposeResult>;

impl Proposer {
    /// Proposes a batch and waits for the result.
    pub(crate) async fn propose(&self, batch: Batch) -> ProposeResult {
        let claims = batch.operations.iter().filter(|operation| operation.is_claim()).count();
        let _uncommitted = self.rounds.record_claims(claims);

        self.submit(|reply| PendingProposal::Batch(batch, reply, trace::current_span())).await
    }

    /// Proposes maintenance operations for the partition and waits until they are applied.
    pub(crate) async fn propose_maintenance(&self, steps: Vec<MaintenanceStep>) -> ProposeResult {
        self.submit(|reply| PendingProposal::Maintenance(steps, reply)).await
    }

    /// Proposes a batch of retained messages and waits for the result.
    pub(crate) async fn propose_retained(&self, batch: RetainedBatch) -> RetainedProposeResult {
        let (reply, result) = oneshot::channel();
        self.batches.try_send(PendingProposal::Retained(batch, reply)).map_err(|_| ProposeResult::Unavailable)?;
        result.await.unwrap_or(Err(ProposeResult::Unavailable))
    }

    async fn submit(
        &self,
        proposal_with: impl FnOnce(oneshot::Sender<ProposeResult>) -> PendingProposal,
    ) -> ProposeResult {
        let (reply, result) = oneshot::channel();
        if self.batches.try_send(proposal_with(reply)).is_err() {
            return ProposeResult::Unavailable;
        }
        result.await.unwrap_or(ProposeResult::Unavailable)
    }
}

/// Commits one log entry and returns its encoded outcome.
pub(crate) async fn write(group: &GroupHandle, bytes: Vec<u8>) -> Result<Vec<u8>, ProposeResult> {
    match group.raft.client_write(bytes.into()).await {
        Ok(written) => Ok(written.data),
        Err(error) => Err(write_error_to_result(group, &error)),
    }
}

/// Commits one log entry only if this node is still the leader in `term`.
pub(crate) async fn write_in_term(group: &GroupHandle, bytes: Vec<u8>, term: u64) -> Result<Vec<u8>, ProposeResult> {
    let leader = LeaderId { term, voted_for: group.me.0 }.to_committed();
    let (responder, written) = ProgressResponder::complete_only();
    if group.raft.write(bytes.into()).with_leader(leader).responder(responder).await.is_err() {
        return Err(ProposeResult::Unavailable);
    }

    match written.await {
        Ok(Ok(written)) => Ok(written.data),
        Ok(Err(_)) | Err(_) => Err(ProposeResult::Unavailable),
    }
}

fn write_error_to_result(
    group: &GroupHandle,
    error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> ProposeResult {
    if let RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) = error
        && let Some(leader) = forward.leader_id
        && leader != group.me.0
    {
        return ProposeResult::Redirect(NodeId(leader));
    }

    tracing::debug!(group = %group.id, %error, "a log entry was not committed");
    ProposeResult::Unavailable
}
