//! Defines the cluster-wide overrides of `[limits]` as a kind of resource.

use crate::{
    CompiledResource, InvalidResource, ResourceCatalog, ResourceKind, ResourceSnapshot, ResourceWrite, decode_json,
};
use rollcall_cluster::{LIMITS_KIND, ResourceBody, Resources};
use rollcall_quota::{
    LIMIT_KEYS, LimitOverrides, LimitScope, Limits, LimitsError, OVERRIDABLE_KEYS, check_overridable,
};
use rollcall_types::{QueuePolicy, formats};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

/// The largest integer in TOML, so that an export can hold every value.
const INBOX_BYTES_MAX: u64 = i64::MAX.unsigned_abs();
/// A smaller size is a number whose unit was forgotten, and would stop publishers at once.
const INBOX_BYTES_MIN: u64 = 1 << 20;
const CLIENT_QUEUE_BYTES_MIN: u64 = 16 << 10;

/// Holds any keys, so that the validation can tell a misspelled key from one that only the file can set.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(value_type = Object)]
pub struct LimitsBody(Value);

impl LimitsBody {
    fn overrides(&self) -> Result<LimitOverrides, InvalidResource> {
        for (key, value) in self.0.as_object().into_iter().flatten() {
            check_overridable(key).map_err(|error| InvalidResource::new(key, error))?;

            if value.is_string() && key.ends_with("_bytes") {
                return Err(InvalidResource::new(
                    key,
                    "write bytes without quotes or a unit, such as 1073741824 for 1 GiB",
                ));
            }

            if value.is_string() && key.ends_with("_s") {
                return Err(InvalidResource::new(
                    key,
                    "write seconds without quotes or a unit, such as 3600 for 1 hour",
                ));
            }
        }

        decode_json(&self.0)
    }
}

pub struct LimitsKind;

impl ResourceKind for LimitsKind {
    const PATH: &'static str = LIMITS_KIND;
    const SINGULAR: &'static str = "limit setting";
    const DESCRIPTION: &'static str =
        "Overrides limits on all nodes, without a restart. A limit that is omitted keeps its configured value.";
    const COUNT_MAX: u32 = 1;
    const BODY_BYTES_MAX: usize = 2 << 10;

    type Body = LimitsBody;
    type Compiled = LimitOverrides;

    fn schema() -> Value {
        let properties: Map<String, Value> =
            OVERRIDABLE_KEYS.into_iter().map(|key| (key.to_owned(), key_schema(key))).collect();
        json!({"type": "object", "properties": properties})
    }

    fn example() -> Value {
        json!({"client_queue_bytes": 400_000_000, "session_expiry_max_s": 2_592_000})
    }

    fn complete(body: &mut Map<String, Value>, _write: &ResourceWrite<'_>) {
        // A null means no override, and TOML could not export it.
        body.retain(|key, value| !value.is_null() || !OVERRIDABLE_KEYS.contains(&key.as_str()));
    }

    fn validate(body: &LimitsBody) -> Result<(), InvalidResource> {
        let overrides = body.overrides()?;
        if overrides.inbox_bytes.is_some_and(|bytes| bytes > INBOX_BYTES_MAX) {
            return Err(InvalidResource::new("inbox_bytes", "the number is too large"));
        }

        check_size("inbox_bytes", overrides.inbox_bytes, INBOX_BYTES_MIN)?;
        check_size("client_queue_bytes", overrides.client_queue_bytes.map(u64::from), CLIENT_QUEUE_BYTES_MIN)?;

        overrides.validate_with(&Limits::default(), 1).map_err(|error| invalid(&error))
    }

    fn format_version(body: &LimitsBody) -> u8 {
        let waits = body.overrides().is_ok_and(|overrides| overrides.queue_full == Some(QueuePolicy::Wait));
        if waits { formats::WAITING_PUBLISHERS } else { formats::MIN_SERVING_FORMAT }
    }

    fn compile(mut entries: Vec<(String, LimitsBody)>) -> LimitOverrides {
        entries.pop().and_then(|(_, body)| body.overrides().ok()).unwrap_or_default()
    }
}

impl LimitsKind {
    /// Compiles the overrides from one version of the resources.
    #[must_use]
    pub fn overrides_in(resources: &Resources) -> LimitOverrides {
        *ResourceSnapshot::new(resources.clone()).compiled::<LimitsKind>()
    }
}

/// The limits of this node's configuration, and their current overrides.
#[derive(Clone, Default)]
pub struct NodeLimits {
    configured: Arc<Limits>,
    overrides: CompiledResource<LimitsKind>,
}

impl NodeLimits {
    #[must_use]
    pub fn new(configured: Limits, catalog: &ResourceCatalog) -> Self {
        NodeLimits { configured: Arc::new(configured), overrides: catalog.watch() }
    }

    #[must_use]
    pub fn configured(&self) -> &Limits {
        &self.configured
    }

