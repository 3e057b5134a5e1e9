//! Grants, defers or rejects a claim, and responds to its retries.
//!
//! A claim makes one incarnation of a node, its owner, responsible for a client id. The feed is the partition's ordered
//! record of connects, disconnects and due wills. A claim is revoked when a takeover or a kick ends it. Watchers are
//! the incarnations that may have cached the client's location. Observers are the watchers together with the owners of
//! recently revoked claims. A claim's history lists the observers and the recent wills of the client.
//!
//! For a CONNECT, this release always proposes `ClaimKind::Session` with `defer_without_will` set. The other kinds, and
//! claims that only a connection with a will defers, come from older releases and must still be applied as before.

use crate::{
    Claim, ClaimDetails, ClaimHistory, ClaimKind, ConnectionDetails, Offline, Outcome, PartitionState, Record, Refusal,
    ReplacedClaim, Transition, WillRecipient, record::takeover_reason, transitions::disconnect::Successor,
};
use rollcall_types::{ClientId, Epoch, OperationNumber, Owner};

/// What a new claim inherits from the client's previous record. All fields are `None` for a client without a record.
#[derive(Default)]
struct Inherited {
    /// The claim that was taken over, if the client was online.
    displaced: Option<ReplacedClaim>,
    prev_epoch: Option<Epoch>,
    /// When and why the last connection ended, if the client was offline.
    last_disconnect: Option<Offline>,
    /// The epoch at which the resumed session began; `None` if the claim starts a new session.
    resumed_session: Option<Epoch>,
}

impl PartitionState {
    /// Grants the claim under the next epoch and ends the client's previous claim, unless it is deferred or rejected.
    pub(super) fn apply_claim(&mut self, owner: Owner, number: OperationNumber, claim: Claim) -> Outcome {
        if let Some(holder) = self.deferring_holder(owner, &claim) {
            return Outcome::Deferred { holder: Some(holder), revoked: None };
        }

        let Claim { details, kind, with_history, .. } = claim;

        // The first claim that requests a history turns on the reporting of observers in this partition.
        self.watches.is_active |= with_history;

        let Inherited { displaced, prev_epoch, last_disconnect, resumed_session } =
            match self.end_previous_claim(&details, kind) {
                Ok(inherited) => inherited,
                Err(refusal) => return Outcome::Refused(refusal),
            };

        // Assign the next epoch, and append the connect to the feed.
        self.last_epoch = Epoch(self.last_epoch.0.saturating_add(1));
        let epoch = self.last_epoch;
        let connection_details = ConnectionDetails::from_claim(&details, self.timeline.time, prev_epoch);
        self.timeline.record(&details.client_id, (epoch, owner), Transition::Connected, Some(&connection_details));

        // If the claim has triggered the previous connection's will, keep that will until its publication is confirmed.
        self.takeover_wills.record_claim(&details.client_id, &self.timeline.feed);

        // A session is identified by the epoch at which it began. Epoch 0 means that the claim records no session.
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

        self.outcome_of_granted_claim(&client_id, epoch, session_epoch, kind, with_history, displaced)
    }

    /// Prepares the client's record for a new claim: takes over an online client's claim, or handles an offline
    /// client's scheduled will. Fails, and changes nothing, if the client id is bound to another user.
    fn end_previous_claim(&mut self, details: &ClaimDetails, kind: ClaimKind) -> Result<Inherited, Refusal> {
        let now = self.timeline.time;
        let (records, mut disconnect_context) = self.split_for_disconnect();
        let Some(record) = records.get_mut(details.client_id.as_str()) else { return Ok(Inherited::default()) };

        // `bind_account` reserves a client id for its user while the client is online. Except for a `Plain` claim, it
        // also does so while the client has an offline session.
        let guards_offline_session = kind >= ClaimKind::Guarded;
        let is_bound_to_user = details.bind_account && (record.online() || guards_offline_session);
        if is_bound_to_user && record.holder(now).is_some_and(|holding_user| holding_user != details.username) {
            return Err(Refusal::OtherAccount);
        }

        let mut inherited = Inherited {
            prev_epoch: Some(record.epoch),
            resumed_session: record.session_resumed_by(details, now),
            ..Inherited::default()
        };

        if record.online() {
            inherited.displaced = Some(ReplacedClaim { owner: record.owner, epoch: record.epoch });
            let reason = takeover_reason(details.clean_start);
            let successor = Successor::Connection { clean_start: details.clean_start };
            disconnect_context.end_claim(&details.client_id, record, reason, successor);
        } else {
            // A `Plain` claim stores no previous disconnect.
            if kind != ClaimKind::Plain {
                inherited.last_disconnect = record.offline();
            }

            // A scheduled will fires now if it is due or a clean start ends its session. Otherwise it is cancelled.
            disconnect_context.handle_will_on_reconnect(&details.client_id, record, details.clean_start);
        }

        Ok(inherited)
    }

