//! Collects what sinks miss of one partition's feed, and requests the resyncs that replace it.

use super::eligible_sinks;
use crate::Integration;
use rollcall_inbox::{Export, ResyncAction, ResyncKind, ResyncUpdate, SpoolId};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::{ClientId, FeedPosition, PartitionId, formats};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The clients of the entries that full spools have dropped, by kind and sink.
#[derive(Default)]
pub(crate) struct MissedEntries(BTreeMap<(ResyncKind, Arc<str>), BTreeSet<ClientId>>);

impl MissedEntries {
    /// Adds the drops among the records of an entry. Returns the bytes that they add to the requests.
    pub(crate) fn add(&mut self, entry: &FeedEntry, exports: &[Export]) -> usize {
        let kind = match entry.transition {
            Transition::Connected | Transition::Disconnected(_) => ResyncKind::Statuses,
            Transition::WillDue(_) | Transition::WillReissued(_) => ResyncKind::Wills,
            Transition::Alert(_) => ResyncKind::Alerts,
        };

        let is_new =
            |sink: &&Arc<str>| self.0.entry((kind, (*sink).clone())).or_default().insert(entry.client_id.clone());
        full_sinks(exports).filter(is_new).count() * entry.client_id.as_str().len()
    }

    /// Adds the drops among the records of a gap notice.
    pub(crate) fn add_notice(&mut self, exports: &[Export]) {
        for sink in full_sinks(exports) {
            self.0.entry((ResyncKind::GapNotice, sink.clone())).or_default();
        }
    }

    /// All of the entries follow the position `after`.
    pub(crate) fn into_requests(
        self,
        node: &Integration,
        partition: PartitionId,
        after: FeedPosition,
    ) -> Vec<ResyncUpdate> {
        if self.0.is_empty() {
            return Vec::new();
        }

        let notified = BTreeSet::from_iter(self.0.keys().map(|(_, sink)| (ResyncKind::GapNotice, sink.clone())));
        let notices = notified.into_iter().map(|key| (key, ResyncAction::RequestAll));

        // The events of an alert about a group do not name the row under which it is open.
        let repetitions = self.0.into_iter().map(|(key, clients)| match key.0 {
            ResyncKind::Alerts | ResyncKind::GapNotice => (key, ResyncAction::RequestAll),
            _ => (key, ResyncAction::Request(Vec::from_iter(clients))),
        });

        let resynced = ResyncKind::ALL.map(|kind| resynced_sinks(node, kind));
        let requests = notices.chain(repetitions).filter(|((kind, sink), _)| resynced[*kind as usize].contains(sink));
        requests.flat_map(|((kind, sink), action)| updates(partition, kind, &sink, action, after)).collect()
    }

    /// A gap in the feed may have held entries of any client. Its notice is exported in its place.
    pub(crate) fn requests_after_gap(
        node: &Integration,
        partition: PartitionId,
        after: FeedPosition,
    ) -> Vec<ResyncUpdate> {
        let kinds = [ResyncKind::Statuses, ResyncKind::Alerts, ResyncKind::Wills].into_iter();
        let resyncs = kinds.flat_map(|kind| resynced_sinks(node, kind).into_iter().map(move |sink| (kind, sink)));

        resyncs.flat_map(|(kind, sink)| updates(partition, kind, &sink, ResyncAction::RequestAll, after)).collect()
    }
}

fn updates(
    partition: PartitionId,
    kind: ResyncKind,
    sink: &str,
    request: ResyncAction,
    after: FeedPosition,
) -> Vec<ResyncUpdate> {
    let bound = (kind == ResyncKind::Wills).then_some(ResyncAction::MissedAfter(after));
    let actions = [request].into_iter().chain(bound);

    actions.map(|action| ResyncUpdate { partition, sink: kind.key(sink), action }).collect()
}

fn full_sinks(exports: &[Export]) -> impl Iterator<Item = &Arc<str>> {
    let dropped = exports.iter().flat_map(|export| &export.dropped);
    dropped.filter_map(|spool| if let SpoolId::Sink(name) = spool { Some(name) } else { None })
}

/// Returns the sinks that get this resync when they have missed something.
fn resynced_sinks(node: &Integration, kind: ResyncKind) -> BTreeSet<Arc<str>> {
    let is_storable =
        kind == ResyncKind::Statuses || node.replication.groups().can_write_format(formats::REPEATED_WILLS);
    if is_storable { eligible_sinks(node, kind) } else { BTreeSet::new() }
}
