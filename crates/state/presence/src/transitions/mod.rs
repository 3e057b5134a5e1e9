//! Applies log entries to a partition, beginning at [`PartitionState::apply`].
//!
//! `claim.rs` has the rules for claims, `disconnect.rs` the effects of a disconnect, and `restore.rs` those of a restore.
//!
//! Each owner (an incarnation of a node) numbers its operations consecutively, so that a retry can be recognized. The
//! feed is the partition's ordered record of connects, disconnects and due wills.

mod claim;
pub(crate) mod disconnect;
pub(crate) mod restore;

use crate::{
    Batch, Claim, MaintenanceStep, ObservedTransition, Operation, Outcome, PartitionCommand, PartitionState, Record,
    Refusal, WillReport,
    records::Records,
    transitions::disconnect::{DisconnectContext, Successor},
};
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, ExpiryExtension, Incarnation, LogIndex, NodeId, OperationNumber,
    Owner,
};

impl PartitionState {
    /// Applies the log entry at `index` and returns one outcome per operation, grouped by batch. Never fails.
    ///
    /// The entry's maintenance commands run first, in order, so that a fence also rejects batches in the same entry.
    /// The batches follow, in order. An index or time lower than the last applied one is raised to that value.
    pub fn apply(&mut self, index: LogIndex, command: PartitionCommand) -> Vec<Vec<Outcome>> {
        self.apply_keeping(index, command, &mut |_, _| false)
    }

    /// Like [`Self::apply`], but an expired record is deleted only if `must_keep` returns false for it.
    pub fn apply_keeping(
        &mut self,
        index: LogIndex,
        command: PartitionCommand,
        must_keep: &mut dyn FnMut(&ClientId, &Record) -> bool,
    ) -> Vec<Vec<Outcome>> {
        self.timeline.advance(index, command.at);
        for step in command.housekeeping {
            match step {
                MaintenanceStep::Fence { node, up_to } => self.fence(node, up_to),
                MaintenanceStep::FireWills { limit } => self.fire_wills(limit),
                MaintenanceStep::Forget { keep_ms, limit } => {
                    // Delete up to `limit` records of offline clients whose retention period, `keep_ms`, has passed.
                    let now = self.timeline.time;
                    for client_id in self.forgetting.next_expired(&self.records, now, keep_ms, limit, must_keep) {
                        self.records.remove(client_id.as_str());
                        self.takeover_wills.reissued.remove(&client_id);
                        self.timeline.last_wills.remove(&client_id);
                    }
                }
                MaintenanceStep::BoundFeed { entries_max } => self.timeline.feed.set_entries_max(entries_max),
                MaintenanceStep::RealTime { ahead_ms } => self.real_time.record_offset(self.timeline.time, ahead_ms),
                MaintenanceStep::AdoptInbox(inbox) => self.adopt_inbox(*inbox),
                MaintenanceStep::ExtendSessions(extension) => self.extend_sessions(extension),
                MaintenanceStep::KeepOwedWills => self.timeline.owed_wills.activate(self.timeline.applied),
            }
        }

        command.batches.into_iter().map(|batch| self.apply_batch(batch)).collect()
    }

    /// Applies the operations strictly in sequence order. An operation with an already applied number is treated as a
    /// retry. After a gap in the numbers, all operations are rejected.
    fn apply_batch(&mut self, batch: Batch) -> Vec<Outcome> {
        let Batch { owner, first, operations } = batch;
        if self.is_fenced(owner) {
            return operations.iter().map(|_| Outcome::Refused(Refusal::Fenced)).collect();
        }

        let mut number = first;
        let mut outcomes = Vec::with_capacity(operations.len());
        for operation in operations {
            let last_applied = self.last_applied_number(owner);
            let expected = OperationNumber(last_applied.0.saturating_add(1));
            let outcome = if number <= last_applied {
                self.outcome_of_retry(owner, number, operation)
            } else if number == expected {
                self.numbers.insert(owner, number);
                self.apply_operation(owner, number, operation)
            } else {
                Outcome::Refused(Refusal::Gap { expected })
            };

            outcomes.push(outcome);
            number = OperationNumber(number.0.saturating_add(1));
        }

        outcomes
    }

