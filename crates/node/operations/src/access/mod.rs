//! Connects users, policies, authenticators and device certificates to the cluster group.

pub mod accounts;
pub mod authenticators;
mod blocked_certificates;
pub mod bootstrap_access;
pub mod control;
pub mod devices;
pub mod passwords;
pub mod settings;
pub mod sso;
mod verifier_fetch;
mod verifier_file;
