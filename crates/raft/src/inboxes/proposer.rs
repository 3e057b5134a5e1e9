//! The way into an inbox group's log at its leader. `entries.rs` merges what is proposed.

use crate::{
    config::PROPOSE_TRY,
    groups::group::GroupHandle,
    inboxes::bounds::{STEP_BYTES_MAX, STEPS_WAITING_MAX},
    payload::{INBOX_FORMAT_VERSION, SECTIONS_FORMAT_VERSION},
};
use bytes::Bytes;
use rollcall_inbox::{Housekeeping, Operation, Step, StepOutcome};
use rollcall_types::{InboxGroup, NodeId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::{mpsc, oneshot};

/// Why a node gave no answer as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TurnedAway {
    /// Ask there.
    Elsewhere(NodeId),
    /// Try again. A step may have been applied.
    Unavailable,
}

impl TurnedAway {
    pub(crate) fn unless_leader(handle: &GroupHandle) -> Result<(), TurnedAway> {
        if handle.is_leader() {
            return Ok(());
        }
        Err(handle.leader().filter(|leader| *leader != handle.me).map_or(Self::Unavailable, Self::Elsewhere))
    }
}

/// A step, encoded once for all tries and for its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub(crate) encoded: Bytes,
    /// The other groups that it has messages for.
    pub(crate) targets: BTreeSet<InboxGroup>,
    /// The oldest format that can hold it.
    pub(crate) version: u8,
}

impl Proposal {
    /// `None` when no entry could carry the step to the followers.
    pub(crate) fn of(step: &Step) -> Option<Self> {
        Self::new(step, postcard::to_stdvec(step).ok()?.into())
    }

    /// `None` unless the bytes are exactly one step: anything else in the log would stop every replica.
    pub(crate) fn checked(encoded: Bytes) -> Option<Self> {
        let (step, []) = postcard::take_from_bytes(&encoded).ok()? else { return None };
        Self::new(&step, encoded)
    }

    fn new(step: &Step, encoded: Bytes) -> Option<Self> {
        if encoded.len() > STEP_BYTES_MAX {
            tracing::error!(bytes = encoded.len(), "a step is too large for the log of an inbox group");
            return None;
        }
        let mut targets = BTreeSet::new();
        if let Step::Batch(batch) = step {
            for operation in &batch.operations {
                if let Operation::Accept { others, .. } = operation {
                    targets.extend(others.iter().map(|(group, _)| *group));
                }
            }
        }
        let version = if step.needs_format_7() { SECTIONS_FORMAT_VERSION } else { INBOX_FORMAT_VERSION };
        Some(Proposal { encoded, targets, version })
    }
}

/// A proposal, and who waits for it. Dropping it says that the outcome is unknown.
pub(crate) struct Waiting {
    pub(crate) proposal: Proposal,
    pub(crate) reply: oneshot::Sender<StepOutcome>,
}

/// The way to an inbox group's proposer on this node.
pub(crate) struct InboxProposer {
    handle: Arc<GroupHandle>,
    steps: mpsc::Sender<Waiting>,
}

impl InboxProposer {
    /// The way in, and the queue that the leader reads.
    pub(crate) fn new(handle: Arc<GroupHandle>) -> (Self, mpsc::Receiver<Waiting>) {
        let (steps, queue) = mpsc::channel(STEPS_WAITING_MAX);
        (InboxProposer { handle, steps }, queue)
    }

    /// One try to have a step applied.
    pub(crate) async fn propose(&self, proposal: Proposal) -> Result<StepOutcome, TurnedAway> {
        TurnedAway::unless_leader(&self.handle)?;
        let (reply, outcome) = oneshot::channel();
        self.steps.try_send(Waiting { proposal, reply }).map_err(|_| TurnedAway::Unavailable)?;
        tokio::time::timeout(PROPOSE_TRY, outcome).await.ok().and_then(Result::ok).ok_or(TurnedAway::Unavailable)
    }

    /// One try of the leader's own. True when the step is applied.
    pub(crate) async fn housekeep(&self, step: Housekeeping) -> bool {
        let Some(proposal) = Proposal::of(&Step::Housekeeping(step)) else { return false };
        self.propose(proposal).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_whole_step_of_a_peer_may_enter_the_log() {
        let proposal = Proposal::of(&Step::Housekeeping(Housekeeping::Expire(1000))).unwrap();
        let whole = proposal.encoded.clone();
        assert_eq!(Proposal::checked(whole.clone()), Some(proposal));
        assert_eq!(Proposal::checked(whole.slice(..whole.len() - 1)), None);
        assert_eq!(Proposal::checked(whole.repeat(2).into()), None);
    }
}