    /// Returns the client's current claim if the new claim must wait for it, and `None` if the new claim can be applied
    /// now. The wait lets the current owner commit a release, or route the messages that its connection has published.
    fn deferring_holder(&self, owner: Owner, claim: &Claim) -> Option<ReplacedClaim> {
        // A claim without this list is never deferred. The list names owners that have recently failed to respond.
        let exempt_owners = claim.defer_except.as_ref()?;
        let details = &claim.details;
        let record = self.record(details.client_id.as_str())?;

        // Only a connection on another node defers a claim.
        if !record.online() || record.owner.node == owner.node || exempt_owners.contains(&record.owner) {
            return None;
        }

        // A claim without `defer_without_will` comes from an older release, and waits only if the current connection
        // has a will. The exception is a claim with a history: the current owner may still be looking up which nodes
        // serve the recipients of messages that its connection has published.
        let waits_only_for_will = !claim.defer_without_will && !claim.with_history;
        if waits_only_for_will && record.will().is_none() {
            return None;
        }

        // A claim for an id that is bound to another user is rejected, so it has nothing to wait for.
        if details.bind_account && record.username() != details.username {
            return None;
        }

        Some(ReplacedClaim { owner: record.owner, epoch: record.epoch })
    }

    /// Returns the outcome for a claim whose sequence number was already applied: its owner has missed the first
    /// outcome and has proposed the claim again.
    pub(super) fn outcome_of_retried_claim(&mut self, owner: Owner, number: OperationNumber, claim: &Claim) -> Outcome {
        let client_id = &claim.details.client_id;

        // If the first attempt is still the client's current claim, its outcome is repeated.
        if let Some(record) = self.record(client_id.as_str())
            && let Some(displaced) = record.match_retried_claim(owner, number)
        {
            let epoch = record.epoch;
            let session_epoch = record.session;
            let Claim { kind, with_history, .. } = *claim;
            return self.outcome_of_granted_claim(client_id, epoch, session_epoch, kind, with_history, displaced);
        }

        // The first attempt is not the current claim. If it could not be deferred, it was rejected or has ended.
        let is_deferrable = claim.defer_except.is_some();
        if !is_deferrable {
            return Outcome::ClaimedAndGone;
        }

        // The first attempt was either deferred, or granted and then revoked. (The owner cannot have released it
        // without knowing its epoch.) The outcome has the epoch of the owner's last revoked claim, if any. If that is
        // higher than every epoch that its earlier batches were granted, the owner knows that this claim was granted.
        let recently_revoked = self.ended_by_others.recent_at(client_id, self.timeline.time);
        let revoked = recently_revoked.iter().find(|revoked| revoked.owner == owner).map(|revoked| revoked.epoch);
        Outcome::Deferred { holder: None, revoked }
    }

    /// Returns the outcome for a granted claim, which is the client's current one. Uses the oldest variant of `Outcome`
    /// that has all the needed fields. `epoch` is that of the claim itself. `session_epoch` is that of the claim with
    /// which its session began, which is an earlier one if the session was resumed.
    fn outcome_of_granted_claim(
        &mut self,
        client_id: &ClientId,
        epoch: Epoch,
        session_epoch: Epoch,
        kind: ClaimKind,
        with_history: bool,
        displaced: Option<ReplacedClaim>,
    ) -> Outcome {
        let session = if kind == ClaimKind::Session { Some(session_epoch) } else { None };

        // Observers may have cached that the client has no inbox, so the owner of a claim with a session must notify
        // them. Such a claim therefore gets the history, which lists the observers, even if it did not request it.
        let needs_history = with_history || (session.is_some() && self.observers_of(client_id).is_some());
        let history = if needs_history { self.claim_history(client_id) } else { None };

        // These are the wills that takeovers have triggered, and whose publication is not confirmed.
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

        let (mut wills, unlisted_through) = self.due_wills.lookup(&self.timeline.feed, client_id, claimed_at);
        for will in &mut wills {
            will.is_recent |= self.timeline.owed_wills.get(WillRecipient::Shares, will.position).is_some();
        }

        // `wills` may lack entries up to the feed position `unlisted_through`, for example after a burst of connects
        // has overflowed the feed. The recipients of the missing wills are unknown, so the new connection must wait
        // until all nodes have delivered the wills up to that position. A client that has not connected before gets no
        // such position, because otherwise every new client in the burst would wait.
        let unlisted_through = if has_connected_before { unlisted_through } else { None };

        let watchers = self.watches.watchers_of(client_id.as_str());
        Some(Box::new(ClaimHistory { revoked, wills, unlisted_through, watchers }))
    }
}
