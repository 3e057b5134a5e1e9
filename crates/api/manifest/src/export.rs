//! Describes a cluster as a manifest, without secrets and without what ties it to this cluster.

use crate::{
    fields::{Fields, POLICIES, ROLE, USERS, object},
    secrets,
    snapshot::{Snapshot, mute_end, policy_fields},
};
use rollcall_api_model::{Manifest, ManifestEntry};
use rollcall_resources::{AutoSubscriptionRuleKind, DynResourceKind, RESOURCE_KINDS, ResourceKind as _, UserLimitKind};
use serde_json::json;

/// Where two of these overlap, the one that was changed last wins, so they are exported in that order.
pub(crate) const ORDERED_KINDS: [&str; 2] = [AutoSubscriptionRuleKind::PATH, UserLimitKind::PATH];
/// A second cluster with the same generated consumer group or client id would take this cluster's messages.
const GENERATED_FIELDS: [&str; 3] = ["created_at", "group_id", "client_id"];

#[must_use]
pub fn export(snapshot: &Snapshot) -> Manifest {
    let mut entries = Vec::new();
    let mut add = |section: &str, name: &str, fields| {
        entries.push(ManifestEntry { section: section.into(), name: name.into(), fields, references: Vec::new() });
    };
    for policy in &snapshot.policies {
        add(POLICIES, &policy.name, policy_fields(policy));
    }

    for kind in RESOURCE_KINDS {
        let Some(set) = snapshot.resources.of_kind(kind.path) else { continue };
        let all =
            if ORDERED_KINDS.contains(&kind.path) { set.in_change_order() } else { set.by_name().iter().collect() };
        for (name, _) in all {
            if let Some(fields) = snapshot.resource(kind, name).filter(|fields| mute_end(kind.path, fields).is_none()) {
                add(kind.path, name, exported_fields(snapshot, kind, name, &fields));
            }
        }
    }

    for (name, (role, _)) in &snapshot.users {
        add(USERS, name, object(json!({ ROLE: role })));
    }

    Manifest { sections: sections().map(str::to_owned).collect(), entries }
}

/// Users come last, because there may be thousands.
pub(crate) fn sections() -> impl Iterator<Item = &'static str> {
    [POLICIES].into_iter().chain(RESOURCE_KINDS.iter().map(|kind| kind.path)).chain([USERS])
}

pub(crate) fn exported_fields(snapshot: &Snapshot, kind: &DynResourceKind, name: &str, stored: &Fields) -> Fields {
    let is_generated = |field: &String| GENERATED_FIELDS.contains(&field.as_str());
    let mut regenerated = stored.clone();
    regenerated.retain(|field, _| !is_generated(field));
    snapshot.complete(kind, name, &mut regenerated, stored.clone());
    let mut fields = secrets::hide(kind, stored);
    fields.retain(|field, value| !is_generated(field) || regenerated.get(field) != Some(value));
    fields
}