    /// Applies an operation that has the next expected sequence number.
    fn apply_operation(&mut self, owner: Owner, number: OperationNumber, operation: Operation) -> Outcome {
        match operation {
            Operation::ReportWill(WillReport::Sender(report)) => {
                changed_if(self.timeline.owed_wills.apply(owner, report))
            }
            Operation::ReportWill(report) => changed_if(self.takeover_wills.apply(owner, report)),
            Operation::ChangeWillOwner { client_id, epoch, will_owner } => {
                match self.records.get_mut(client_id.as_str()) {
                    Some(record) if record.epoch == epoch => {
                        changed_if(self.wills.change_owner(record, &will_owner).is_some())
                    }
                    _ => Outcome::NotCurrent,
                }
            }
            Operation::ChangeWatches(change) => {
                self.watches.apply(owner, change);
                Outcome::Changed
            }
            Operation::Release { client_id, epoch, reason } => {
                // Only the owner may release a claim, because no other node can know that the connection ended.
                self.end_claim_if(&client_id, reason, |record| record.owner == owner && record.epoch == epoch)
            }
            Operation::Kick { client_id, epoch } => {
                // A kick without an epoch ends whichever claim is current.
                let is_target = |record: &Record| epoch.is_none_or(|epoch| epoch == record.epoch);
                self.end_claim_if(&client_id, DisconnectReason::Kicked, is_target)
            }
            Operation::ChangeKeepAlive { client_id, epoch, keep_alive_s } => {
                match self.records.get_mut(client_id.as_str()) {
                    Some(record) if record.is_held_by(owner, epoch) => {
                        record.change_keep_alive(keep_alive_s);
                        Outcome::Changed
                    }
                    _ => Outcome::NotCurrent,
                }
            }
            Operation::ChangeSessionExpiry { client_id, epoch, session_expiry_s } => {
                self.change_session_expiry(&client_id, epoch, session_expiry_s)
            }
            // All remaining operations are variants of a claim.
            claim => match Claim::decode(claim) {
                Some(claim) => self.apply_claim(owner, number, claim),
                None => Outcome::NotCurrent,
            },
        }
    }

    /// Changes the session expiry of the claim with this epoch, unless its session has already ended.
    fn change_session_expiry(&mut self, client_id: &ClientId, epoch: Epoch, session_expiry_s: u32) -> Outcome {
        let now = self.timeline.time;
        let (records, mut disconnect_context) = self.split_for_disconnect();
        let Some(record) = records.get_mut(client_id.as_str()) else { return Outcome::NotCurrent };

        let has_session = record.online() || record.has_offline_session(now);
        if record.epoch != epoch || !has_session {
            return Outcome::NotCurrent;
        }

        record.change_session_expiry(session_expiry_s);
        disconnect_context.apply_expiry_change(client_id, record);
        Outcome::Changed
    }

    /// Scans all records of the partition. A will that is already scheduled keeps its time.
    fn extend_sessions(&mut self, extension: ExpiryExtension) {
        let now = self.timeline.time;
        let is_extended = |record: &Record| {
            let has_session = record.online() || record.has_offline_session(now);
            has_session && extension.applies_to(record.session_expiry_s())
        };

        self.records.for_each_selected_mut(is_extended, |_, record| record.change_session_expiry(extension.to_s));
    }

    /// Returns the outcome for an operation whose sequence number was already applied.
    fn outcome_of_retry(&mut self, owner: Owner, number: OperationNumber, operation: Operation) -> Outcome {
        match operation {
            Operation::ChangeWatches(_) => Outcome::Changed,
            // The first attempt's outcome is not stored, and these operations are not applied again.
            Operation::Release { .. }
            | Operation::Kick { .. }
            | Operation::ReportWill(_)
            | Operation::ChangeWillOwner { .. } => Outcome::NotCurrent,
            // A retried keep-alive change reports success if the claim is still active, because it was then also active
            // for the first attempt.
            Operation::ChangeKeepAlive { client_id, epoch, .. } => {
                changed_if(self.records.get(client_id.as_str()).is_some_and(|record| record.is_held_by(owner, epoch)))
            }
            Operation::ChangeSessionExpiry { client_id, epoch, session_expiry_s } => {
                let is_in_effect =
                    |record: &Record| record.epoch == epoch && record.session_expiry_s() == session_expiry_s;
                changed_if(self.record(client_id.as_str()).is_some_and(is_in_effect))
            }
            // All remaining operations are variants of a claim.
            claim => match Claim::decode(claim) {
                Some(claim) => self.outcome_of_retried_claim(owner, number, &claim),
                None => Outcome::NotCurrent,
            },
        }
    }

