//! A copy of the cluster state that a manifest covers, so that planning holds no lock.

use crate::fields::{Fields, object};
use rollcall_api_model::{ChangeTarget, GivenPolicy};
use rollcall_cluster::{ClusterState, Policy, ResourceBody, ResourceKey, Resources, RetainCondition, Role};
use rollcall_resources::{AlertMuteKind, DynResourceKind, ResourceKind as _, ResourceWrite};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub struct Snapshot {
    /// The role and tag of each user.
    pub(crate) users: BTreeMap<String, (Role, u64)>,
    pub(crate) policies: Vec<Policy>,
    pub(crate) policies_tag: u64,
    pub(crate) resources: Resources,
    pub(crate) cluster_id: String,
    pub(crate) format: u8,
    pub(crate) now_ms: u64,
    /// Plans must not reveal whether a given secret equals the stored one.
    pub(crate) hides_secrets: bool,
}

impl Snapshot {
    #[must_use]
    pub fn new(state: &ClusterState, now_ms: u64) -> Self {
        // A list without even the end marker implies the default policy.
        let implied = state.stored_policies().is_empty().then(Policy::default_policy);
        Snapshot {
            users: state.users().iter().map(|(name, user)| (name.clone(), (user.role, user.tag()))).collect(),
            policies: state.policies().iter().cloned().chain(implied).collect(),
            policies_tag: state.policies_tag(),
            resources: state.resources().clone(),
            cluster_id: state.settings().map(|settings| settings.cluster_id.clone()).unwrap_or_default(),
            format: state.format_version_in_use().max(rollcall_types::formats::MIN_SERVING_FORMAT),
            now_ms,
            hides_secrets: false,
        }
    }

    /// With `true`, a plan treats every given secret as unchanged, so it must not be applied.
    #[must_use]
    pub fn hiding_secrets(self, hides_secrets: bool) -> Self {
        Snapshot { hides_secrets, ..self }
    }

    /// Returns a resource with its secrets, and with the defaults that were added after it was stored.
    pub(crate) fn resource(&self, kind: &DynResourceKind, name: &str) -> Option<Fields> {
        let stored = Value::Object(parse_body(&self.resources.get(&ResourceKey::new(kind.path, name))?.content.body));
        Some(kind.validate(&stored).map_or_else(|_| object(stored), |content| parse_body(&content.body)))
    }

    /// Fills in the fields that the cluster chooses.
    pub(crate) fn complete(&self, kind: &DynResourceKind, name: &str, fields: &mut Fields, mut stored: Fields) {
        // A PUT without this field keeps it, but a manifest could then never remove it.
        stored.remove("via_users");
        let Snapshot { ref cluster_id, now_ms, .. } = *self;
        (kind.complete)(fields, &ResourceWrite { name, cluster_id, now_ms, stored: &stored });
    }
}

#[must_use]
pub fn version(tag: u64) -> String {
    format!("{tag:016x}")
}

#[must_use]
pub fn target(section: &str, name: &str, tag: Option<u64>) -> ChangeTarget {
    ChangeTarget { section: section.to_owned(), name: name.to_owned(), version: tag.map(version) }
}

pub(crate) fn parse_body(body: &ResourceBody) -> Fields {
    serde_json::from_str(&body.0).unwrap_or_default()
}

/// A mute with an end belongs to daily operation, so it is neither exported nor pruned.
pub(crate) fn mute_end(kind: &str, fields: &Fields) -> Option<u64> {
    fields.get("expires_at").filter(|_| kind == AlertMuteKind::PATH)?.as_u64()
}

/// Omits the name and the conditions that match everything.
pub(crate) fn policy_fields(policy: &Policy) -> Fields {
    let mut fields = object(json!(GivenPolicy::from(policy.clone())));
    fields.retain(|field, _| match field.as_str() {
        "name" => false,
        "resources" => !policy.resources.is_empty(),
        "qos" => policy.qos != [0, 1, 2],
        "retain" => policy.retain != RetainCondition::Both,
        _ => true,
    });

    fields
}
