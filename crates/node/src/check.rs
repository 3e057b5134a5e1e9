//! What a node would refuse at its start, found without starting one: files are read, nobody is asked.

use crate::{
    access::{authenticators, first_accounts},
    config::Config,
    errors::StartError,
    settings,
};

/// All that is wrong with a configuration beyond what its own text shows.
#[must_use]
pub fn check(config: &Config) -> Vec<StartError> {
    let between_nodes = || {
        let Some(files) = &config.cluster.tls else { return Ok(()) };
        Ok(settings::mesh_certificates(files)?.check()?)
    };
    let parts = [
        settings::lease_terms(config).map(drop),
        authenticators::check(&config.auth),
        first_accounts::check(config),
        settings::certificates(config).map(drop),
        between_nodes(),
    ];
    parts.into_iter().filter_map(Result::err).collect()
}
