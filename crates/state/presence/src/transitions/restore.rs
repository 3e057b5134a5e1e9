//! Restores a partition from another cluster's backup. All restored clients are offline, and the epoch counter is set
//! above every epoch that the old cluster issued.
//!
//! The caller reads the backup file and decides which parts to apply, and in which order.

use crate::{
    PartitionState, Record, RestoredInbox, UnpackedConnectionDetails, record::Presence, will_schedule::ScheduledWill,
};
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, Incarnation, NodeId, Owner, Protocol, SESSION_NEVER_EXPIRES_S, Will,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The number of epochs that a restore skips. The old cluster kept issuing epochs after the backup, and consumers
/// remember the highest epoch they saw, so new epochs must be higher. The value exceeds the claims that one partition
/// makes in years, and allows two million restores before epochs reach 2^53.
pub const RESTORED_EPOCHS_SKIPPED: u64 = 1 << 32;

/// An offline client from a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoredClient {
    client_id: ClientId,
    record: Record,
    /// The client's scheduled will, if its record has one.
    will: Option<Box<Will>>,
}

impl RestoredClient {
    #[must_use]
    pub fn client_id(&self) -> &ClientId {
        &self.client_id
    }

    /// Replaces the epoch of the client's last connection, so that it is unique in another partition.
    pub fn map_epoch(&mut self, map: impl FnOnce(Epoch) -> Epoch) {
        self.record.epoch = map(self.record.epoch);
    }
}

/// A record keeps the exact time of its disconnect, unless its session would end this much before its inbox.
const EXPIRY_TOLERANCE_MS: u64 = 2_000;

impl RestoredInbox {
    fn new_record(&self, at: ClusterTime) -> Record {
        let details = UnpackedConnectionDetails {
            connected_at: at,
            prev_epoch: None,
            username: self.username.as_str().into(),
            peer: "".into(),
            session_expiry_s: self.expiry_s,
            keep_alive_s: 0,
            // The inbox does not know the version.
            protocol: Protocol::V5,
            clean_start: false,
        };

        let owner = Owner { node: self.node, incarnation: Incarnation(0) };
        let presence = Presence::Offline { at, reason: DisconnectReason::NodeLost, will_due: None };
        Record { epoch: self.epoch, owner, facts: details.into(), presence, session: Epoch(0) }
    }
}

impl PartitionState {
    /// Makes the client's record resume the session for as long as its inbox exists. A backup reads the inboxes after
    /// the partitions, so the record can be missing or outdated.
    pub(crate) fn adopt_inbox(&mut self, inbox: RestoredInbox) {
        // Derive the time of the disconnect from how much of the session expiry has elapsed.
        let offline_ms = (u64::from(inbox.expiry_s) * 1000).saturating_sub(inbox.expires_in_ms);
        let never_expires = inbox.expiry_s == SESSION_NEVER_EXPIRES_S;
        let disconnected_at = ClusterTime(self.time().0.saturating_sub(if never_expires { 0 } else { offline_ms }));

        // A record that is online or newer than the inbox stays as it is.
        let existing = self.records.get(inbox.client_id.as_str()).cloned();
        if existing.as_ref().is_some_and(|existing| existing.online() || existing.epoch > inbox.epoch) {
            return;
        }

        // Wills are scheduled by epoch, so the will is taken out here and scheduled again under the inbox's epoch.
        let will = existing.as_ref().and_then(|existing| self.wills.take(existing.will_due()?, existing.epoch));
        let existing = existing.filter(|existing| existing.username() == inbox.username);
        let mut record = existing.unwrap_or_else(|| inbox.new_record(disconnected_at));
        record.epoch = inbox.epoch;

        // The next claim needs a higher epoch than the inbox has, or it could never attach.
        self.last_epoch = self.last_epoch.max(inbox.epoch);

        if record.session_expiry_s() != inbox.expiry_s {
            record.change_session_expiry(inbox.expiry_s);
        }

        if let Presence::Offline { at, .. } = &mut record.presence
            && !never_expires
        {
            if disconnected_at.since(*at) > EXPIRY_TOLERANCE_MS {
                *at = disconnected_at;
            }
            self.forgetting.record_offline(*at);
        }

        if let Some((due, will)) = record.will_due().zip(will) {
            self.wills.schedule(due, record.epoch, will);
        }

        self.records.insert(inbox.client_id, record);
    }

    /// Converts the state for a restore. Returns the last issued epoch and the clients, with all their times shifted
    /// by `shift_ms`. Online clients are disconnected as if their node had failed at the time of the backup, which
    /// also schedules their wills.
    pub fn into_restored(mut self, shift_ms: i64) -> (Epoch, impl Iterator<Item = RestoredClient>) {
        let online = self.records.values().filter(|record| record.online());
        let nodes: BTreeSet<NodeId> = online.map(|record| record.owner.node).collect();
        for node in nodes {
            self.fence(node, Incarnation(u64::MAX));
        }

        let PartitionState { last_epoch, records, mut wills, takeover_wills, timeline, .. } = self;
        let clients = records.into_entries().map(move |(client_id, mut record)| {
            let scheduled = record.will_due().and_then(|due| wills.take(due, record.epoch));

            // A record has one scheduled will, so the client's latest will stands for the earlier ones.
            let unconfirmed = takeover_wills.kept_of(&client_id).next_back().map(|(_, kept)| kept.will.clone());
            let owed = timeline.owed_wills.newest_of(&client_id).filter(|entry| entry.epoch == record.epoch);
            let owed = owed.and_then(|entry| entry.transition.will()).cloned().map(Box::new);
            let will = scheduled.map(|scheduled| scheduled.will).or(owed).or(unconfirmed);
            record.session = Epoch(0);

            if let Presence::Offline { at, will_due, .. } = &mut record.presence {
                *at = at.shifted(shift_ms);
                *will_due = will_due.map(|due| due.shifted(shift_ms)).or(will.is_some().then_some(*at));
            }

            RestoredClient { client_id, record, will }
        });

        (last_epoch, clients)
    }

    /// Returns true if this partition has never had a client.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.last_epoch == Epoch(0) && self.records.is_empty()
    }

    /// Inserts the clients and advances the epoch counter past `last_epoch`. Appends nothing to the feed, because no
    /// client connects or disconnects. Skips online records, which a valid backup does not contain.
    pub fn restore(&mut self, last_epoch: Epoch, clients: Vec<RestoredClient>) {
        let epoch_after_skip = Epoch(last_epoch.0.saturating_add(RESTORED_EPOCHS_SKIPPED));
        self.last_epoch = self.last_epoch.max(epoch_after_skip);

        for RestoredClient { client_id, mut record, will } in clients {
            let epoch = record.epoch;
            let owner = record.owner;
            let Presence::Offline { at, will_due, .. } = &mut record.presence else { continue };
            let at = *at;

            if let Some(due) = self.records.get(client_id.as_str()).and_then(|existing| existing.will_due()) {
                let _ = self.wills.take(due, epoch);
            }

            match (*will_due, will) {
                (Some(due), Some(will)) => {
                    self.wills.schedule(due, epoch, ScheduledWill { client_id: client_id.clone(), owner, will });
                }
                _ => *will_due = None,
            }

            self.last_epoch = self.last_epoch.max(epoch);
            if record.can_expire() {
                self.forgetting.record_offline(at);
            }

            self.records.insert(client_id, record);
        }
    }
}
