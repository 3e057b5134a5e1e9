//! The roles of users and API tokens.

use serde::{Deserialize, Serialize};

/// A user's permissions on the management API. Each role includes the roles before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May use MQTT and status queries, as far as policies allow. Meant for devices and back ends.
    #[default]
    Client,
    /// May read the management API, `$events/#`, `$rollcall-alerts/#` and `$SYS/#`.
    Viewer,
    /// May run operational commands, such as kick and drain.
    Operator,
    /// Has all permissions.
    Admin,
}

impl Role {
    /// Returns the name used in the configuration and the management API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Role::Client => "client",
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
        }
    }
}
