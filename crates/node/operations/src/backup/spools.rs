//! Chooses the inbox groups for the spooled records of a backup.

use crate::backup::integrations::resources;
use rollcall_cluster::RestoreStep;
use rollcall_inbox::{SpoolChange, SpoolId};
use rollcall_integration::source_client_id;
use rollcall_raft::SpoolPart;
use rollcall_resources::{ResourceKind as _, SinkKind, integration::decode_record};
use rollcall_types::{ClientId, InboxGroup, partition_of};
use std::{collections::BTreeMap, sync::Arc};

pub(super) struct SpoolRestore {
    partitions: u16,
    /// The client id whose group stores all records of a sink, for the sinks that have one.
    pinned: BTreeMap<Arc<str>, ClientId>,
    /// The number of records that each spool has been given. It depends only on the file, so a restore can resume.
    counts: BTreeMap<(InboxGroup, SpoolId), u64>,
}

impl SpoolRestore {
    pub(super) fn new(steps: &[RestoreStep], partitions: u16) -> Self {
        let sinks = resources(steps).filter(|(key, _)| key.kind == SinkKind::PATH).filter_map(|(key, resource)| {
            Some((key.name.clone(), serde_json::from_str(&resource.content.body.0).ok()?))
        });

        let sinks = SinkKind::compile(sinks.collect());
        let pinned = sinks.iter().filter_map(|(name, sink)| Some((name.clone(), sink.pinned_to(name)?))).collect();
        SpoolRestore { partitions, pinned, counts: BTreeMap::new() }
    }

    /// Each record goes to the group that gets the later records of its publisher, so that they stay in order.
    pub(super) fn changes(&mut self, SpoolPart { spool, records }: SpoolPart) -> Vec<(InboxGroup, SpoolChange)> {
        let owner = match &spool {
            SpoolId::Source(name) | SpoolId::SourceDeadLetters(name) => source_client_id(name),
            SpoolId::Sink(name) | SpoolId::DeadLetters(name) => self.pinned.get(name).cloned(),
            _ => None,
        };

        let mut by_group = BTreeMap::<InboxGroup, Vec<_>>::new();
        for record in records {
            let client_id = owner.clone().or_else(|| Some(decode_record(&record)?.client_id));
            let partition = partition_of(client_id.as_ref().map_or("", ClientId::as_str), self.partitions);
            by_group.entry(InboxGroup::for_partition(partition)).or_default().push(Arc::new(record));
        }

        let change = |(group, records): (InboxGroup, Vec<_>)| {
            let count = self.counts.entry((group, spool.clone())).or_default();
            let first = *count;

            *count += records.len() as u64;
            (group, SpoolChange::Restore { spool: spool.clone(), first, records })
        };
        by_group.into_iter().map(change).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_broker::event_message;
    use rollcall_resources::integration::encode_record;
    use rollcall_types::{MessageId, Record};

    #[test]
    fn records_follow_their_publisher_and_are_numbered_per_group() {
        let record = |client_id: &str| {
            encode_record(&Record {
                id: MessageId::new(1, 2, 3),
                client_id: ClientId::new(client_id).unwrap(),
                username: "".into(),
                address: "".into(),
                message: Arc::new(event_message("t", String::new())),
            })
        };

        let group_of = |client_id: &str| InboxGroup::for_partition(partition_of(client_id, 6));
        let other = (0..).map(|number| format!("c{number}")).find(|id| group_of(id) != group_of("a")).unwrap();
        let mut restore = SpoolRestore::new(&[], 6);
        let mut place = |ids: &[&str]| {
            let part =
                SpoolPart { spool: SpoolId::Sink("s".into()), records: ids.iter().map(|id| record(id)).collect() };
            let range = |(group, change)| match change {
                SpoolChange::Restore { first, records, .. } => (group, first..first + records.len() as u64),
                other => panic!("{other:?}"),
            };
            restore.changes(part).into_iter().map(range).collect::<BTreeMap<_, _>>()
        };

        assert_eq!(place(&["a", &other, "a"]), [(group_of("a"), 0..2), (group_of(&other), 0..1)].into());
        assert_eq!(place(&["a"]), [(group_of("a"), 2..3)].into());
    }
}
