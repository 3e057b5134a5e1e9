//! Loads a configuration from its file, the environment and the secret files.

use crate::{config::Config, environment, error::ConfigError, file, origin::Origin, secret_files};
use rollcall_outbound_proxy::Proxies;
use std::{collections::BTreeMap, path::Path};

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
    /// Apart from the proxy variables, those without the `ROLLCALL_` prefix are ignored. So are those without a double
    /// underscore, because container platforms inject such names for services. A known key misspelled with a single
    /// underscore is an error.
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

        let variables: Vec<(String, String)> = environment.into_iter().collect();
        let special = environment::apply(&mut merged, variables.iter().cloned());
        if !merged.problems.is_empty() {
            return Err(ConfigError::Invalid { problems: merged.problems });
        }

        let mut config: Config = merged
            .table
            .try_into()
            .map_err(|error: toml::de::Error| ConfigError::Invalid { problems: vec![error.message().to_owned()] })?;

        config.auth.admin_password = special.admin_password;
        config.node.volume_bytes = special.volume_bytes;
        config.listeners.admin_firewalled = special.admin_firewalled;
        config.cluster.shared_seeds = special.shared_seeds;
        config.outbound.proxies = Proxies::new(config.outbound.use_proxy, &variables)
            .map_err(|problem| ConfigError::Invalid { problems: vec![problem] })?;
        secret_files::read_files(&mut config, special.admin_password_file.as_deref())?;

        let mut warnings = config.validate()?;
        warnings.extend_from_slice(config.outbound.proxies.warnings());
        Ok(LoadedConfig { config, origins: merged.origins, warnings })
    }
}
