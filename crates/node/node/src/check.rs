//! Finds start-up errors without starting a node. It reads files but makes no network requests.

use crate::{peers::certificates, settings, tls_files};
use rollcall_config::Config;
use rollcall_operations::{
    access::{authenticators, bootstrap_access},
    errors::StartError,
};

/// Returns the errors that loading a configuration does not detect, such as invalid keys and certificates.
#[must_use]
pub fn check(config: &Config) -> Vec<StartError> {
    let parts = [
        settings::lease_terms(config).map(drop),
        authenticators::check(&config.auth, &config.outbound.proxies),
        bootstrap_access::check(config),
        tls_files::certificates(config).map(drop),
        certificates::load(config).map(drop).map_err(StartError::from),
    ];

    parts.into_iter().filter_map(Result::err).collect()
}
