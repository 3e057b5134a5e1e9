//! Defines, loads and validates the configuration of a node.
//!
//! The TOML file is read first. Environment variables named `ROLLCALL_<SECTION>__<KEY>` then override it. Loading reads
//! only the configuration file and the secret files that it names; it binds no sockets and resolves no host names.
//!
//! Each key appears in three places, which a test keeps consistent: the struct field with its default, the table in
//! `keys.rs`, and the generated `rollcall.example.toml` and `docs/reference/configuration.md`.

mod advice;
mod environment;
mod error;
mod file;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod fuzz;
mod keys;
mod nearest;
mod secret;
pub(crate) mod sections;
mod show;
mod validate;
mod validate_auth;

#[cfg(test)]
mod tests;

pub use error::ConfigError;
pub use keys::{KEYS, Key, ValueKind};
pub use rollcall_quota::{Limits, Preset};
pub use secret::{Secret, SecretPair, SecretUrl};
pub use sections::auth::{AuthConfig, BindClientId, BootstrapPolicy, BootstrapUser, PolicyAction, PolicyEffect};
pub use sections::authenticators::{
    Authenticator, DeviceSecretConfig, DeviceUsernameFrom, HttpAuthConfig, HttpBodyFormat, HttpMethod, HttpWhenDown,
    JwksConfig, JwtAlgorithm, JwtConfig, TokenFrom, UsernameFrom, X509Config, X509Devices,
};
pub use sections::broker::{BrokerConfig, SharedStrategy};
pub use sections::cluster::{ClusterConfig, MeshTls};
pub use sections::integration::IntegrationConfig;
pub use sections::listeners::{ListenerTls, ListenersConfig};
pub use sections::telemetry::{LogFormat, TelemetryConfig};
pub use show::ConfigEntry;

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

/// Maximum size of the configuration file.
pub const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The complete configuration of one node. The default is a single-node cluster on loopback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    pub node: NodeConfig,
    pub cluster: ClusterConfig,
    pub listeners: ListenersConfig,
    /// `rollcall-quota` defines the limits and how a preset fills them in.
    pub limits: Limits,
    pub broker: BrokerConfig,
    pub auth: AuthConfig,
    pub integration: IntegrationConfig,
    pub telemetry: TelemetryConfig,
}

/// `[node]`: the identity and data directory of this node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// A stable name that is unique in the cluster, e.g. the pod name.
    pub name: String,
    /// The directory for logs and snapshots. A relative path is resolved against the working directory.
    pub data_dir: PathBuf,
    /// The host name or address at which other nodes and clients reach this node. It is resolved again for each
    /// connection attempt.
    pub advertise_host: String,
    /// This node's failure domain. If empty, the node is its own failure domain.
    pub zone: String,
    /// The maximum time over which a drain or a leave moves the clients.
    pub drain_timeout_s: u32,
    /// How long the service manager waits after SIGTERM before it kills the node.
    pub stop_timeout_s: u32,
    pub profile: Profile,
}

impl Default for NodeConfig {
    fn default() -> Self {
        NodeConfig {
            name: "n1".to_owned(),
            data_dir: PathBuf::from("rollcall-data"),
            advertise_host: "127.0.0.1".to_owned(),
            zone: String::new(),
            drain_timeout_s: 180,
            stop_timeout_s: 30,
            profile: Profile::Default,
        }
    }
}

/// A preset that switches several behaviours together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// Normal operation.
    #[default]
    Default,
    /// For third-party conformance suites: the node accepts any credentials or none, and ignores policies.
    Conformance,
}

/// The source of a configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Default,
    File(PathBuf),
    /// The environment variable with this name.
    Environment(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File(path) => write!(f, "{}", path.display()),
            Origin::Environment(name) => f.write_str(name),
        }
    }
}

/// A loaded and validated configuration.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The effective values, including the passwords that were read from files.
    pub config: Config,
    /// The origin of each value that was set, by path (`cluster.lease_ms`, `auth.bootstrap_users[0].role`). Absent
    /// paths have their default.
    pub origins: BTreeMap<String, Origin>,
    /// One message per setting that is valid but probably unintended.
    pub warnings: Vec<String>,
}

impl Config {
    /// Reads the optional file, then the environment, then the secret files that they name, and validates the result.
    ///
    /// Variables without the `ROLLCALL_` prefix are ignored. So are those without a double underscore, because
    /// container platforms inject such names for services. A known key misspelled with a single underscore is an error.
    ///
    /// # Errors
    /// Fails if a file is unreadable or not TOML. Unknown keys, wrong types and conflicting settings are collected into
    /// one error.
    pub fn load(
        path: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<LoadedConfig, ConfigError> {
        let mut merged = match path {
            Some(path) => file::read(path)?,
            None => file::MergedConfig::default(),
        };
        let special = environment::apply(&mut merged, environment);
        if !merged.problems.is_empty() {
            return Err(ConfigError::Invalid { problems: merged.problems });
        }
        let mut config: Config = merged
            .table
            .try_into()
            .map_err(|error: toml::de::Error| ConfigError::Invalid { problems: vec![error.message().to_owned()] })?;
        config.auth.admin_password = special.admin_password;
        config.listeners.admin_firewalled = special.admin_firewalled;
        secret::read_files(&mut config, special.admin_password_file.as_deref())?;
        let warnings = config.validate()?;
        Ok(LoadedConfig { config, origins: merged.origins, warnings })
    }
}
