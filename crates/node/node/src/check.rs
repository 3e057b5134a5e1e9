//! Finds start-up errors without starting a node. It reads files but makes no network requests.

use crate::{settings, tls_files};
use rollcall_config::Config;
use rollcall_operations::{
    access::{authenticators, bootstrap_access},
    errors::StartError,
};

/// Returns the errors that loading a configuration does not detect, such as invalid keys and certificates.
#[must_use]
pub fn check(config: &Config) -> Vec<StartError> {
    let between_nodes = || {
        let Some(files) = &config.cluster.tls else { return Ok(()) };
        Ok(tls_files::mesh_certificates(files)?.check()?)
    };
    let parts = [
        settings::lease_terms(config).map(drop),
        authenticators::check(&config.auth),
        bootstrap_access::check(config),
        tls_files::certificates(config).map(drop),
        between_nodes(),
    ];
    parts.into_iter().filter_map(Result::err).collect()
}
