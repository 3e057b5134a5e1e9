//! Grants, defers or rejects a claim, and responds to its retries.
//!
//! A claim makes one incarnation of a node, its owner, responsible for a client id. The feed is the partition's ordered
//! record of connects, disconnects and due wills. A claim is revoked when a takeover or a kick ends it. Watchers are
//! the incarnations that may have cached the client's location. Observers are the watchers together with the owners of
//! recently revoked claims.

use crate::{
    Claim, ClaimHistory, ClaimKind, ConnectionDetails, Outcome, PartitionState, Record, Refusal, ReplacedClaim,
    Transition, record::takeover_reason, transitions::disconnect::Successor,
};
use rollcall_types::{ClientId, Epoch, OperationNumber, Owner};

impl PartitionState {
    /// Grants the claim under the next epoch and ends the client's previous claim, unless it is deferred or rejected.
    pub(super) fn apply_claim(&mut self, owner: Owner, number: OperationNumber, claim: Claim) -> Outcome {
        if let Some(holder) = self.deferring_holder(owner, &claim) {
            return Outcome::Deferred { holder: Some(holder), revoked: None };
        }

        let Claim { details, kind, with_history, .. } = claim;
        // The partition reports observers from the first claim that requests a history on.
        self.watches.is_active |= with_history;
        let now = self.timeline.time;
        let guards_offline_session = kind >= ClaimKind::Guarded;

        // If the client has a record, end its previous claim and collect what the new record inherits.
        let (records, mut disconnect_context) = self.split_for_disconnect();
        let mut displaced = None;
        let mut prev_epoch = None;
        let mut last_disconnect = None;
        let mut resumed_session = None;

        if let Some(record) = records.get_mut(details.client_id.as_str()) {
            let is_bound_to_user = details.bind_account && (record.online() || guards_offline_session);
            if is_bound_to_user && record.holder(now).is_some_and(|holding_user| holding_user != details.username) {
                return Outcome::Refused(Refusal::OtherAccount);
            }

            prev_epoch = Some(record.epoch);
            resumed_session = record.session_resumed_by(&details, now);
            if record.online() {
                displaced = Some(ReplacedClaim { owner: record.owner, epoch: record.epoch });
                let reason = takeover_reason(details.clean_start);
                let successor = Successor::Connection { clean_start: details.clean_start };
                disconnect_context.end_claim(&details.client_id, record, reason, successor);
            } else {
                if guards_offline_session {
                    last_disconnect = record.offline();
                }
                disconnect_context.handle_will_on_reconnect(&details.client_id, record, details.clean_start);
            }
        }

        // Assign the next epoch, and append the connect to the feed.
        self.last_epoch = Epoch(self.last_epoch.0.saturating_add(1));
        let epoch = self.last_epoch;
        let connection_details = ConnectionDetails::from_claim(&details, self.timeline.time, prev_epoch);
        self.timeline.record(&details.client_id, (epoch, owner), Transition::Connected, Some(&connection_details));
        self.takeover_wills.record_claim(&details.client_id, &self.timeline.feed);

        // A session is identified by the epoch at which it began. The other kinds of claims record no session.
        let session_epoch = if kind == ClaimKind::Session { resumed_session.unwrap_or(epoch) } else { Epoch(0) };
        let (client_id, record) = Record::from_claim(
            *details,
            (epoch, owner, number),
            connection_details,
            displaced,
            last_disconnect,
            session_epoch,
        );
        self.records.insert(client_id.clone(), record);
        self.online = self.online.saturating_add(1);

        self.granted(&client_id, epoch, session_epoch, kind, with_history, displaced)
    }

