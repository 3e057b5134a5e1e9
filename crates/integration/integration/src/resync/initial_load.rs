//! Requests a scan of all clients for a sink with `initial_load`, once for each destination and set of status rules.

use super::{eligible_sinks, scans_of_group};
use crate::{Integration, leader::GroupLeader, shared::CHECK_INTERVAL};
use futures_util::future::try_join_all;
use rollcall_contracts::InboxLog as _;
use rollcall_inbox::{InboxQueryResponse, Query, ResyncKind, SpoolChange};
use rollcall_resources::integration::{CompiledRule, CompiledSink, IntegrationError};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

/// Lets the node that has a sink's only connection apply the same settings.
const PINNED_DELAY: Duration = Duration::from_secs(2);

/// Returns `None` if there is nothing to load. The result is stored, so a change to its input repeats every load.
fn fingerprint(name: &str, sink: &CompiledSink, rules: &[CompiledRule]) -> Option<u64> {
    let destination = &sink.load_destination.as_ref()?.0;
    let own = rules.iter().filter(|rule| rule.sinks.iter().any(|sink| &**sink == name) && rule.selects_status());
    let statements: Vec<_> = own.map(|rule| (&rule.sql, rule.dialect)).collect();
    (!statements.is_empty()).then(|| xxh3_64(json!([destination, statements]).to_string().as_bytes()))
}

/// Runs in the task that delivers with these settings, so that no page goes to the previous destination.
pub(crate) async fn run(leader: &GroupLeader, name: &Arc<str>, sink: &CompiledSink) {
    if sink.load_destination.is_some() && sink.pinned_to(name).is_some() {
        sleep(PINNED_DELAY).await;
    }

    let stored = || leader.inspect(|spools| spools.initial_load(name));
    while sink.load_destination.is_some() || stored().is_some() {
        let wanted = fingerprint(name, sink, &leader.node.rules.load_full());
        if wanted != stored() {
            let scans = if wanted.is_some() { scans_of_group(leader, name) } else { Vec::new() };
            leader.try_change(SpoolChange::InitialLoad(name.clone(), wanted).with_resyncs(scans)).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Like [`is_loading`], for the leader's own group.
pub(crate) fn is_group_loading(leader: &GroupLeader, name: &str, sink: &CompiledSink) -> bool {
    let wanted = fingerprint(name, sink, &leader.node.rules.load_full());
    leader.inspect(|spools| spools.initial_load(name) != wanted || spools.resyncs().has_sink(name))
}

/// Returns true if an initial load or a resync has more records to add.
pub(crate) async fn is_loading(node: &Integration, name: &str, sink: &CompiledSink) -> Result<bool, IntegrationError> {
    let groups = node.replication.groups();
    let mut queries = Vec::new();
    for kind in ResyncKind::ALL {
        if eligible_sinks(node, kind).contains(name) {
            let wanted = fingerprint(name, sink, &node.rules.load_full()).filter(|_| kind == ResyncKind::Statuses);
            let query = |group| node.replication.inboxes().query(group, Query::IsLoading(kind.key(name), wanted));
            queries.extend(groups.inbox_groups().map(query));
        }
    }

    let responses = try_join_all(queries).await.map_err(|_| IntegrationError::Unavailable)?;
    Ok(responses.iter().any(|(_, response)| matches!(response, InboxQueryResponse::HasResync(true))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_resources::{ResourceKind as _, RuleKind, SinkKind};
    use serde_json::{Value, from_value};

    const STATUS: &str = "SELECT * FROM '$events/client_connected'";
    const DATA: &str = "SELECT * FROM 'data'";

    fn fingerprint_with(field: &str, value: Value, statements: &[&str]) -> Option<u64> {
        let mut sink = json!({"type": "http", "url": "http://127.0.0.1/a", "initial_load": true});
        sink[field] = value;
        let sinks = SinkKind::compile(vec![("out".to_owned(), from_value(sink).unwrap())]);
        let rule = |sql: &&str| (String::new(), from_value(json!({"sql": sql, "sinks": ["out"]})).unwrap());
        fingerprint("out", &sinks["out"], &RuleKind::compile(statements.iter().map(rule).collect()))
    }

    #[test]
    fn only_another_destination_or_status_rule_repeats_the_load() {
        let first = fingerprint_with("enabled", json!(true), &[STATUS]).unwrap();
        assert_eq!(fingerprint_with("enabled", json!(false), &[STATUS, DATA]), Some(first));
        assert_ne!(fingerprint_with("url", json!("http://127.0.0.1/b"), &[STATUS]).unwrap(), first);
        assert_ne!(fingerprint_with("enabled", json!(true), &["SELECT * FROM '$events/+'"]).unwrap(), first);
        assert_eq!(fingerprint_with("enabled", json!(true), &[DATA]), None);
        assert_eq!(fingerprint_with("initial_load", json!(false), &[STATUS]), None);
    }
}
