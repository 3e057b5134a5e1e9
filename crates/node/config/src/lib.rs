//! Defines, loads and validates the configuration of a node.
//!
//! The TOML file is read first. Environment variables named `ROLLCALL_<SECTION>__<KEY>` then override it. Loading reads
//! only the configuration file and the secret files that it names; it binds no sockets and resolves no host names.
//!
//! Each key appears in three places, which a test keeps consistent: the struct field with its default, the table in
//! `keys.rs`, and the generated `rollcall.example.toml` and `docs/reference/configuration.md`.

#![forbid(unsafe_code)]

mod advice;
mod config;
mod environment;
mod error;
mod file;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod fuzz;
mod keys;
mod load;
mod nearest;
mod origin;
mod secret;
mod secret_files;
mod sections;
mod show;
mod validate;
mod validate_auth;
mod validate_listeners;
mod validate_proxy;

#[cfg(test)]
mod tests;

pub use config::Config;
pub use error::ConfigError;
pub use file::FILE_BYTES_MAX;
pub use keys::{KEYS, Key, ValueKind};
pub use load::LoadedConfig;
pub use nearest::nearest;
pub use origin::Origin;
pub use rollcall_outbound_proxy::{Proxies, Route};
pub use rollcall_quota::{Limits, Preset};
pub use secret::{Secret, SecretPair, SecretUrl};
pub use sections::auth::{
    AuthConfig, BindClientId, BootstrapPolicy, BootstrapUser, DenyAction, PolicyAction, PolicyEffect,
};
pub use sections::authenticators::{
    Authenticator, DeviceSecretConfig, DeviceUsernameFrom, HttpAuthConfig, HttpBodyFormat, HttpMethod, HttpWhenDown,
    JwksConfig, JwtAlgorithm, JwtConfig, TokenFrom, UsernameFrom, X509Config, X509Devices,
};
pub use sections::broker::{BrokerConfig, SharedStrategy};
pub use sections::cluster::{ClusterConfig, MeshTls};
pub use sections::integration::IntegrationConfig;
pub use sections::listeners::{ListenerTls, ListenersConfig};
pub use sections::node::{NodeConfig, Profile};
pub use sections::outbound::OutboundConfig;
pub use sections::postgres::{PostgresAuthConfig, PostgresLayout};
pub use sections::telemetry::{LogFormat, TelemetryConfig};
pub use show::ConfigEntry;
pub use validate::CLUSTER_SECRET_BYTES_MIN;
