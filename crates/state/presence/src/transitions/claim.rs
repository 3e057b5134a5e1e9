//! Applies the operations that nodes propose (claim, release, kick, and changes of keep-alive or session expiry) and
//! responds to their retries.
//!
//! `state.rs` checks the sequence numbers, and `disconnect.rs` applies the effects of a disconnect.

use crate::{
    ClaimDetails, ClaimHistory, ConnectionDetails, Operation, Outcome, PartitionState, Record, Refusal, ReplacedClaim,
    Transition, record::takeover_reason, transitions::disconnect::Successor,
};
use rollcall_types::{ClientId, DisconnectReason, Epoch, OperationNumber, Owner};

/// The rules under which a claim is applied. Each variant includes the rules of the previous one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum ClaimKind {
    /// If the client id is bound to its user, no other user may take over the connection.
    Plain,
    /// The user binding also protects an offline session: no other user may claim its client id, which would discard
    /// the session and its scheduled will.
    Guarded,
    /// Like `Guarded`, and the claim also records the epoch at which its session began, which identifies the session.
    Session,
}

impl ClaimKind {
    fn guarded(with_session: bool) -> Self {
        if with_session { ClaimKind::Session } else { ClaimKind::Guarded }
    }

    fn outcome(self, record: &Record, displaced: Option<ReplacedClaim>) -> Outcome {
        let Record { epoch, session, .. } = *record;
        match self {
            ClaimKind::Plain | ClaimKind::Guarded => Outcome::Claimed { epoch, displaced },
            ClaimKind::Session => Outcome::SessionClaimed { epoch, displaced, session },
        }
    }
}

impl PartitionState {
    /// Ends the client's claim like [`Operation::Kick`], as a part of the log entry that was applied last.
    pub fn kick(&mut self, client_id: &ClientId) {
        self.end_claim_if(client_id, DisconnectReason::Kicked, |_| true);
    }

    /// Applies an operation that has the next expected sequence number.
    pub(crate) fn apply_operation(&mut self, owner: Owner, number: OperationNumber, operation: Operation) -> Outcome {
        match operation {
            Operation::Claim(details) => self.claim(owner, number, *details, ClaimKind::Plain),
            Operation::GuardedClaim(details) => self.claim(owner, number, *details, ClaimKind::Guarded),
            Operation::SessionClaim(details) => {
                let client_id = details.client_id.clone();
                let outcome = self.claim(owner, number, *details, ClaimKind::Session);
                self.add_history_if_observed(&client_id, outcome)
            }
            Operation::ReportWill(report) => match self.takeover_wills.apply(owner, report) {
                true => Outcome::Changed,
                false => Outcome::NotCurrent,
            },
            Operation::ChangeWillOwner { client_id, epoch, will_owner } => self
                .change_will_owner(&client_id, epoch, &will_owner)
                .map_or(Outcome::NotCurrent, |()| Outcome::Changed),
            Operation::ChangeWatches(change) => {
                self.watches.apply(owner, change);
                Outcome::Changed
            }
            Operation::ClaimWithHistory { details, with_session } => {
                self.watches.is_active = true;
                let client_id = details.client_id.clone();
                let outcome = self.claim(owner, number, *details, ClaimKind::guarded(with_session));
                self.add_history(&client_id, outcome)
            }
            Operation::DeferrableClaim(details) => self.claim_or_defer(owner, number, details, false, &[]),
            Operation::DeferrableClaimWithHistory(details) => self.claim_or_defer(owner, number, details, true, &[]),
            Operation::DeferrableClaimExcept { details, with_history, exempt } => {
                self.claim_or_defer(owner, number, details, with_history, &exempt)
            }
            Operation::Release { client_id, epoch, reason } => {
                // Only the owner may release a claim, because no other node can know that the connection ended.
                self.end_claim_if(&client_id, reason, |record| record.owner == owner && record.epoch == epoch)
            }
            Operation::Kick { client_id, epoch } => self
                .end_claim_if(&client_id, DisconnectReason::Kicked, |record| epoch.is_none_or(|e| e == record.epoch)),
            Operation::ChangeKeepAlive { client_id, epoch, keep_alive_s } => {
                match self.records.get_mut(client_id.as_str()).filter(|record| record.is_held_by(owner, epoch)) {
                    Some(record) => {
                        record.change_keep_alive(keep_alive_s);
                        Outcome::Changed
                    }
                    None => Outcome::NotCurrent,
                }
            }
            Operation::ChangeSessionExpiry { client_id, epoch, session_expiry_s } => {
                let now = self.timeline.time;
                let (records, mut endings) = self.split_for_disconnect();
                let lives = |record: &&mut Record| record.online() || record.has_offline_session(now);
                match records.get_mut(client_id.as_str()).filter(|record| record.epoch == epoch).filter(lives) {
                    Some(record) => {
                        record.change_session_expiry(session_expiry_s);
                        endings.apply_expiry_change(&client_id, record);
                        Outcome::Changed
                    }
                    None => Outcome::NotCurrent,
                }
            }
        }
    }

