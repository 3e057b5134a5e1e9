//! Finds the changes after which the webhook of an alert rule may stop working.

use super::{
    ChangeSet,
    resources::{about, body_of},
};
use crate::webhook_parts::{delivery_problem, has_webhook};
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::{ResourceKey, Resources};
use rollcall_resources::{AlertRuleKind, ResourceKind as _, RuleKind, SinkKind};
use std::collections::BTreeSet;

pub(super) fn of(changes: &ChangeSet) -> Vec<ChangeFinding> {
    let (after, kinds) = (&changes.resources.after, [AlertRuleKind::PATH, RuleKind::PATH, SinkKind::PATH]);
    let keys = changes.resource_keys.iter().filter(|key| kinds.contains(&key.kind.as_str()));
    let names: BTreeSet<_> = keys.map(|key| &key.name).filter(|name| has_webhook(after, name)).collect();
    let of_inactive = |name: &str| {
        let message = format!("its webhook receives none of these alerts, because {}", delivery_problem(after, name)?);
        Some(ChangeFinding::warning("webhook_inactive", AlertRuleKind::PATH, name, message))
    };
    names.into_iter().flat_map(|name| [of_inactive(name), of_removed_headers(changes, name)]).flatten().collect()
}

/// Headers are write-only, so a user who adds one cannot see that it replaces the others.
fn of_removed_headers(changes: &ChangeSet, name: &str) -> Option<ChangeFinding> {
    let key = ResourceKey::new(SinkKind::PATH, name);
    let headers = |resources: &Resources| -> Option<BTreeSet<String>> {
        Some(body_of(resources, &key)?["headers"].as_object()?.keys().map(|name| name.to_ascii_lowercase()).collect())
    };
    let (before, after) = (headers(&changes.resources.before)?, headers(&changes.resources.after)?);
    let count = before.difference(&after).count();
    let message = format!("the stored headers that are not given again ({count}) are removed");
    (count > 0 && !after.is_empty()).then(|| about(&key, "secrets_not_kept", message).in_field("headers"))
}
