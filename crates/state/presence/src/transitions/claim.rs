//! Grants, defers or rejects a claim, and responds to its retries.

use crate::{
    Claim, ClaimHistory, ClaimKind, ConnectionDetails, Outcome, PartitionState, Record, Refusal, ReplacedClaim,
    Transition, record::takeover_reason, transitions::disconnect::Successor,
};
use rollcall_types::{ClientId, Epoch, OperationNumber, Owner};

impl PartitionState {
    pub(super) fn apply_claim(&mut self, owner: Owner, number: OperationNumber, claim: Claim) -> Outcome {
        if let holder @ Some(_) = self.deferring_holder(owner, &claim) {
            return Outcome::Deferred { holder, revoked: None };
        }
        let Claim { details, kind, with_history, .. } = claim;
        self.watches.is_active |= with_history;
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
        self.takeover_wills.record_claim(&details.client_id, &self.timeline.feed);
        let session = if kind == ClaimKind::Session { resumed.unwrap_or(epoch) } else { Epoch(0) };
        let (client_id, record) =
            Record::from_claim(*details, (epoch, owner, number), facts, displaced, before, session);
        self.records.insert(client_id.clone(), record);
        self.online = self.online.saturating_add(1);
        self.granted(&client_id, (epoch, session), kind, with_history, displaced)
    }

    /// Returns the claim of another node that must first commit a release or route waiting messages.
    fn deferring_holder(&self, owner: Owner, claim: &Claim) -> Option<ReplacedClaim> {
        let (exempt, details) = (claim.defer_except.as_ref()?, &claim.details);
        self.record(details.client_id.as_str())
            .filter(|record| record.online() && record.owner.node != owner.node && !exempt.contains(&record.owner))
            .filter(|record| claim.defer_without_will || claim.with_history || record.will().is_some())
            .filter(|record| !details.bind_account || record.username() == details.username)
            .map(|record| ReplacedClaim { owner: record.owner, epoch: record.epoch })
    }

    pub(super) fn outcome_of_retried_claim(&mut self, owner: Owner, number: OperationNumber, claim: &Claim) -> Outcome {
        let client_id = &claim.details.client_id;
        let retried =
            |record: &Record| Some((record.match_retried_claim(owner, number)?, (record.epoch, record.session)));
        match self.record(client_id.as_str()).and_then(retried) {
            Some((displaced, epochs)) => self.granted(client_id, epochs, claim.kind, claim.with_history, displaced),
            None if claim.defer_except.is_none() => Outcome::ClaimedAndGone,
            // A claim whose outcome its owner does not know can end only by revocation. Without one, it was never
            // granted.
            None => {
                let recent = self.ended_by_others.recent_at(client_id, self.timeline.time);
                let revoked = recent.iter().find(|revoked| revoked.owner == owner).map(|revoked| revoked.epoch);
                Outcome::Deferred { holder: None, revoked }
            }
        }
    }

    /// Returns the outcome of the client's current claim, as the oldest variant that can hold it.
    fn granted(
        &mut self,
        client_id: &ClientId,
        (epoch, session): (Epoch, Epoch),
        kind: ClaimKind,
        with_history: bool,
        displaced: Option<ReplacedClaim>,
    ) -> Outcome {
        let session = (kind == ClaimKind::Session).then_some(session);
        // An inbox group folds subscriptions whatever the settings of the client's node are, so a claim that requested
        // no history must still notify the nodes that assume that the client has no inbox.
        let with_history = with_history || (session.is_some() && self.observers_of(client_id).is_some());
        let history = if with_history { self.claim_history(client_id) } else { None };
        let wills = self.takeover_wills.list(client_id, epoch);
        if !wills.is_empty() {
            return Outcome::ClaimedWithWills { epoch, displaced, session, history, wills };
        }
        match (history, session) {
            (Some(history), _) => Outcome::ClaimedWithHistory { epoch, displaced, session, history },
            (None, Some(session)) => Outcome::SessionClaimed { epoch, displaced, session },
            (None, None) => Outcome::Claimed { epoch, displaced },
        }
    }

    /// Ages count from the claim, so that a retry gets the same history, less what has been fenced or evicted since.
    fn claim_history(&mut self, client_id: &ClientId) -> Option<Box<ClaimHistory>> {
        let record = self.records.get(client_id.as_str())?;
        let (claimed_at, had_record) = (record.connected_at(), record.facts.prev_epoch().is_some());
        let mut revoked = self.ended_by_others.recent_at(client_id, claimed_at);
        revoked.retain(|claim| !self.is_fenced(claim.owner));
        let (wills, unlisted_through) = self.due_wills.lookup(&self.timeline.feed, client_id, claimed_at);
        // Otherwise every new client would wait for all nodes while a burst of connects overflows the feed.
        let unlisted_through = unlisted_through.filter(|_| had_record);
        let watchers = self.watches.watchers_of(client_id.as_str());
        Some(Box::new(ClaimHistory { revoked, wills, unlisted_through, watchers }))
    }
}
