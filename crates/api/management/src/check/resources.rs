//! Finds the resources that mislead, and the data that a change of resources cuts off or deletes.

use super::{ChangeSet, Live, QUERIES_IN_FLIGHT_MAX, change_set::Versions, not_checked, patterns, quoted};
use crate::webhook_parts::has_webhook;
use futures_util::{StreamExt as _, stream};
use rollcall_api_model::{ChangeFinding, RECORDS_DISCARDED};
use rollcall_cluster::{ResourceKey, Resources};
use rollcall_resources::{
    AlertRuleKind, DynResourceKind, FleetKind, HistoryKind, ResourceKind as _, ResourceSnapshot, RuleKind, SinkKind,
    SourceKind,
    integration::{Health, IntegrationAdmin, IntegrationError},
};
use serde_json::Value;
use std::collections::BTreeSet;

/// A connected sink with less lag is expected to deliver its records once its rules are gone.
const LAG_MS_MAX: u64 = 10_000;
/// These select clients, except in sinks and sources.
const SELECTOR_FIELDS: [&str; 9] = [
    "client_id",
    "client_ids",
    "client_id_pattern",
    "username",
    "usernames",
    "username_prefix",
    "condition.client_id",
    "condition.username",
    "condition.topic",
];

pub(super) fn about(key: &ResourceKey, code: &str, message: impl Into<String>) -> ChangeFinding {
    ChangeFinding::warning(code, &key.kind, &key.name, message)
}

pub(super) fn body_of(resources: &Resources, key: &ResourceKey) -> Option<Value> {
    serde_json::from_str(&resources.get(key)?.content.body.0).ok()
}

pub(super) fn of_settings(changes: &ChangeSet) -> Vec<ChangeFinding> {
    let after = &changes.resources.after;
    let snapshot = ResourceSnapshot::new(after.clone());
    let mut findings = Vec::new();
    for key in &changes.resource_keys {
        findings.extend(of_stopped_rule(changes, key));
        let Some((kind, stored)) = DynResourceKind::find(&key.kind).zip(after.get(key)) else { continue };
        let warnings = (kind.warnings)(&key.name, &stored.content.body, &snapshot);
        findings.extend(warnings.into_iter().map(|one| about(key, one.code, one.message).in_field(&one.field)));

        let Some(body) = body_of(after, key).filter(|_| kind.secret_fields.is_empty()) else { continue };
        for field in SELECTOR_FIELDS {
            let value = field.split('.').fold(&body, |value, name| &value[name]);
            let mut values = value.as_array().into_iter().flatten().chain([value]);
            findings.extend(values.find_map(|value| patterns::of_text(&key.kind, &key.name, field, value.as_str()?)));
        }
    }

    findings
}

fn of_stopped_rule(changes: &ChangeSet, key: &ResourceKey) -> Option<ChangeFinding> {
    let sinks = |resources: &Resources| -> BTreeSet<String> {
        let is_on = key.kind == RuleKind::PATH && body_of(resources, key).is_some_and(|body| body["enabled"] != false);
        let used = resources.get(key).filter(|_| is_on).into_iter().flat_map(|stored| &stored.content.uses);
        used.map(|sink| sink.name.clone()).collect()
    };
    let lost = &sinks(&changes.resources.before) - &sinks(&changes.resources.after);
    (!lost.is_empty()).then(|| about(key, "rule_stopped", format!("no longer sends records to {}", quoted(&lost))))
}

pub(super) async fn of_deletions(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let mut checks = Vec::new();
    for key in &changes.resource_keys {
        let Some(body) = body_of(&changes.resources.before, key) else { continue };
        // Any edit of an alert rule can clear its alerts.
        let is_replaced = |after: Value| key.kind == AlertRuleKind::PATH && after != body;
        if body_of(&changes.resources.after, key).is_none_or(is_replaced) {
            checks.push(of_deletion(live, changes, key, body));
        }
    }

    let found: Vec<_> = stream::iter(checks).buffered(QUERIES_IN_FLIGHT_MAX).collect().await;
    found.into_iter().flatten().collect()
}

