//! Computes what the rules would send to a status table, without counting or storing anything.

use super::Comparison;
use crate::feed_records;
use rollcall_connectors::postgres::ExpectedRows;
use rollcall_presence::{FeedEntry, LastTransitions};
use rollcall_raft::is_device;
use rollcall_resources::integration::{CompiledRule, RecordFields, RuleOutput};
use rollcall_types::{ClientId, MessageId, PartitionId, Record};
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc};

/// Over a year, and changes every unit of a time.
const VARIANT_OFFSET_MS: u64 = 400 * 86_400_000 + 3_661_001;

/// The clients that the rules select, in the order of their rows.
#[derive(Default)]
pub(super) struct Page {
    pub(super) clients: Vec<Arc<FeedEntry>>,
    pub(super) rows: ExpectedRows,
}

impl Comparison<'_> {
    fn is_own(&self, rule: &CompiledRule) -> bool {
        rule.sinks.contains(self.name)
    }

    pub(super) fn page_of(&self, partition: PartitionId, found: &LastTransitions) -> Page {
        let mut page = Page::default();
        let mut sampled = BTreeSet::new();

        // A rule for other topics may have written newer values to the other columns.
        let has_one_source =
            self.leader.node.rules.load().iter().all(|one| !self.is_own(one) || selects_only_status(one));
        for last in found.clients.iter().filter_map(|(_, last)| last.as_ref()) {
            let Some((event, output)) = self.row_of(partition, last) else { continue };
            if has_one_source && sampled.insert(event.message.topic.clone()) {
                let resync = feed_records::of_status(&self.leader.node, partition, &last.client_id, Some(last));
                let others = [variant_of(&event), resync].into_iter().filter_map(|one| self.output_of(&one?, ""));
                page.rows.variants.extend(others.map(|other| [output.clone(), other]));
            }

            page.clients.push(last.clone());
            page.rows.records.push(output);
        }

        page
    }

    /// Returns a client's last event and the sink's record for it, if the rules select it.
    pub(super) fn row_of(&self, partition: PartitionId, last: &FeedEntry) -> Option<(Record, Record)> {
        is_device(&last.client_id).then_some(())?;
        let event = feed_records::of_entry(&self.leader.node, partition, last)?;
        let output = self.output_of(&event, &self.node_name())?;
        Some((event, output))
    }

    /// Returns the sink's record for a client that the cluster does not know.
    pub(super) fn row_of_unknown(&self, key: &str) -> Option<Record> {
        let node = &self.leader.node;
        let client_id = ClientId::new(key).ok()?;
        let event =
            feed_records::of_status(node, node.replication.groups().partition_of(&client_id), &client_id, None)?;
        self.output_of(&event, &self.node_name())
    }

    fn node_name(&self) -> String {
        let groups = self.leader.node.replication.groups();
        groups.name_of(groups.me()).map(|name| name.0).unwrap_or_default()
    }

    /// Of several outputs, the last one is written last.
    fn output_of(&self, event: &Record, node: &str) -> Option<Record> {
        let rules = self.leader.node.rules.load();
        let fields = RecordFields::new(event).on_node(node);
        let own = rules.iter().filter(|rule| self.is_own(rule) && rule.statement.matches_topic(&event.message.topic));
        let output = own.rev().find_map(|rule| match rule.statement.evaluate(&fields).ok()? {
            RuleOutput::Unchanged => Some(event.clone()),
            output => Some(with_payload(event, output.payloads().pop()?)),
        })?;

        self.sink.render(output).ok().map(|(_, _, record)| record)
    }
}

fn selects_only_status(rule: &CompiledRule) -> bool {
    rule.statement.filters().all(|filter| crate::resync::status_topics().contains(&filter))
}

fn with_payload(record: &Record, payload: Vec<u8>) -> Record {
    let mut record = record.clone();
    Arc::make_mut(&mut record.message).payload = payload;
    record
}

/// Changes all fields that can differ between two exports of one status. A removed node has no name.
fn variant_of(event: &Record) -> Option<Record> {
    let mut fields: Value = serde_json::from_slice(&event.message.payload).ok()?;
    for name in ["timestamp", "index", "ordinal"] {
        fields[name] = json!(fields[name].as_u64()?.saturating_add(VARIANT_OFFSET_MS));
    }
    fields["node"] = json!("");
    let id = MessageId::new(event.id.time().unix_ms() + VARIANT_OFFSET_MS, 0, 0);
    Some(Record { id, ..with_payload(event, fields.to_string().into_bytes()) })
}
