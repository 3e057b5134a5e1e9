//! Accepts proposals for an inbox group's log on its leader. `inboxes/entries.rs` merges them into log entries.

use crate::{config::PROPOSE_ATTEMPT_TIMEOUT, groups::group::GroupHandle};
use bytes::Bytes;
use rollcall_inbox::{InboxMaintenance, Operation, Step, StepOutcome};
use rollcall_types::{InboxGroup, NodeId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of proposals that are queued at an inbox group's leader.
pub(crate) const PENDING_STEPS_MAX: usize = 4096;

/// The reason why a node did not serve a request meant for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaderCallError {
    /// The given node is the leader; the caller should retry there.
    Redirect(NodeId),
    /// The caller should retry. If the request was a proposal, it may already have been applied.
    Unavailable,
}

impl LeaderCallError {
    pub(crate) fn require_leader(handle: &GroupHandle) -> Result<(), LeaderCallError> {
        if handle.is_leader() {
            return Ok(());
        }

        match handle.leader() {
            Some(leader) if leader != handle.me => Err(Self::Redirect(leader)),
            _ => Err(Self::Unavailable),
        }
    }
}

/// A batch of operations or a maintenance command proposed to an inbox group. It is encoded once, and the bytes are
/// reused for all retries and for the log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub(crate) encoded: Bytes,
    /// The other inbox groups to which this proposal's messages must be relayed.
    pub(crate) targets: BTreeSet<InboxGroup>,
    /// True if it only connects, subscribes and disconnects clients. Messages do not wait for a commit round.
    pub(crate) may_wait_for_round: bool,
}

impl Proposal {
    /// Encodes `step` as a proposal. Returns `None` if it is too large to replicate in a log entry.
    pub(crate) fn from_step(step: &Step) -> Option<Self> {
        Self::with_capacity(step, 0)
    }

    /// Like [`Self::from_step`], for a step whose size is roughly known.
    pub(crate) fn with_capacity(step: &Step, bytes: usize) -> Option<Self> {
        Self::new(step, postcard::serialize_with_flavor(step, Vec::with_capacity(bytes)).ok()?.into())
    }

    /// Builds a proposal from encoded bytes. Returns `None` unless they decode to exactly one `Step`, because invalid
    /// bytes in the log would stop every replica.
    pub(crate) fn from_encoded(encoded: Bytes) -> Option<Self> {
        let step = postcard::from_bytes_exact(&encoded).ok()?;
        Self::new(&step, encoded)
    }

    fn new(step: &Step, encoded: Bytes) -> Option<Self> {
        if encoded.len() > rollcall_inbox::STEP_BYTES_MAX {
            tracing::error!(bytes = encoded.len(), "a proposal is too large for the log of an inbox group");
            return None;
        }

        let mut targets = BTreeSet::new();
        if let Step::Batch(batch) = step {
            targets.extend(batch.operations.iter().flat_map(Operation::relay_targets));
        }

        let may_wait_for_round = matches!(step, Step::Batch(batch) if batch.operations.iter().all(is_session_change));
        Some(Proposal { encoded, targets, may_wait_for_round })
    }
}

fn is_session_change(operation: &Operation) -> bool {
    match operation {
        Operation::Attach(_) | Operation::Detach { .. } | Operation::Subscribe(..) | Operation::Unsubscribe(..) => true,
        Operation::CopyRetained { messages, .. } => messages.is_empty(),
        _ => false,
    }
}

/// A proposal and the channel to its proposer. Dropping it tells the proposer that the outcome is unknown.
pub(crate) struct PendingProposal {
    pub(crate) proposal: Proposal,
    pub(crate) reply: oneshot::Sender<StepOutcome>,
}

/// Submits proposals to the leader tasks of an inbox group on this node.
pub(crate) struct InboxProposer {
    handle: Arc<GroupHandle>,
    steps: mpsc::Sender<PendingProposal>,
}

impl InboxProposer {
    /// Returns the proposer and the receiving end of its queue, which the leader reads.
    pub(crate) fn new(handle: Arc<GroupHandle>) -> (Self, mpsc::Receiver<PendingProposal>) {
        let (steps, queue) = mpsc::channel(PENDING_STEPS_MAX);
        (InboxProposer { handle, steps }, queue)
    }

    /// Makes one attempt to commit and apply a proposal.
    pub(crate) async fn propose(&self, proposal: Proposal) -> Result<StepOutcome, LeaderCallError> {
        LeaderCallError::require_leader(&self.handle)?;
        let (reply, outcome) = oneshot::channel();
        self.steps.try_send(PendingProposal { proposal, reply }).map_err(|_| LeaderCallError::Unavailable)?;

        match tokio::time::timeout(PROPOSE_ATTEMPT_TIMEOUT, outcome).await {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(_)) | Err(_) => Err(LeaderCallError::Unavailable),
        }
    }

    /// Makes one attempt to commit a maintenance command from the leader itself. Returns true if the command was
    /// applied.
    pub(crate) async fn propose_maintenance(&self, step: InboxMaintenance) -> bool {
        let Some(proposal) = Proposal::from_step(&Step::Maintenance(step)) else { return false };
        self.propose(proposal).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::{Attachment, Batch};
    use rollcall_types::{Incarnation, OperationNumber, Owner};

    #[test]
    fn only_a_batch_without_deliveries_may_wait_for_a_round() {
        let may_wait = |operations| {
            let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
            let step = Step::Batch(Batch { owner, number: OperationNumber(1), operations });
            Proposal::from_step(&step).unwrap().may_wait_for_round
        };
        let subscribe = || Operation::Subscribe(Attachment(1), Vec::new());

        assert!(may_wait(vec![subscribe()]));
        assert!(!may_wait(vec![subscribe(), Operation::Progress(Vec::new())]));
    }

    #[test]
    fn only_one_whole_step_of_a_peer_may_enter_the_log() {
        let proposal = Proposal::from_step(&Step::Maintenance(InboxMaintenance::Expire(1000))).unwrap();
        let whole = proposal.encoded.clone();
        assert_eq!(Proposal::from_encoded(whole.clone()), Some(proposal));
        assert_eq!(Proposal::from_encoded(whole.slice(..whole.len() - 1)), None);
        assert_eq!(Proposal::from_encoded(whole.repeat(2).into()), None);
    }
}
