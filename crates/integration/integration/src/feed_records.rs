//! Turns the entries of a feed into records for the rules and the history.

use crate::Integration;
use rollcall_broker::{Wills, event_message};
use rollcall_contracts::{EventKind, EventsGap, FeedEvent, MissingEvents, repeated_event, repeated_will, wall_clock};
use rollcall_export::{IfFull, PlannedExports};
use rollcall_inbox::SpoolId;
use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::is_device;
use rollcall_resources::integration::SinkTarget;
use rollcall_types::{ClientId, FeedPosition, Message, MessageId, PartitionId, Record};
use serde_json::json;
use std::{net::SocketAddr, sync::Arc};

/// The client id of the record that reports missed events.
const GAP_CLIENT_ID: &str = "$rollcall";

/// Returns `None` if nothing selects the entry's topic, and for a reissued will, whose first entry was exported.
pub(crate) fn of_entry(node: &Integration, partition: PartitionId, entry: &FeedEntry) -> Option<Record> {
    let broker = &node.broker;
    let (message, owner) = if let Transition::WillDue(will) = &entry.transition {
        broker.exporter.wants(&will.message.topic).then_some(())?;
        (
            broker.wills.message_if_authorized(&entry.client_id, will)?,
            Wills::owner_of(will).map(|(name, ip)| (name, Some(ip))),
        )
    } else {
        let name = node.replication.groups().name_of(entry.owner.node);
        let event = FeedEvent::from_entry(partition, entry, name.as_ref())
            .filter(|one| broker.exporter.wants(one.kind().topic()))?;
        let ip = |peer: &str| peer.parse().ok().map(|address: SocketAddr| address.ip());
        let owner = entry.facts.as_ref().map(|facts| (facts.username().to_owned(), ip(facts.peer())));
        (event_message(event.kind().topic(), event.to_json()), owner)
    };

    let (username, address) = owner.unwrap_or_default();
    let address = address.map(|ip| ip.to_string()).unwrap_or_default();
    let id = entry_id(entry.at.0, partition, entry.position);
    Some(Record { id, ..new_record(entry.at.0, entry.client_id.clone(), (&username, &address), message) })
}

/// Evaluates the rules. A status table gets no generated client id, which would leave a permanent row after one use.
pub(crate) fn plan(node: &Integration, record: &Record) -> Option<PlannedExports> {
    let mut planned = node.broker.exporter.plan(record, None, IfFull::Overdraw)?;
    if !is_device(&record.client_id) {
        let sinks = node.sinks.load();
        let is_status_table = |id: &SpoolId| {
            let SpoolId::Sink(name) = id else { return false };
            let target = sinks.get(name).map(|sink| &sink.target);
            matches!(target, Some(SinkTarget::Postgres(settings)) if settings.online_column.is_some())
        };

        planned.exports.retain_mut(|export| {
            export.spools.retain(|id| !is_status_table(id));
            export.dropped.retain(|id| !is_status_table(id));
            !export.spools.is_empty() || !export.dropped.is_empty()
        });
    }

    Some(planned)
}

/// Every leader computes the same id, so a receiver can recognize a record that a failover has stored twice. The time
/// tells apart the log indexes that differ only in their high bits.
fn entry_id(unix_ms: u64, partition: PartitionId, position: FeedPosition) -> MessageId {
    MessageId::new(unix_ms, partition.0, (position.index.0 << u32::BITS) | u64::from(position.ordinal))
}

/// Returns true for the record of a will or event, whose id has the client's partition in place of a node's hash.
pub(crate) fn is_from_feed(node: &Integration, record: &Record) -> bool {
    let partition = node.replication.groups().partition_of(&record.client_id);
    let id = |counter| MessageId::new(record.id.time().unix_ms(), partition.0, counter);
    (id(0)..=id(u64::MAX)).contains(&record.id)
}

/// Repeats a client's last event, or reports a client without a record as disconnected. The record has the current
/// time, so that it is newer than the status that it corrects and does not count as lag.
pub(crate) fn of_status(
    node: &Integration,
    partition: PartitionId,
    client_id: &ClientId,
    last: Option<&FeedEntry>,
) -> Option<Record> {
    let original = match last {
        Some(entry) => of_entry(node, partition, entry)?,
        None => {
            let kind = EventKind::Disconnected;
            let event = json!({"event": kind.name(), "clientid": client_id.as_str(), "partition": partition.0, "online": false});
            new_record(0, client_id.clone(), ("", ""), event_message(kind.topic(), event.to_string()))
        }
    };

    repetition(&original, wall_clock().unix_ms())
}

/// Repeats the raise event of an open alert with its original time. Its clear may already be in the log, and a sink
/// that compares times would discard that after a newer record.
pub(crate) fn of_open_alert(node: &Integration, partition: PartitionId, raised: &FeedEntry) -> Option<Record> {
    let id = MessageId::new(raised.at.0, partition.0, rand::random());
    Some(Record { id, ..repetition(&of_entry(node, partition, raised)?, raised.at.0)? })
}

/// Repeats a will with its original time and id, by which a receiver recognizes one that it already has.
pub(crate) fn of_last_will(node: &Integration, partition: PartitionId, will: &FeedEntry) -> Option<Record> {
    let original = of_entry(node, partition, will)?;
    Some(Record { message: Arc::new(repeated_will(Message::clone(&original.message))), ..original })
}

fn repetition(original: &Record, unix_ms: u64) -> Option<Record> {
    let message = repeated_event(&original.message, Some(unix_ms))?;
    Some(new_record(unix_ms, original.client_id.clone(), (&original.username, &original.address), message))
}

pub(crate) fn of_gap(node: &Integration, missing: Option<MissingEvents>) -> Option<Record> {
    let groups = node.replication.groups();
    let name = groups.name_of(groups.me())?;
    let message = event_message(EventsGap::TOPIC, EventsGap { node: &name.0, missing }.to_json());
    Some(new_record(wall_clock().unix_ms(), ClientId::new(GAP_CLIENT_ID).ok()?, ("", ""), message))
}

fn new_record(unix_ms: u64, client_id: ClientId, (username, address): (&str, &str), message: Message) -> Record {
    let id = MessageId::new(unix_ms, rand::random(), rand::random());
    Record { id, client_id, username: username.into(), address: address.into(), message: Arc::new(message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_feed_entry_has_one_id_of_its_own() {
        let id = |(partition, index, ordinal)| {
            entry_id(7, PartitionId(partition), FeedPosition { index: rollcall_types::LogIndex(index), ordinal })
        };
        let ids = [(0, 0, 0), (0, 0, 0), (1, 0, 0), (0, 1, 0), (0, 0, 1)].map(id);
        assert_eq!(ids.map(|one| ids.iter().filter(|other| **other == one).count()), [2, 2, 1, 1, 1]);
    }
}
