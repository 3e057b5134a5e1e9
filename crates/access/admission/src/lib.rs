//! Admission control: authentication (HTTP Basic and MQTT credentials), authorization (policies) and rate limits.
//!
//! This crate contains password hashing, verifiers and cache, SCRAM, the authenticator chain, the limit on failed
//! authentications and the rate limiters. `rollcall_cluster::policy` evaluates policies, and a [`UserSource`] provides
//! the users.
//!
//! Start reading at [`Admission`].

#![forbid(unsafe_code)]

mod accounts;
mod config;
mod credentials;
mod failure_limit;
mod gate;
mod hashing;
mod keyed_limit;
mod last_second;
mod metrics;
mod overlap_logins;
mod rate;
mod scram;
mod scram_keys;
mod verifiers;

pub use accounts::UserSource;
pub use config::{AdmissionConfig, ClientIdBinding};
pub use credentials::api_token::{TOKEN_PREFIX, issue_token};
pub use credentials::password::{
    HASH_LANES, HASH_MEMORY_KIB, HASH_PASSES, HashError, hash_password, verify as verify_password,
};
pub use credentials::secret_proof::prove_secret;
pub use credentials::upgrade::{PendingUpgrade, QUEUED_UPGRADES_MAX, UpgradeQueue};
pub use gate::Admission;
pub use gate::chain::ChainEntry;
pub use rate::Share;
pub use scram::ScramSha256;
pub use scram_keys::{derive_scram_keys, derive_scram_keys_like};
pub use verifiers::{
    Verifiers,
    external::{ExternalVerifiers, VerifierCursor, VerifierFileUpdate},
    key::{VERIFIER_SECRET_BYTES_MIN, VerifierKey, VerifierKeyPlan, VerifierSecrets},
};
