//! The client authenticators of a node.

use crate::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Authenticators {
    pub authenticators: Vec<Authenticator>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct Authenticator {
    /// The name used in the configuration key `auth.authenticators`.
    pub name: String,
    /// The authentication method: `password`, `token`, `certificate` or `service`.
    pub kind: String,
    #[schema(value_type = AuthenticatorState)]
    pub state: OpenEnum<AuthenticatorState>,
    /// Age in seconds of the keys that the authenticator fetched; null if it has fetched none.
    pub keys_age_s: Option<u64>,
    /// The error of the authenticator's last attempt; null if that attempt succeeded.
    pub last_error: Option<AuthenticatorError>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuthenticatorState {
    /// The authenticator can verify credentials.
    Ready,
    /// The authenticator's last attempt failed. The keys that it already has remain in use.
    Failing,
    /// The authenticator has no keys yet. Clients must retry later.
    Waiting,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AuthenticatorError {
    pub detail: String,
    pub age_s: u64,
}

/// Selects the logins to refresh. Without a field, it selects all.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenLoginRefresh {
    /// Only the client with this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// Only the clients of this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
}

/// The results of a refresh so far. Each connection and each offline session counts once.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct LoginRefresh {
    pub id: String,
    pub finished: bool,
    pub unchanged: u64,
    /// Clients that have new permissions.
    pub changed: u64,
    /// Clients whose credentials are no longer valid. Their connections are closed.
    pub revoked: u64,
    /// Offline sessions whose login cannot be repeated. They get their new permissions when they reconnect.
    pub deferred: u64,
}
