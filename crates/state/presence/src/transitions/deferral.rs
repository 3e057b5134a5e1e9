//! Defers a takeover from another node, which can then first commit a release and route waiting messages.

use crate::{ClaimDetails, Operation, Outcome, PartitionState, ReplacedClaim};
use rollcall_types::{OperationNumber, Owner};

impl Operation {
    /// Returns the deferrable form of a claim that requests its session. Other operations are unchanged.
    #[must_use]
    pub fn into_deferrable(self, exempt: &[Owner]) -> Operation {
        let (details, with_history) = match self {
            Operation::SessionClaim(details) => (details, false),
            Operation::ClaimWithHistory { details, with_session: true } => (details, true),
            other => return other,
        };
        match (exempt.is_empty(), with_history) {
            (true, false) => Operation::DeferrableClaim(details),
            (true, true) => Operation::DeferrableClaimWithHistory(details),
            (false, _) => Operation::DeferrableClaimExcept { details, with_history, exempt: exempt.into() },
        }
    }
}

fn unconditional(details: Box<ClaimDetails>, with_history: bool) -> Operation {
    match with_history {
        true => Operation::ClaimWithHistory { details, with_session: true },
        false => Operation::SessionClaim(details),
    }
}

impl PartitionState {
    pub(super) fn claim_or_defer(
        &mut self,
        owner: Owner,
        number: OperationNumber,
        details: Box<ClaimDetails>,
        with_history: bool,
        exempt: &[Owner],
    ) -> Outcome {
        let holder = self
            .record(details.client_id.as_str())
            .filter(|record| record.online() && record.owner.node != owner.node && !exempt.contains(&record.owner))
            .filter(|record| with_history || record.will().is_some())
            .filter(|record| !details.bind_account || record.username() == details.username)
            .map(|record| ReplacedClaim { owner: record.owner, epoch: record.epoch });
        match holder {
            Some(_) => Outcome::Deferred { holder, revoked: None },
            None => self.apply_operation(owner, number, unconditional(details, with_history)),
        }
    }

    /// A claim whose outcome its owner does not know can end only by revocation. Without one, it was never granted.
    pub(super) fn outcome_of_deferrable_retry(
        &mut self,
        owner: Owner,
        number: OperationNumber,
        details: &ClaimDetails,
        with_history: bool,
    ) -> Outcome {
        let recent = self.ended_by_others.recent_at(&details.client_id, self.timeline.time);
        let revoked = recent.iter().find(|claim| claim.owner == owner).map(|claim| claim.epoch);
        match self.outcome_of_retry(owner, number, &unconditional(Box::new(details.clone()), with_history)) {
            Outcome::ClaimedAndGone => Outcome::Deferred { holder: None, revoked },
            outcome => outcome,
        }
    }
}