    /// Ends the client's claim if it is online and the predicate `is_target` accepts its record.
    fn end_claim_if(
        &mut self,
        client_id: &ClientId,
        reason: DisconnectReason,
        is_target: impl FnOnce(&Record) -> bool,
    ) -> Outcome {
        let (records, mut disconnect_context) = self.split_for_disconnect();
        match records.get_mut(client_id.as_str()) {
            Some(record) if record.online() && is_target(record) => {
                disconnect_context.end_claim(client_id, record, reason, Successor::None);
                Outcome::Ended { owner: record.owner, epoch: record.epoch }
            }
            _ => Outcome::NotCurrent,
        }
    }

    /// Declares the node's incarnations up to and including `up_to` dead. A repeated or lower fence has no effect.
    /// Scans all records of the partition.
    fn fence(&mut self, node: NodeId, up_to: Incarnation) {
        if self.fences.get(&node).is_some_and(|fenced| *fenced >= up_to) {
            return;
        }

        self.fences.insert(node, up_to);

        // Every operation of a fenced incarnation is rejected, so its sequence numbers are no longer needed.
        self.numbers.retain(|owner, _| owner.node != node || owner.incarnation > up_to);
        self.watches.by_watcher.retain(|owner, _| owner.node != node || owner.incarnation > up_to);

        let is_fenced = |owner: Owner| owner.node == node && owner.incarnation <= up_to;
        self.takeover_wills.fence(is_fenced);
        self.timeline.owed_wills.fence(is_fenced);

        let is_lost = |record: &Record| record.online() && is_fenced(record.owner);
        let (records, mut disconnect_context) = self.split_for_disconnect();
        records.for_each_selected_mut(is_lost, |client_id, record| {
            disconnect_context.end_claim(client_id, record, DisconnectReason::NodeLost, Successor::NoneAfterNodeLoss);
        });
    }

    /// Moves up to `limit` due wills to the feed, earliest first.
    fn fire_wills(&mut self, limit: u32) {
        for _ in 0..limit {
            // A node that takes over a connection publishes that connection's will. If the node fails before it has
            // done so, the will is reissued in the feed. Reissued wills go first, because they are older than the wills
            // of the connections that were lost with the node.
            if self.takeover_wills.reissue_next(&mut self.timeline, |id| self.records.get(id).is_some()) {
                continue;
            }

            if !self.wills.fire_next(&mut self.timeline, &mut self.records) {
                break;
            }
        }
    }

    /// Borrows the records separately from the other state that a disconnect updates.
    pub(crate) fn split_for_disconnect(&mut self) -> (&mut Records, DisconnectContext<'_>) {
        let disconnect_context = DisconnectContext {
            timeline: &mut self.timeline,
            wills: &mut self.wills,
            expiry_scan: &mut self.forgetting,
            online: &mut self.online,
            revoked_claims: &mut self.ended_by_others,
        };

        (&mut self.records, disconnect_context)
    }
}

/// The changes that the partition's identities and fleets make while they apply the same log entry.
impl PartitionState {
    /// Ends the client's claim like [`Operation::Kick`], as a part of the log entry that was applied last.
    pub fn kick(&mut self, client_id: &ClientId) {
        self.end_claim_if(client_id, DisconnectReason::Kicked, |_| true);
    }

    /// Deletes the client's record before it expires, unless the client has a connection or a session.
    pub fn forget(&mut self, client_id: &ClientId) {
        let now = self.timeline.time;
        let (records, mut disconnect_context) = self.split_for_disconnect();
        let Some(record) = records.get_mut(client_id.as_str()) else { return };
        if record.holder(now).is_some() {
            return;
        }

        // The session has ended, so a scheduled will is due, as after a clean start.
        disconnect_context.handle_will_on_reconnect(client_id, record, true);

        self.records.remove(client_id.as_str());
        self.takeover_wills.reissued.remove(client_id);
        self.timeline.last_wills.remove(client_id);
    }

    /// Collects connects and disconnects until [`Self::take_observed`]. The feed cannot serve this purpose, because one
    /// log entry can overflow it.
    pub fn start_observing(&mut self) {
        self.timeline.observed = Some(Vec::new());
    }

    pub fn take_observed(&mut self) -> Vec<ObservedTransition> {
        self.timeline.observed.take().unwrap_or_default()
    }

    /// Appends a [`crate::Transition::Alert`], as a part of the log entry that was applied last.
    pub fn append_alert(&mut self, client_id: &ClientId, content: Box<[u8]>) {
        self.timeline.record_alert(client_id, content);
    }

    /// Schedules the expiry of records that [`Self::apply_keeping`] may have kept.
    pub fn release_records(&mut self, offline_since: ClusterTime) {
        self.forgetting.record_offline(offline_since);
    }
}

fn changed_if(is_changed: bool) -> Outcome {
    if is_changed { Outcome::Changed } else { Outcome::NotCurrent }
}
