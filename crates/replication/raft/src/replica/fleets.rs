//! Connects a partition's fleets to its client records, its device identities and its feed.

use crate::replica::partition::Partition;
use rollcall_contracts::encode_alert_change;
use rollcall_fleets::{Connection, Context, Directory, FleetCommand, FleetOutcome, FleetState};
use rollcall_identities::IdentityState;
use rollcall_presence::{
    MaintenanceStep, ObservedTransition, Outcome, PartitionCommand, PartitionState, Record, is_tool_client_id,
};
use rollcall_types::{ClientId, ClusterTime, DisconnectReason, LogIndex, Owner, PartitionId};
use std::ops::Bound;

/// The client id in the feed entry of an alert about a whole fleet.
pub(crate) const FLEET_SUBJECT: &str = "$fleet";

pub(crate) struct PartitionDirectory<'a> {
    presence: &'a PartitionState,
    identities: &'a IdentityState,
    now: ClusterTime,
}

/// Returns false for ids that a tool or the broker generates. Each is used once, and would be a dead device forever.
#[must_use]
pub fn is_device(client_id: &ClientId) -> bool {
    let is_random = |rest: &str| rest.len() == 24 && rest.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z'));
    !is_tool_client_id(client_id.as_str()) && !client_id.as_str().strip_prefix("auto-").is_some_and(is_random)
}

fn connection_of<'a>(client_id: &ClientId, record: &'a Record) -> Option<Connection<'a>> {
    let offline = record.offline();
    is_device(client_id).then(|| Connection {
        user: record.username(),
        epoch: record.epoch(),
        owner: record.owner(),
        since: offline.map_or(record.connected_at(), |offline| offline.at),
        ended: offline.map(|offline| offline.reason),
    })
}

impl Directory for PartitionDirectory<'_> {
    fn partition(&self) -> PartitionId {
        self.presence.partition()
    }

    fn now(&self) -> ClusterTime {
        self.now
    }

    fn unix_ms(&self, time: ClusterTime) -> u64 {
        self.presence.real_time().to_wall_clock(time).unix_ms()
    }

    fn connection(&self, client_id: &ClientId) -> Option<Connection<'_>> {
        connection_of(client_id, self.presence.record(client_id.as_str())?)
    }

    fn properties(&self, client_id: &ClientId) -> Option<&[(String, String)]> {
        self.identities.get(client_id).filter(|_| is_device(client_id)).map(|identity| &*identity.properties)
    }

    fn identity_user(&self, client_id: &ClientId) -> Option<&str> {
        self.identities.get(client_id).filter(|_| is_device(client_id))?.username.as_deref()
    }

    fn clients(&self, after: Option<&ClientId>, limit: usize) -> Vec<(&ClientId, Option<Connection<'_>>)> {
        let start = after.map_or(Bound::Unbounded, |client_id| Bound::Excluded(client_id.as_str()));
        let recorded = self.presence.clients_from(start).take(limit);
        let mut clients = Vec::with_capacity(limit);
        clients.extend(recorded.map(|(client_id, record)| (client_id, connection_of(client_id, record))));

        let records = clients.len();
        clients.extend(self.identities.client_ids_from(start).take(limit).map(|client_id| (client_id, None)));
        if clients.len() > records {
            // The sort is stable, so a client that has both keeps its record.
            clients.sort_by_key(|(client_id, _)| *client_id);
            clients.dedup_by_key(|(client_id, _)| *client_id);
            clients.truncate(limit);
        }

        clients
    }

    fn is_fenced(&self, owner: Owner) -> bool {
        self.presence.is_fenced(owner)
    }

    fn last_disconnect_reason(&self, client_id: &ClientId) -> Option<DisconnectReason> {
        Some(self.presence.record(client_id.as_str())?.last_disconnect()?.reason)
    }
}

impl Partition {
    pub(crate) fn directory(&self, now: ClusterTime) -> PartitionDirectory<'_> {
        PartitionDirectory { presence: &self.presence, identities: &self.identities, now }
    }

    /// Applies the command without deleting the records of members and of devices with an identity, and updates the
    /// fleets.
    pub(super) fn apply_presence(&mut self, index: LogIndex, command: PartitionCommand) -> Vec<Vec<Outcome>> {
        // Both came with format 11. The replicas of an older release forget these devices.
        let keeps_identified = self.presence.owed_wills().is_active();
        let is_identified = |client_id: &ClientId| keeps_identified && self.identities.get(client_id).is_some();
        if !self.fleets.is_active() {
            return self.presence.apply_keeping(index, command, &mut |client_id, _| is_identified(client_id));
        }

        let mut changed = Vec::new();
        for step in &command.housekeeping {
            if let MaintenanceStep::AdoptInbox(inbox) = step {
                changed.push(inbox.client_id.clone());
            }
        }

        let mut keeps = |client_id: &ClientId, record: &Record| {
            let properties = self.identities.get(client_id).map(|identity| &*identity.properties);
            let is_member = is_device(client_id) && self.fleets.keeps(client_id, record.username(), properties);
            let is_kept = is_member || is_identified(client_id);
            changed.extend((!is_kept).then(|| client_id.clone()));
            is_kept
        };

        self.presence.start_observing();
        let outcomes = self.presence.apply_keeping(index, command, &mut keeps);
        self.update_fleets(&changed);
        outcomes
    }

    pub(super) fn apply_fleet_command(&mut self, command: FleetCommand) -> FleetOutcome {
        if let FleetCommand::ForgetClient(client_id) = &command {
            self.presence.forget(client_id);
        }

        self.change_fleets(|fleets, cx| fleets.apply(command, cx))
    }

    /// Reports the observed transitions to the fleets, and then the clients that changed in another way.
    pub(super) fn update_fleets(&mut self, changed: &[ClientId]) {
        let observed = self.presence.take_observed();
        let since = self.presence.time();
        let mut transitions = Vec::with_capacity(observed.len());
        for ObservedTransition { client_id, epoch, owner, details, ended } in &observed {
            let connection =
                Connection { user: details.username(), epoch: *epoch, owner: *owner, since, ended: *ended };
            transitions.extend(is_device(client_id).then_some((client_id, connection)));
        }

        self.change_fleets(|fleets, cx| {
            fleets.observe(&transitions, cx);
            changed.iter().for_each(|client_id| fleets.refresh(client_id, cx));
        });
    }

    /// Runs a change of the fleets, and appends the alerts that it raises or clears to the feed.
    pub(super) fn change_fleets<T>(&mut self, change: impl FnOnce(&mut FleetState, &mut Context<'_>) -> T) -> T {
        let now = self.presence.time();
        let directory = PartitionDirectory { presence: &self.presence, identities: &self.identities, now };
        let mut cx = Context::new(&directory);
        let result = change(&mut self.fleets, &mut cx);
        let Context { changes, oldest_released, .. } = cx;
        for change in changes {
            if let Some(subject) = change.alert.client_id().cloned().or_else(|| ClientId::new(FLEET_SUBJECT).ok()) {
                self.presence.append_alert(&subject, encode_alert_change(&change));
            }
        }

        if let Some(offline_since) = oldest_released {
            self.presence.release_records(offline_since);
        }

        result
    }
}
