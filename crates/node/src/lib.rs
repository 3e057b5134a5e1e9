//! Assembles a Rollcall node from its components. This crate contains their settings, the start-up and shutdown
//! order, and the adapters between components.
//!
//! Start reading at [`Node`]. Domain logic and protocol handling belong in the lower crates.

#![forbid(unsafe_code)]

mod check;
mod components;
#[cfg(test)]
mod enhanced_auth_test;
mod ignored_settings;
pub mod inspect;
mod listeners;
mod memory;
mod metrics_text;
mod node;
mod open_files;
mod peers;
mod quic_reset_key;
mod readiness;
mod settings;

pub use check::check;
pub use node::{Node, ShutdownOutcome};
pub use readiness::{LogHooks, ProcessHealthCheck};
/// Authenticates a management API call with the cluster secret.
pub use rollcall_admission::prove_secret;
/// The backup file format, for tools that read a backup.
pub use rollcall_backup as backup_file;
pub use rollcall_contracts::LogLevel;
/// The limits of device identities, for checking a file before it is imported.
pub use rollcall_identities as identities;
pub use rollcall_operations::errors::StartError;
