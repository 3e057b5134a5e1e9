//! Derives from the configuration how passwords are stored and verified.

use rollcall_admission::{VERIFIER_SECRET_BYTES_MIN, VerifierSecrets};
use rollcall_config::{Authenticator, CLUSTER_SECRET_BYTES_MIN, Config};

// The configuration must warn about exactly the secrets that are too short.
const _: () = assert!(CLUSTER_SECRET_BYTES_MIN == VERIFIER_SECRET_BYTES_MIN);

/// Returns true if SCRAM-SHA-256 authentication is enabled.
pub fn is_scram_enabled(config: &Config) -> bool {
    config.auth.authenticators.contains(&Authenticator::Scram)
}

/// Returns the secrets that protect the verifier key, or `None` if this node does not use verifiers.
pub fn verifier_secrets(config: &Config) -> Option<VerifierSecrets> {
    let mut secrets = config.cluster.secrets().map(str::to_owned);
    let primary = secrets.next()?;
    let is_enabled = config.auth.password_verifiers && primary.len() >= VERIFIER_SECRET_BYTES_MIN;
    is_enabled.then(|| VerifierSecrets { primary, accepted: secrets.collect() })
}
