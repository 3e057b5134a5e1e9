//! Exports the current status of clients, their last wills or their open alerts again to a sink that may have missed events.
//!
//! Requests and progress are in the inbox group's state. The statuses come from the client records and not from the feed,
//! whose length is limited. The task that exports the feed stores them, so they are in order with its events.

mod hold;
pub(crate) mod initial_load;
mod missed;
mod resyncer;
mod status_rules;
pub(crate) mod triggers;

pub(crate) use hold::ResyncHold;
pub(crate) use missed::MissedEntries;
pub(crate) use resyncer::{PAGE_INTERVAL, Resyncer};
pub(crate) use status_rules::StatusRules;

use crate::{Integration, leader::GroupLeader};
use rollcall_contracts::{EventKind, EventsGap, InboxLog as _, RESYNC_PROPERTY};
use rollcall_inbox::{InboxMaintenance, Outcome, ResyncAction, ResyncKind, ResyncUpdate, SpoolChange};
use rollcall_resources::integration::{DeadLetter, IntegrationError, decode_record, sinks_of_event, status_sinks_of};
use rollcall_types::{ClientId, EncodedRecord, InboxGroup, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(crate) fn status_topics() -> [&'static str; 2] {
    [EventKind::Connected.topic(), EventKind::Disconnected.topic()]
}

/// Returns the sinks that get both connects and disconnects.
pub(crate) fn status_sinks(node: &Integration) -> BTreeSet<Arc<str>> {
    status_sinks_of(&node.rules.load())
}

/// Returns the sinks that get any of the events that this kind of resync repeats.
fn eligible_sinks(node: &Integration, kind: ResyncKind) -> BTreeSet<Arc<str>> {
    let rules = node.rules.load_full();
    let sinks_of = |event| sinks_of_event(rules.iter(), event);
    match kind {
        ResyncKind::Statuses => &sinks_of(EventKind::Connected) | &sinks_of(EventKind::Disconnected),
        ResyncKind::Alerts => sinks_of(EventKind::AlertRaised),
        // A will can have any topic.
        ResyncKind::Wills => rules.iter().flat_map(|rule| rule.sinks.iter().cloned()).collect(),
        ResyncKind::GapNotice => {
            let selecting = rules.iter().filter(|rule| rule.statement.matches_topic(EventsGap::TOPIC));
            selecting.flat_map(|rule| rule.sinks.iter().cloned()).collect()
        }
    }
}

/// Returns the clients of the connects and disconnects among the dead letters. Those of a resync count only if they are
/// retried. Otherwise a status that the target always rejects would return without end.
pub(crate) fn clients_of(letters: &[EncodedRecord], is_retry: bool) -> Vec<ClientId> {
    let records = letters.iter().filter_map(|letter| decode_record(&DeadLetter::decode(letter)?.record));
    records
        .filter(|record| status_topics().contains(&record.message.topic.as_str()))
        .filter(|record| is_retry || record.message.properties.user.iter().all(|(name, _)| name != RESYNC_PROPERTY))
        .map(|record| record.client_id)
        .collect()
}

/// Returns one request for each partition that has some of these clients.
pub(crate) fn requests_for(node: &Integration, sink: &str, client_ids: Vec<ClientId>) -> Vec<ResyncUpdate> {
    let mut by_partition: BTreeMap<PartitionId, Vec<ClientId>> = BTreeMap::new();
    for client_id in client_ids {
        by_partition.entry(node.replication.groups().partition_of(&client_id)).or_default().push(client_id);
    }
    let request = |(partition, ids)| ResyncUpdate { partition, sink: sink.into(), action: ResyncAction::Request(ids) };
    by_partition.into_iter().map(request).collect()
}

/// Returns the requests for a scan of each partition that the leader's group exports.
fn scans_of_group(leader: &GroupLeader, sink: &Arc<str>) -> Vec<ResyncUpdate> {
    let partitions = (0..leader.node.replication.groups().topology().partitions).map(PartitionId);
    let own = partitions.filter(|one| InboxGroup::for_partition(*one) == leader.group);
    own.map(|partition| ResyncUpdate { partition, sink: sink.clone(), action: ResyncAction::RequestAll }).collect()
}

/// Starts a resync of these clients, or of all if the list is empty.
pub(crate) async fn request(node: &Integration, sink: &str, client_ids: Vec<ClientId>) -> Result<(), IntegrationError> {
    if !node.sinks.load().contains_key(sink) {
        return Err(IntegrationError::NotFound);
    }

    let kinds =
        Vec::from_iter(ResyncKind::OF_STATE.into_iter().filter(|kind| eligible_sinks(node, *kind).contains(sink)));
    if kinds.is_empty() {
        return Err(IntegrationError::NoStatusRule);
    }

    let mut updates = Vec::new();
    for key in kinds.into_iter().map(|kind| kind.key(sink)) {
        updates.extend(requests_for(node, &key, client_ids.clone()));
        if client_ids.is_empty() {
            let request = |partition| ResyncUpdate { partition, sink: key.clone(), action: ResyncAction::RequestAll };
            updates.extend((0..node.replication.groups().topology().partitions).map(PartitionId).map(request));
        }
    }

    for update in updates {
        propose(node, update).await?.then_some(()).ok_or(IntegrationError::Unavailable)?;
    }

    Ok(())
}

/// Returns false if too many listed clients are waiting already.
async fn propose(node: &Integration, update: ResyncUpdate) -> Result<bool, IntegrationError> {
    let group = InboxGroup::for_partition(update.partition);
    let change = InboxMaintenance::Spool(Box::new(SpoolChange::Resync { with: None, updates: vec![update] }));
    let outcome = node.replication.inboxes().propose_maintenance(group, change).await;
    outcome.map(|outcome| outcome == Outcome::Done).map_err(|_| IntegrationError::Unavailable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_broker::event_message;
    use rollcall_resources::integration::encode_record;
    use rollcall_types::{MessageId, Record};

    fn letter(client_id: &str, topic: &str, property: &str) -> EncodedRecord {
        let mut message = event_message(topic, String::new());
        message.properties.user.push((property.to_owned(), "true".to_owned()));

        let record = Record {
            id: MessageId::new(1, 2, 3),
            client_id: ClientId::new(client_id).unwrap(),
            username: "".into(),
            address: "".into(),
            message: Arc::new(message),
        };

        DeadLetter { failed_at_ms: 1, reason: String::new(), record: encode_record(&record) }.encode()
    }

    #[test]
    fn a_dead_letter_of_a_resync_causes_another_only_if_it_is_retried() {
        let topic = EventKind::Connected.topic();
        let letters = [letter("a", topic, "other"), letter("b", topic, RESYNC_PROPERTY), letter("c", "data", "other")];
        let ids = ["a", "b"].map(|id| ClientId::new(id).unwrap());
        assert_eq!(clients_of(&letters, false), ids[..1]);
        assert_eq!(clients_of(&letters, true), ids);
    }
}