fn without_thresholds(mut rule: Value) -> Value {
    for field in ["for_s", "disconnects", "window_s", "below_percent"] {
        rule.as_object_mut().map(|fields| fields.remove(field));
    }

    rule
}

async fn of_deletion(live: &Live, changes: &ChangeSet, key: &ResourceKey, body: Value) -> Option<ChangeFinding> {
    let (code, what, fate, count) = match key.kind.as_str() {
        HistoryKind::PATH => {
            return Some(about(key, "history_deleted", "turning the history off deletes its messages and connections"));
        }
        SinkKind::PATH | SourceKind::PATH => return of_backlog(live, changes, key).await,
        FleetKind::PATH => {
            let counts = live.query(live.deps.fleets.summary(&key.name)).await.and_then(|fleet| fleet.counts);
            let fate = "are forgotten when their records expire, unless another fleet has them";
            ("devices_forgotten", "its offline devices", fate, counts.map(|counts| counts.offline))
        }
        AlertRuleKind::PATH => {
            let fleet = live.query(live.deps.fleets.summary(body["fleet"].as_str()?)).await;
            let open = fleet.map(|fleet| {
                fleet.rules.get(&key.name).map_or(0, |rule| rule.device_alerts.open + rule.fleet_alerts.open)
            });
            let Versions { before, after } = &changes.resources;
            let fate = if has_webhook(before, &key.name) && !has_webhook(after, &key.name) {
                "are cleared, but its webhook is not notified"
            } else if body_of(after, key).is_some_and(|edited| without_thresholds(edited) == without_thresholds(body)) {
                "stay open if they still hold"
            } else if after.get(key).is_some() {
                "are cleared, and raised again if they still apply"
            } else {
                "are cleared"
            };

            ("alerts_cleared", "its open alerts", fate, open)
        }
        _ => return None,
    };

    match count {
        Some(0) => None,
        Some(count) => Some(about(key, code, format!("{what} ({count}) {fate}"))),
        None => Some(not_checked(&key.kind, &key.name, what)),
    }
}

async fn of_backlog(live: &Live, changes: &ChangeSet, key: &ResourceKey) -> Option<ChangeFinding> {
    let Some(Backlog { records, is_draining, .. }) =
        live.query(backlog(&*live.deps.integration, &key.kind, &key.name)).await
    else {
        return Some(uncounted_records(&key.kind, &key.name));
    };

    let is_delivered = records == 0 || (changes.awaits_delivery && is_draining);
    let message = format!("its undelivered records ({records}) are discarded");
    (!is_delivered).then(|| about(key, RECORDS_DISCARDED, message).harming(records))
}

pub(super) fn uncounted_records(section: &str, name: &str) -> ChangeFinding {
    let message = "the undelivered messages could not be counted in time, and any that exist are discarded";
    ChangeFinding::warning(RECORDS_DISCARDED, section, name, message).harming(1)
}

#[derive(Default)]
pub(crate) struct Backlog {
    /// Pending records and dead letters.
    pub(crate) records: u64,
    pub(crate) accepted: u64,
    pub(crate) is_draining: bool,
}

pub(crate) async fn backlog(
    integration: &dyn IntegrationAdmin,
    kind: &str,
    name: &str,
) -> Result<Backlog, IntegrationError> {
    let result = match kind {
        SinkKind::PATH => integration.sink_status(name).await.map(|sink| Backlog {
            records: sink.pending + sink.dead,
            accepted: sink.accepted,
            is_draining: sink.is_enabled
                && sink.dead == 0
                && !matches!(sink.health, Health::Failing(_))
                && sink.oldest_pending_age_ms.is_none_or(|lag| lag < LAG_MS_MAX),
        }),
        SourceKind::PATH => (integration.source_status(name).await)
            .map(|source| Backlog { records: source.dead + source.retrying, ..Backlog::default() }),
        _ => Ok(Backlog::default()),
    };

    match result {
        Err(IntegrationError::NotFound) => Ok(Backlog::default()),
        result => result,
    }
}
