//! The JSON forms of a device identity.

use crate::messaging::message::UserProperty;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_http_gateway::request::client_id_path::parse_client_id;
use rollcall_identities::{DeviceKey, Identity, IdentityUpdate, KeyUpdate, Precondition, validate_properties};
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The client id of an identity is stored for as long as the identity exists, so it has a limit of its own.
const CLIENT_ID_BYTES_MAX: usize = 1024;

#[derive(Serialize, ToSchema)]
#[schema(as = DeviceIdentity)]
pub(crate) struct IdentityResponse {
    client_id: String,
    enabled: bool,
    /// In Base64. Only responses that reveal keys have this field and the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    primary_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secondary_key: Option<String>,
    properties: Vec<UserProperty>,
    created_at: u64,
}

/// An identity to create or update. An omitted field keeps its stored value; a new identity gets random keys.
#[derive(Deserialize, ToSchema)] // No `Debug`, because this type holds keys.
#[serde(deny_unknown_fields)]
pub(super) struct GivenIdentity {
    /// Required in an import. Otherwise it must match the path.
    pub(super) client_id: Option<String>,
    enabled: Option<bool>,
    /// 16 to 128 bytes, in Base64.
    primary_key: Option<String>,
    secondary_key: Option<String>,
    /// The keys to replace with random ones.
    #[serde(default)]
    regenerate: Vec<KeyName>,
    /// User properties that are added to every message of the device.
    properties: Option<Vec<UserProperty>>,
    /// Ignored, so that a response is a valid body.
    #[serde(rename = "created_at")]
    _created_at: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum KeyName {
    PrimaryKey,
    SecondaryKey,
}

impl IdentityResponse {
    pub(crate) fn without_keys(client_id: &ClientId, identity: Identity) -> Self {
        let properties = identity.properties.into_iter().map(|(name, value)| UserProperty { name, value });
        IdentityResponse {
            client_id: client_id.as_str().to_owned(),
            enabled: identity.enabled,
            primary_key: None,
            secondary_key: None,
            properties: properties.collect(),
            created_at: identity.created_at_ms,
        }
    }

    pub(crate) fn with_keys(client_id: &ClientId, identity: Identity) -> Self {
        let [primary_key, secondary_key] =
            [&identity.primary_key, &identity.secondary_key].map(|key| Some(STANDARD.encode(key.reveal())));
        IdentityResponse { primary_key, secondary_key, ..IdentityResponse::without_keys(client_id, identity) }
    }
}

impl GivenIdentity {
    /// Describes the change for the audit log.
    pub(super) fn summary(&self) -> String {
        let replaces = |name, key: &Option<String>| key.is_some() || self.regenerate.contains(&name);
        let parts = [
            self.enabled.map(|enabled| if enabled { "enabled" } else { "disabled" }),
            replaces(KeyName::PrimaryKey, &self.primary_key).then_some("primary_key"),
            replaces(KeyName::SecondaryKey, &self.secondary_key).then_some("secondary_key"),
            self.properties.as_ref().map(|_| "properties"),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// Validates the fields. The error never quotes a key.
    pub(super) fn into_update(self, only_if: Precondition) -> Result<IdentityUpdate, String> {
        let key = |field, name, given: Option<String>| {
            let random = || DeviceKey::from(rand::random::<[u8; 32]>());
            match (given, self.regenerate.contains(&name)) {
                (None, false) => Ok(KeyUpdate::Initial(random())),
                (None, true) => Ok(KeyUpdate::Set(random())),
                (Some(_), true) => Err(format!("{field}: either give the key or regenerate it")),
                (Some(text), false) => {
                    let bytes = STANDARD.decode(text).map_err(|_| format!("{field}: not valid Base64"))?;
                    DeviceKey::new(&bytes).map(KeyUpdate::Set).map_err(|error| format!("{field}: {error}"))
                }
            }
        };
        let properties: Option<Box<[_]>> =
            self.properties.map(|all| all.into_iter().map(|one| (one.name, one.value)).collect());
        validate_properties(properties.as_deref().unwrap_or_default())
            .map_err(|error| format!("properties: {error}"))?;
        Ok(IdentityUpdate {
            only_if,
            enabled: self.enabled,
            primary_key: key("primary_key", KeyName::PrimaryKey, self.primary_key)?,
            secondary_key: key("secondary_key", KeyName::SecondaryKey, self.secondary_key)?,
            properties,
        })
    }
}

/// Validates the client id of a new identity. `bytes_max` is the node's limit for client ids.
pub(super) fn new_client_id(text: &str, bytes_max: usize) -> Result<ClientId, String> {
    let bytes_max = bytes_max.min(CLIENT_ID_BYTES_MAX);
    parse_client_id(text, bytes_max).map_err(|_| format!("client_id: must have 1 to {bytes_max} bytes, without U+0000"))
}
