//! The parts of a restore that concern sinks and sources.

use rollcall_cluster::{ResourceBody, ResourceKey, RestoreStep, RestoredItem, StoredResource};
use rollcall_contracts::{EventKind, RestoreError};
use rollcall_inbox::ResyncKind;
use rollcall_resources::{
    ResourceKind as _, RuleKind, SinkKind, SourceKind,
    integration::{RuleSettings, sinks_of_event},
};
use rollcall_types::BackupId;
use serde_json::{Map, Value};
use std::sync::Arc;

pub(super) fn resources(steps: &[RestoreStep]) -> impl Iterator<Item = (&ResourceKey, &StoredResource)> {
    let items = steps.iter().flat_map(|step| match step {
        RestoreStep::Accounts { items, .. } => items.as_slice(),
        _ => &[],
    });

    items.filter_map(|item| match item {
        RestoredItem::Resource(key, resource) => Some((key, resource)),
        _ => None,
    })
}

/// Returns the sinks that need this resync, also through a disabled rule.
pub(super) fn sinks_to_resync(steps: &[RestoreStep], kind: ResyncKind) -> Vec<Arc<str>> {
    let event = match kind {
        // Only a disconnect can correct a status, because a restore leaves every client offline.
        ResyncKind::Statuses => EventKind::Disconnected,
        ResyncKind::Alerts => EventKind::AlertRaised,
        ResyncKind::Wills | ResyncKind::GapNotice => return Vec::new(),
    };

    let rules = resources(steps).filter(|(key, _)| key.kind == RuleKind::PATH).filter_map(|(key, resource)| {
        let rule: RuleSettings = serde_json::from_str(&resource.content.body.0).ok()?;
        Some((key.name.as_str().to_owned(), RuleSettings { enabled: true, ..rule }))
    });

    sinks_of_event(RuleKind::compile(rules.collect()).iter(), event).into_iter().collect()
}

/// Returns a warning for each sink that exports device status, because no resync covers clients that the backup lacks.
pub(super) fn status_warnings(steps: &[RestoreStep], restored_at_ms: u64) -> Vec<String> {
    let warning = |sink: Arc<str>| {
        format!(
            "devices that first connected after the backup may stay online in the target of sink {sink}. \
             Treat a status with a timestamp below {restored_at_ms} as offline, \
             or correct it with `rollcall sinks resync {sink} CLIENT_ID...`"
        )
    };

    sinks_to_resync(steps, ResyncKind::Statuses)
        .into_iter()
        .filter(|sink| !is_status_table(steps, sink))
        .map(warning)
        .collect()
}

/// Such a sink finds the missing clients in its table.
fn is_status_table(steps: &[RestoreStep], sink: &str) -> bool {
    let found = resources(steps).find(|(key, _)| **key == ResourceKey::new(SinkKind::PATH, sink));
    let body = found.and_then(|(_, resource)| serde_json::from_str::<Value>(&resource.content.body.0).ok());
    body.is_some_and(|body| body["online_column"].is_string())
}

/// Returns further steps that replace each sink and source with a disabled one. The backup's own steps stay as they
/// are, because an interrupted restore may already have staged them.
pub(super) fn disabling_steps(backup: BackupId, steps: &[RestoreStep]) -> Result<Vec<RestoreStep>, RestoreError> {
    let connectors = resources(steps).filter(|(key, _)| key.kind == SinkKind::PATH || key.kind == SourceKind::PATH);
    let mut added = Vec::new();
    for ((key, resource), number) in connectors.zip(steps.len() as u32..) {
        let mut body: Map<String, Value> =
            serde_json::from_str(&resource.content.body.0).map_err(|_| RestoreError::Damaged)?;
        body.insert("enabled".to_owned(), false.into());

        let mut resource = resource.clone();
        resource.content.body = ResourceBody(Value::Object(body).to_string().into());
        added.push(RestoreStep::Accounts {
            backup,
            number,
            items: vec![RestoredItem::Resource(key.clone(), resource)],
        });
    }

    Ok(added)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::ResourceContent;
    use std::collections::BTreeSet;

    const BACKUP: BackupId = BackupId([7; 16]);

    fn step(number: u32, kind: &str, body: &str) -> RestoreStep {
        let content = ResourceContent { body: ResourceBody(body.into()), uses: BTreeSet::new(), format: 7 };
        let item = RestoredItem::Resource(ResourceKey::new(kind, "a"), StoredResource { content, tag: 1, revision: 1 });
        RestoreStep::Accounts { backup: BACKUP, number, items: vec![item] }
    }

    #[test]
    fn only_sinks_and_sources_are_disabled_and_they_keep_their_secrets() {
        let steps =
            [step(0, "rules", "{}"), step(1, "sinks", r#"{"enabled":true,"token":"t"}"#), step(2, "sources", "{}")];
        let expected =
            [step(3, "sinks", r#"{"enabled":false,"token":"t"}"#), step(4, "sources", r#"{"enabled":false}"#)];
        assert_eq!(disabling_steps(BACKUP, &steps).unwrap(), expected);
    }

    #[test]
    fn a_sink_for_disconnects_gets_a_resync_and_a_sink_for_connects_does_not() {
        let steps = [
            step(0, "rules", r#"{"sql":"SELECT * FROM '$events/client_connected'","sinks":["on"]}"#),
            step(1, "rules", r#"{"sql":"SELECT * FROM '$events/client_disconnected'","sinks":["off"]}"#),
        ];
        assert_eq!(sinks_to_resync(&steps, ResyncKind::Statuses), [Arc::<str>::from("off")]);
    }

    #[test]
    fn only_a_sink_with_statuses_gets_a_warning_with_the_time_and_the_remedy() {
        let steps = [
            step(0, "rules", r#"{"sql":"SELECT * FROM '$events/+'","sinks":["status"]}"#),
            step(1, "rules", r#"{"sql":"SELECT * FROM 'sensors/+'","sinks":["data"]}"#),
        ];
        let warnings = status_warnings(&steps, 1234);
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].contains("below 1234") && warnings[0].contains("rollcall sinks resync status"));
    }
}