    /// Returns the outcome for an operation whose sequence number was already applied.
    pub(crate) fn outcome_of_retry(&mut self, owner: Owner, number: OperationNumber, operation: &Operation) -> Outcome {
        let claimed = |details: &ClaimDetails, kind: ClaimKind| {
            let record = self.records.get(details.client_id.as_str());
            let held = record.and_then(|record| Some(kind.outcome(record, record.match_retried_claim(owner, number)?)));
            held.unwrap_or(Outcome::ClaimedAndGone)
        };
        match operation {
            Operation::Claim(details) => claimed(details, ClaimKind::Plain),
            Operation::GuardedClaim(details) => claimed(details, ClaimKind::Guarded),
            Operation::SessionClaim(details) => {
                let outcome = claimed(details, ClaimKind::Session);
                self.add_history_if_observed(&details.client_id, outcome)
            }
            Operation::ChangeWatches(_) => Outcome::Changed,
            Operation::ClaimWithHistory { details, with_session } => {
                let outcome = claimed(details, ClaimKind::guarded(*with_session));
                self.add_history(&details.client_id, outcome)
            }
            Operation::DeferrableClaim(details) => self.outcome_of_deferrable_retry(owner, number, details, false),
            Operation::DeferrableClaimWithHistory(details) => {
                self.outcome_of_deferrable_retry(owner, number, details, true)
            }
            Operation::DeferrableClaimExcept { details, with_history, .. } => {
                self.outcome_of_deferrable_retry(owner, number, details, *with_history)
            }
            Operation::Release { .. }
            | Operation::Kick { .. }
            | Operation::ReportWill(_)
            | Operation::ChangeWillOwner { .. } => Outcome::NotCurrent,
            // A retried keep-alive change reports success if the claim is still active, because it was then also active
            // for the first attempt.
            Operation::ChangeKeepAlive { client_id, epoch, .. } => {
                match self.records.get(client_id.as_str()).is_some_and(|record| record.is_held_by(owner, *epoch)) {
                    true => Outcome::Changed,
                    false => Outcome::NotCurrent,
                }
            }
            Operation::ChangeSessionExpiry { client_id, epoch, session_expiry_s } => {
                let stands = |record: &Record| record.epoch == *epoch && record.session_expiry_s() == *session_expiry_s;
                match self.record(client_id.as_str()).is_some_and(stands) {
                    true => Outcome::Changed,
                    false => Outcome::NotCurrent,
                }
            }
        }
    }

    /// An inbox group folds subscriptions whatever the settings of the client's node are, so a claim that requested no
    /// history must still notify the nodes that assume that the client has no inbox.
    fn add_history_if_observed(&mut self, client_id: &ClientId, outcome: Outcome) -> Outcome {
        if self.observers_of(client_id).is_some() { self.add_history(client_id, outcome) } else { outcome }
    }

