//! Defines fleets as a kind of resource.

use super::fields::{check_remark, parse_pattern};
use crate::{InvalidResource, ResourceKind, ResourceWrite};
use rollcall_cluster::{ResourceKey, Resources};
use rollcall_fleets::{FLEETS_MAX, Fleet, Pattern, SELECTOR_BYTES_MAX, Selector};
use rollcall_identities::validate_properties;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Applies to each list. Every connect is matched against all patterns.
const PATTERNS_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FleetBody {
    /// Up to 100 patterns with `*` and `?`. A device's client id must match one of them, if there are any.
    client_ids: Vec<String>,
    /// The same for the user of the device's last connection, or else the user that its identity names.
    usernames: Vec<String>,
    /// The device's identity must have all of these properties, with exactly these values.
    properties: BTreeMap<String, String>,
    #[schema(max_length = 256)]
    remark: String,
    /// Unix time in milliseconds. The cluster sets it, and ignores the value in a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    created_at: Option<u64>,
}

impl FleetBody {
    fn selector(&self) -> Result<Selector, InvalidResource> {
        let selector = Selector {
            client_ids: parse_patterns("client_ids", &self.client_ids)?,
            users: parse_patterns("usernames", &self.usernames)?,
            properties: self.properties.clone().into_iter().collect(),
        };
        validate_properties(&selector.properties).map_err(|error| InvalidResource::new("properties", error))?;

        let patterns = self.client_ids.iter().chain(&self.usernames);
        let bytes: usize =
            patterns.chain(self.properties.keys()).chain(self.properties.values()).map(String::len).sum();
        let problem = match bytes {
            0 => "must have client_ids, usernames or properties; the pattern * selects all clients".to_owned(),
            1..=SELECTOR_BYTES_MAX => return Ok(selector),
            _ => format!("its patterns and properties have {bytes} bytes, but the limit is {SELECTOR_BYTES_MAX}"),
        };

        Err(InvalidResource::new("", problem))
    }
}

pub(crate) fn parse_patterns(field: &str, texts: &[String]) -> Result<Vec<Pattern>, InvalidResource> {
    if texts.len() > PATTERNS_MAX {
        let problem = format!("must have at most {PATTERNS_MAX} patterns; use wildcards or an identity property");
        return Err(InvalidResource::new(field, problem));
    }
    texts.iter().enumerate().map(|(index, text)| parse_pattern(&format!("{field}[{index}]"), text)).collect()
}

pub struct FleetKind;

impl FleetKind {
    /// Returns the time that distinguishes a fleet from deleted ones of the same name.
    #[must_use]
    pub fn created_at(resources: &Resources, name: &str) -> Option<u64> {
        let stored = resources.get(&ResourceKey::new(Self::PATH, name))?;
        serde_json::from_str::<FleetBody>(&stored.content.body.0).ok()?.created_at
    }
}

impl ResourceKind for FleetKind {
    const PATH: &'static str = "fleets";
    const SINGULAR: &'static str = "fleet";
    const DESCRIPTION: &'static str = "Selects devices to count and to watch with alert rules.";
    const COUNT_MAX: u32 = FLEETS_MAX as u32;
    const BODY_BYTES_MAX: usize = 32 << 10;

    type Body = FleetBody;
    type Compiled = Vec<Fleet>;

    fn example() -> Value {
        json!({"client_ids": ["truck-*"]})
    }

    fn complete(body: &mut Map<String, Value>, write: &ResourceWrite<'_>) {
        const FIELD: &str = "created_at";
        // A value of another type stays, so that validation rejects it.
        if body.get(FIELD).is_none_or(|given| given.is_null() || given.is_u64()) {
            let created_at = write.stored.get(FIELD).and_then(Value::as_u64).unwrap_or(write.now_ms);
            body.insert(FIELD.to_owned(), Value::from(created_at));
        }
    }

    fn validate(body: &FleetBody) -> Result<(), InvalidResource> {
        check_remark(&body.remark)?;
        body.selector().map(drop)
    }

    fn compile(entries: Vec<(String, FleetBody)>) -> Vec<Fleet> {
        entries.into_iter().filter_map(|(name, body)| Some(Fleet { name, selector: body.selector().ok()? })).collect()
    }
}
