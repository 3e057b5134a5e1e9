//! Exports the current status of clients again, to a sink that may hold an outdated one.
//!
//! Requests and progress are in the inbox group's state. The statuses come from the client records and not from the feed,
//! whose length is limited. The task that exports the feed stores them, so they are in order with its events.

mod page;
mod resyncer;

pub(crate) use resyncer::{PAGE_INTERVAL, Resyncer};

use crate::Integration;
use rollcall_contracts::{EventKind, InboxLog as _, integration::IntegrationError};
use rollcall_inbox::{InboxMaintenance, Outcome, RESYNC_FORMAT, ResyncAction, ResyncUpdate, SpoolChange};
use rollcall_types::{ClientId, InboxGroup, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(crate) fn status_topics() -> [&'static str; 2] {
    [EventKind::Connected.topic(), EventKind::Disconnected.topic()]
}

/// Returns the sinks that get both connects and disconnects. Returns none while the cluster cannot store resyncs.
pub(crate) fn status_sinks(node: &Integration) -> BTreeSet<Arc<str>> {
    if !node.replication.groups().can_write_format(RESYNC_FORMAT) {
        return BTreeSet::new();
    }
    let rules = node.rules.load();
    let [connects, disconnects] = status_topics().map(|topic| {
        let selecting = rules.iter().filter(|rule| rule.statement.matches_topic(topic));
        selecting.flat_map(|rule| rule.sinks.iter().cloned()).collect::<BTreeSet<_>>()
    });
    &connects & &disconnects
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

/// Starts a resync of these clients, or of all if the list is empty.
pub(crate) async fn request(node: &Integration, sink: &str, client_ids: Vec<ClientId>) -> Result<(), IntegrationError> {
    if !node.sinks.load().contains_key(sink) {
        return Err(IntegrationError::NotFound);
    }
    if !node.replication.groups().can_write_format(RESYNC_FORMAT) {
        return Err(IntegrationError::FormatNotAdopted);
    }
    if !status_sinks(node).contains(sink) {
        return Err(IntegrationError::NoStatusRule);
    }
    let mut updates = requests_for(node, sink, client_ids);
    if updates.is_empty() {
        let request = |partition| ResyncUpdate { partition, sink: sink.into(), action: ResyncAction::RequestAll };
        updates.extend((0..node.replication.groups().topology().partitions).map(PartitionId).map(request));
    }
    for update in updates {
        propose(node, update).await?.then_some(()).ok_or(IntegrationError::Unavailable)?;
    }
    Ok(())
}

/// Returns false if too many listed clients are waiting already.
pub(crate) async fn propose(node: &Integration, update: ResyncUpdate) -> Result<bool, IntegrationError> {
    let group = InboxGroup::for_partition(update.partition);
    let change = InboxMaintenance::Spool(Box::new(SpoolChange::Resync { with: None, updates: vec![update] }));
    let outcome = node.replication.inboxes().propose_maintenance(group, change).await;
    outcome.map(|outcome| outcome == Outcome::Done).map_err(|_| IntegrationError::Unavailable)
}