    /// Adds the client's history to the outcome of a successful claim. Ages count from the claim, so that a retry gets
    /// the same history, less what has been fenced or evicted since.
    fn add_history(&mut self, client_id: &ClientId, outcome: Outcome) -> Outcome {
        let (epoch, displaced, session) = match outcome {
            Outcome::Claimed { epoch, displaced } => (epoch, displaced, None),
            Outcome::SessionClaimed { epoch, displaced, session } => (epoch, displaced, Some(session)),
            other => return other,
        };
        let Some(record) = self.records.get(client_id.as_str()) else { return Outcome::ClaimedAndGone };
        let (claimed_at, had_record) = (record.connected_at(), record.facts.prev_epoch().is_some());
        let mut revoked = self.ended_by_others.recent_at(client_id, claimed_at);
        revoked.retain(|claim| !self.is_fenced(claim.owner));
        let (wills, unlisted_through) = self.due_wills.lookup(&self.timeline.feed, client_id, claimed_at);
        // Otherwise every new client would wait for all nodes while a burst of connects overflows the feed.
        let unlisted_through = unlisted_through.filter(|_| had_record);
        let watchers = self.watches.watchers_of(client_id.as_str());
        let history = Box::new(ClaimHistory { revoked, wills, unlisted_through, watchers });
        Outcome::ClaimedWithHistory { epoch, displaced, session, history }
    }

    fn claim(&mut self, owner: Owner, number: OperationNumber, details: ClaimDetails, kind: ClaimKind) -> Outcome {
        let now = self.timeline.time;
        let (records, mut endings) = self.split_for_disconnect();
        let mut displaced = None;
        let mut prev_epoch = None;
        let mut before = None;
        let mut resumed = None;
        if let Some(record) = records.get_mut(details.client_id.as_str()) {
            prev_epoch = Some(record.epoch);
            let holder = record.holder(now).filter(|_| record.online() || kind >= ClaimKind::Guarded);
            if details.bind_account && holder.is_some_and(|holder| holder != details.username) {
                return Outcome::Refused(Refusal::OtherAccount);
            }
            resumed = record.session_resumed_by(&details, now);
            if record.online() {
                displaced = Some(ReplacedClaim { owner: record.owner, epoch: record.epoch });
                let reason = takeover_reason(details.clean_start);
                let successor = Successor::Connection { clean_start: details.clean_start };
                endings.end_claim(&details.client_id, record, reason, successor);
            } else {
                before = record.offline().filter(|_| kind >= ClaimKind::Guarded);
                endings.handle_will_on_reconnect(&details.client_id, record, details.clean_start);
            }
        }
        self.last_epoch = Epoch(self.last_epoch.0.saturating_add(1));
        let epoch = self.last_epoch;
        let facts = ConnectionDetails::from_claim(&details, self.timeline.time, prev_epoch);
        self.timeline.record(&details.client_id, (epoch, owner), Transition::Connected, Some(&facts));
        self.keep_triggered_will(&details.client_id);
        let session = if kind == ClaimKind::Session { resumed.unwrap_or(epoch) } else { Epoch(0) };
        let (client_id, record) =
            Record::from_claim(details, (epoch, owner, number), facts, displaced, before, session);
        let outcome = kind.outcome(&record, displaced);
        self.records.insert(client_id, record);
        self.online = self.online.saturating_add(1);
        outcome
    }

    /// Ends the client's claim if it is online and the predicate `concerns` accepts its record.
    fn end_claim_if(
        &mut self,
        client_id: &ClientId,
        reason: DisconnectReason,
        concerns: impl FnOnce(&Record) -> bool,
    ) -> Outcome {
        let (records, mut endings) = self.split_for_disconnect();
        match records.get_mut(client_id.as_str()) {
            Some(record) if record.online() && concerns(record) => {
                endings.end_claim(client_id, record, reason, Successor::None);
                Outcome::Ended { owner: record.owner, epoch: record.epoch }
            }
            _ => Outcome::NotCurrent,
        }
    }
}