    /// Returns the client's current claim if it defers the new one. The node that owns it must first commit a release
    /// or route the connection's waiting messages.
    fn deferring_holder(&self, owner: Owner, claim: &Claim) -> Option<ReplacedClaim> {
        let exempt_owners = claim.defer_except.as_ref()?;
        let details = &claim.details;
        let record = self.record(details.client_id.as_str())?;

        // Only a connection on another node defers a claim.
        if !record.online() || record.owner.node == owner.node || exempt_owners.contains(&record.owner) {
            return None;
        }

        // Some variants of a claim defer only to a connection that has a will.
        let requires_will = !claim.defer_without_will && !claim.with_history;
        if requires_will && record.will().is_none() {
            return None;
        }

        // A claim for an id that is bound to another user is rejected, so it has nothing to wait for.
        if details.bind_account && record.username() != details.username {
            return None;
        }

        Some(ReplacedClaim { owner: record.owner, epoch: record.epoch })
    }

    /// Returns the outcome for a claim whose sequence number was already applied.
    pub(super) fn outcome_of_retried_claim(&mut self, owner: Owner, number: OperationNumber, claim: &Claim) -> Outcome {
        let client_id = &claim.details.client_id;

        // If the first attempt is still the client's current claim, its outcome is repeated.
        if let Some(record) = self.record(client_id.as_str())
            && let Some(displaced) = record.match_retried_claim(owner, number)
        {
            let epoch = record.epoch;
            let session_epoch = record.session;
            return self.granted(client_id, epoch, session_epoch, claim.kind, claim.with_history, displaced);
        }

        // This claim cannot be deferred, so the first attempt was rejected, or was granted and has ended since.
        if claim.defer_except.is_none() {
            return Outcome::ClaimedAndGone;
        }

        // The first attempt was either deferred, or it was granted and has ended since. The owner never learned the
        // epoch, so it cannot have released the claim: only a revocation can have ended it. The outcome includes the
        // epoch of this owner's revoked claim, if any, so that the owner can distinguish the two cases.
        let recently_revoked = self.ended_by_others.recent_at(client_id, self.timeline.time);
        let revoked = recently_revoked.iter().find(|revoked| revoked.owner == owner).map(|revoked| revoked.epoch);
        Outcome::Deferred { holder: None, revoked }
    }

    /// Returns the outcome for the client's current claim. Uses the oldest variant of `Outcome` that has all the needed
    /// fields.
    fn granted(
        &mut self,
        client_id: &ClientId,
        epoch: Epoch,
        session: Epoch,
        kind: ClaimKind,
        with_history: bool,
        displaced: Option<ReplacedClaim>,
    ) -> Outcome {
        let session = if kind == ClaimKind::Session { Some(session) } else { None };

        // A node requests the history only if it uses pattern routes, but an inbox group may use them regardless.
        // Observers may then assume that the client has no inbox, and the new owner must notify them. So a claim with a
        // session also gets the history if the client has observers.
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

    /// Returns what the client's earlier connections have left for other nodes to process: revoked claims, due wills
    /// and watchers.
    ///
    /// Whether a revocation or a will is recent is judged at the time of the claim, not at the current time. A retried
    /// claim therefore gets the same history, except for what has been fenced or evicted since.
    fn claim_history(&mut self, client_id: &ClientId) -> Option<Box<ClaimHistory>> {
        let record = self.records.get(client_id.as_str())?;
        let claimed_at = record.connected_at();
        let has_connected_before = record.facts.prev_epoch().is_some();

        let mut revoked = self.ended_by_others.recent_at(client_id, claimed_at);
        revoked.retain(|claim| !self.is_fenced(claim.owner));

        let (wills, unlisted_through) = self.due_wills.lookup(&self.timeline.feed, client_id, claimed_at);

        // `unlisted_through` is set if `wills` may be incomplete, for example because a burst of connects has
        // overflowed the feed. The new connection must then wait for all nodes. A client without an earlier record is
        // exempt, because otherwise every new client in the burst would wait.
        let unlisted_through = if has_connected_before { unlisted_through } else { None };

        let watchers = self.watches.watchers_of(client_id.as_str());
        Some(Box::new(ClaimHistory { revoked, wills, unlisted_through, watchers }))
    }
}
