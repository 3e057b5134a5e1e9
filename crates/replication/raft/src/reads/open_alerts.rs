//! Rebuilds the raise events of a partition's open alerts, for a consumer that has missed feed entries.

use crate::replica::{fleets::FLEET_SUBJECT, partition::Partition};
use rollcall_contracts::encode_alert_change;
use rollcall_fleets::{Alert, AlertChange};
use rollcall_presence::{ClientSelection, FeedEntry, LAST_TRANSITIONS_MAX, LastTransitions, Transition};
use rollcall_types::{ClientId, ClusterTime, Epoch, FeedPosition, Incarnation, NodeId, Owner};
use std::sync::Arc;

/// The devices that one page visits. The replica applies no entry meanwhile.
const SCANNED_DEVICES_MAX: usize = 4096;
/// A page ends once its client ids reach this size.
const ID_BYTES_MAX: usize = 128 << 10;

/// A client appears once for each of its alerts, and fleet-wide alerts belong to [`FLEET_SUBJECT`]. A client without
/// alerts appears, with no entry, only if it is listed or ends the page.
pub(crate) fn page(partition: &Partition, selection: &ClientSelection) -> LastTransitions {
    let fleet_subject = ClientId::new(FLEET_SUBJECT).ok();
    let mut selected: Vec<&ClientId> = match selection {
        ClientSelection::Listed(ids) => ids.iter().collect(),
        ClientSelection::After(after) => {
            let devices = partition.fleets.devices_after(after.as_ref()).take(SCANNED_DEVICES_MAX + 1);
            devices.chain(fleet_subject.iter().filter(|subject| Some(*subject) > after.as_ref())).collect()
        }
    };
    selected.sort();
    selected.dedup();

    let directory = partition.directory(partition.presence.time());
    let mut clients = Vec::new();
    let mut bytes = 0;
    let mut visited = 0;
    while visited < SCANNED_DEVICES_MAX
        && clients.len() < LAST_TRANSITIONS_MAX
        && bytes < ID_BYTES_MAX
        && let Some(&client_id) = selected.get(visited)
    {
        visited += 1;
        let mut alerts = partition.fleets.announced_device_alerts(client_id, &directory);
        if client_id.as_str() == FLEET_SUBJECT {
            alerts.extend(partition.fleets.announced_fleet_alerts(&directory));
        }

        let mut entries: Vec<_> = alerts.into_iter().map(|alert| Some(entry(partition, client_id, alert))).collect();
        if entries.is_empty() && (visited == SCANNED_DEVICES_MAX || matches!(selection, ClientSelection::Listed(_))) {
            entries.push(None);
        }

        bytes += entries.len() * client_id.as_str().len();
        clients.extend(entries.into_iter().map(|entry| (client_id.clone(), entry)));
    }

    let feed_end = partition.presence.feed().last_position();
    LastTransitions { clients, is_complete: visited == selected.len(), feed_end }
}

fn entry(partition: &Partition, client_id: &ClientId, alert: Alert) -> Arc<FeedEntry> {
    Arc::new(FeedEntry {
        position: FeedPosition { index: partition.presence.applied_index(), ordinal: 0 },
        at: ClusterTime(alert.id.raised_at_ms),
        client_id: client_id.clone(),
        epoch: Epoch(0),
        owner: Owner { node: NodeId(0), incarnation: Incarnation(0) },
        transition: Transition::Alert(encode_alert_change(&AlertChange { alert, cleared: None })),
        facts: None,
    })
}
