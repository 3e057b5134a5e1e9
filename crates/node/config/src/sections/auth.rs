//! The `[auth]` section, including the initial users and policies of a new cluster.

use crate::{
    secret::Secret,
    sections::authenticators::{Authenticator, DeviceSecretConfig, HttpAuthConfig, JwksConfig, JwtConfig, X509Config},
    sections::postgres::PostgresAuthConfig,
};
use rollcall_cluster::Role;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `[auth]`: authentication and authorization.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent configuration key")]
pub struct AuthConfig {
    /// Whether clients without credentials are accepted.
    pub anonymous: bool,
    /// Whether `anonymous` is permitted with listeners outside loopback. Anonymous clients then need policies of their
    /// own.
    pub anonymous_outside_loopback: bool,
    /// Whether an MQTT client with an empty or unknown user name is accepted as anonymous.
    pub anonymous_unknown_users: bool,
    /// The authenticators, in the order in which they are tried.
    pub authenticators: Vec<Authenticator>,
    pub jwt: JwtConfig,
    pub jwks: JwksConfig,
    pub http: HttpAuthConfig,
    pub postgres: PostgresAuthConfig,
    pub x509: X509Config,
    pub device_secret: DeviceSecretConfig,
    /// Whether a request that matches no policy is allowed or denied.
    pub policy_default_effect: PolicyEffect,
    pub deny_action: DenyAction,
    /// Whether to grant every non-shared subscription, and check the permission for each message instead.
    pub filter_at_delivery: bool,
    /// Whether users with role `client` get a replicated verifier, so that their logins need no password hash.
    pub password_verifiers: bool,
    /// Whether a user with role `client` can query, watch and call only its own clients over HTTP.
    pub isolate_clients: bool,
    /// Whether `/metrics` rejects a request without credentials, instead of hiding names.
    pub protect_metrics: bool,
    /// A bearer token that can only read `/metrics`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_token: Option<Secret>,
    /// A file that contains the token. Loading copies its content into `metrics_token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_token_file: Option<PathBuf>,
    /// Whether to reject a client id for which another user has a connection or a stored session.
    pub bind_account: bool,
    pub bind_client_id: BindClientId,
    /// A bearer token that can only download and confirm backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_token: Option<Secret>,
    /// A file that contains the token. Loading copies its content into `backup_token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_token_file: Option<PathBuf>,
    /// Users that are created once, when the cluster is bootstrapped.
    pub bootstrap_users: Vec<BootstrapUser>,
    /// Policies that are created once, when the cluster is bootstrapped. The first match wins.
    pub bootstrap_policies: Vec<BootstrapPolicy>,
    /// The password of the user `admin`, from `ROLLCALL_ADMIN_PASSWORD` or `ROLLCALL_ADMIN_PASSWORD_FILE`. It cannot be
    /// set in the configuration file.
    #[serde(skip)]
    pub admin_password: Option<Secret>,
}

/// What a denied publish at QoS 1 or 2 does to an MQTT 3 client, which cannot be sent an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DenyAction {
    Disconnect,
    Ignore,
}

impl Default for AuthConfig {
    fn default() -> Self {
        AuthConfig {
            anonymous: false,
            anonymous_outside_loopback: false,
            anonymous_unknown_users: false,
            authenticators: vec![Authenticator::Users],
            jwt: JwtConfig::default(),
            jwks: JwksConfig::default(),
            http: HttpAuthConfig::default(),
            postgres: PostgresAuthConfig::default(),
            x509: X509Config::default(),
            device_secret: DeviceSecretConfig::default(),
            policy_default_effect: PolicyEffect::Deny,
            deny_action: DenyAction::Disconnect,
            filter_at_delivery: false,
            password_verifiers: true,
            isolate_clients: false,
            protect_metrics: false,
            metrics_token: None,
            metrics_token_file: None,
            bind_account: true,
            bind_client_id: BindClientId::Free,
            backup_token: None,
            backup_token_file: None,
            bootstrap_users: Vec::new(),
            bootstrap_policies: Vec::new(),
            admin_password: None,
        }
    }
}

/// The value that a client id must equal, which stops a client from using the id of another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BindClientId {
    /// Any client id is accepted.
    #[default]
    Free,
    /// The user name.
    Username,
    /// The common name of the client's certificate.
    CommonName,
}

/// `[[auth.bootstrap_users]]`: one initial user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BootstrapUser {
    /// The user name. It must not contain a colon, which ends the user name in HTTP Basic authentication.
    pub username: String,
    /// The user's password. It is always `Some` after the configuration is loaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// A file that contains the password. Loading copies its content into `password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// The user's role in the management API.
    #[serde(with = "role")]
    pub role: Role,
}

impl Default for BootstrapUser {
    fn default() -> Self {
        BootstrapUser { username: String::new(), password: None, password_file: None, role: Role::Client }
    }
}

/// Whether a policy allows or denies the requests that it matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PolicyEffect {
    Allow,
    #[default]
    Deny,
}

/// The type of request that a policy matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PolicyAction {
    /// CONNECT packets and status queries.
    Connect,
    Pub,
    Sub,
}

/// `[[auth.bootstrap_policies]]`: one initial policy. An absent condition matches everything.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BootstrapPolicy {
    /// The policy's unique name.
    pub name: String,
    pub effect: PolicyEffect,
    pub actions: Vec<PolicyAction>,
    /// Topic patterns for `pub` and `sub`.
    pub resources: Vec<String>,
    /// A pattern that the client id must match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// A pattern that the user name must match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// Address or CIDR block of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    /// The QoS levels that the policy matches.
    pub qos: Vec<u8>,
    /// Which messages the policy matches: 1 for retained only, 2 for non-retained only, 3 for both.
    pub retain: u8,
}

impl Default for BootstrapPolicy {
    fn default() -> Self {
        BootstrapPolicy {
            name: String::new(),
            effect: PolicyEffect::Allow,
            actions: Vec::new(),
            resources: Vec::new(),
            client_id: None,
            username: None,
            ip: None,
            qos: vec![0, 1, 2],
            retain: 3,
        }
    }
}

/// Maps each role's name in the configuration to the role.
pub(crate) const ROLES: [(&str, Role); 4] =
    [("admin", Role::Admin), ("operator", Role::Operator), ("viewer", Role::Viewer), ("client", Role::Client)];

mod role {
    use super::{ROLES, Role};
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(role: &Role, serializer: S) -> Result<S::Ok, S::Error> {
        let name = ROLES.iter().find(|(_, known)| known == role).map_or("client", |(name, _)| name);
        serializer.serialize_str(name)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Role, D::Error> {
        let text = String::deserialize(deserializer)?;
        ROLES
            .iter()
            .find(|(name, _)| *name == text)
            .map(|(_, role)| *role)
            .ok_or_else(|| de::Error::custom(format!("unknown role {text:?}")))
    }
}
