//! Device identities.

use crate::messages::UserProperty;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
pub struct DeviceIdentities {
    pub device_identities: Vec<DeviceIdentity>,
    /// The value of `after` for the next page; null on the last page. A page may be short and still have one.
    pub next: Option<String>,
    /// The number of all identities, regardless of the parameters.
    pub total: u64,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
pub struct DeviceIdentity {
    pub client_id: String,
    pub enabled: bool,
    /// The only user that may connect under this client id. Absent if the identity names none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// Present and true if the identity has no keys. It then only labels a device that has other credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyless: Option<bool>,
    /// In Base64. Only responses that reveal keys have this field and the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secondary_key: Option<String>,
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub properties: Vec<UserProperty>,
    pub created_at: u64,
    /// Which logins the change cuts off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// An identity to create or update. An omitted field keeps its stored value; a new identity gets random keys.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenIdentity {
    /// Required in an import. Otherwise it must match the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The only user that may connect under this client id, by which fleets select it before it has connected.
    /// An empty text removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// If true, a new identity gets no keys, and does not reserve its client id. A PUT also deletes existing keys; an
    /// import never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyless: Option<bool>,
    /// 16 to 128 bytes, in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secondary_key: Option<String>,
    /// The keys to replace with random ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regenerate: Vec<KeyName>,
    /// User properties that are added to every message of the device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub properties: Option<Vec<UserProperty>>,
    /// If true, the stored properties that `properties` does not name are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge_properties: Option<bool>,
    /// Ignored, so that a response is a valid body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<u64>,
    /// Ignored too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Ignored too. `rollcall devices show --json` prints it with the identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub device: Option<serde_json::Value>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyName {
    PrimaryKey,
    SecondaryKey,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Imported {
    pub created: u64,
    pub updated: u64,
    pub unchanged: u64,
    /// Which logins the import cuts off, and whether the counts are uncertain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// One device identity per line, each as in `PUT /api/v1/device-identities/{client_id}` and with `client_id`.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct IdentityLines(pub Vec<u8>);