    /// Returns the overrides that are in force on this node.
    #[must_use]
    pub fn overrides(&self) -> LimitOverrides {
        self.overrides.load().usable_with(&self.configured)
    }

    /// Checks the rules that involve this node's configuration or the number of nodes, which a body alone does not show.
    pub fn validate(&self, body: &ResourceBody, nodes: usize) -> Result<(), InvalidResource> {
        let overrides: LimitOverrides =
            serde_json::from_str(&body.0).map_err(|error| InvalidResource::new("", error))?;
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);

        overrides.validate_with(&self.configured, nodes).map_err(|error| invalid(&error))
    }
}

fn check_size(key: &str, bytes: Option<u64>, min: u64) -> Result<(), InvalidResource> {
    let Some(bytes) = bytes.filter(|bytes| (1..min).contains(bytes)) else { return Ok(()) };

    let problem = format!(
        "{bytes} bytes is too small; set at least {min}, or 0 for no limit. `rollcall limits set` accepts the units \
         KiB, MiB and GiB, as in {key}={bytes}MiB"
    );
    Err(InvalidResource::new(key, problem))
}

fn invalid(error: &LimitsError) -> InvalidResource {
    let text = error.to_string();
    match error {
        LimitsError::TooLarge { key, .. } | LimitsError::BelowNodeCount { key, .. } => {
            InvalidResource::new(*key, text.trim_start_matches(key).trim_start())
        }
        LimitsError::PresetWithoutConnections => InvalidResource::new("connections", text),
        LimitsError::UnboundedQueue | LimitsError::PayloadAbovePacket { .. } => InvalidResource::new("", text),
    }
}

fn key_schema(key: &str) -> Value {
    let Some(known) = LIMIT_KEYS.iter().find(|known| known.key == key) else { return Value::Null };
    let what = known.description;
    let description = match known.scope {
        LimitScope::Instance => format!("In the whole cluster: {what}. 0 means no limit."),
        LimitScope::Client => format!("For each client: {what}. 0 means no limit."),
        _ => format!("Sets {what}."),
    };

    if key == "queue_full" {
        let policies = [QueuePolicy::Wait, QueuePolicy::DropNewest, QueuePolicy::DropOldest, QueuePolicy::Reject];
        return json!({"type": "string", "enum": policies, "description": description});
    }

    json!({"type": "integer", "minimum": 0, "description": description})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DynResourceKind;

    const KIND: DynResourceKind = DynResourceKind::of::<LimitsKind>();

    #[test]
    fn an_error_names_the_key_and_says_whether_it_can_be_overridden() {
        for (body, expected) in [
            (json!({"packet_bytes_max": 500}), "packet_bytes_max: cannot be overridden; set it under [limits]"),
            (json!({"inbox_byte": 1}), "inbox_byte: unknown limit; these can be overridden: client_"),
            (json!({"inbox_bytes": "8GiB"}), "inbox_bytes: write bytes without quotes or a unit"),
            (json!({"inbox_bytes": 8}), "inbox_bytes: 8 bytes is too small"),
            (json!({"client_queue_bytes": 400}), "client_queue_bytes: 400 bytes is too small"),
            (json!({"inbox_bytes": u64::MAX}), "inbox_bytes: the number is too large"),
            (json!({"client_queue_bytes": 1_u64 << 32}), "client_queue_bytes: the number is too large"),
            (json!({"queue_full": "block"}), "queue_full: expected one of: drop_newest, drop_oldest, reject"),
            (json!({"keep_alive_max_s": 65_536}), "keep_alive_max_s: must be at most 65535, but is 65536"),
            (json!({"client_queue_bytes": 0, "client_queue_messages": 0}), "body: client_queue_messages and"),
        ] {
            let error = KIND.validate(&body).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_body_is_also_checked_against_the_file_and_the_number_of_nodes() {
        let configured = Limits { client_queue_messages: Some(0), ..Limits::default() };
        let limits = NodeLimits::new(configured, &ResourceCatalog::default());
        let check = |body: Value| limits.validate(&KIND.validate(&body).unwrap().body, 3);

        assert_eq!(check(json!({"connections": 3})), Ok(()));
        assert!(check(json!({"connections": 2})).unwrap_err().to_string().starts_with("connections: is 2, which is"));
        assert!(check(json!({"client_queue_bytes": 0})).unwrap_err().problem.ends_with("would be unbounded"));
    }

    #[test]
    fn a_null_is_not_stored() {
        let mut body = json!({"connections": null, "subscriptions": 9});
        let write = ResourceWrite { name: "default", cluster_id: "", now_ms: 0, stored: &Map::new() };
        LimitsKind::complete(body.as_object_mut().unwrap(), &write);

        let content = KIND.validate(&body).unwrap();
        assert_eq!((&*content.body.0, content.format), (r#"{"subscriptions":9}"#, 10));
    }
}
