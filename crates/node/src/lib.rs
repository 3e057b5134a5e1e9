//! Assembles a Rollcall node from its components. This crate contains the configuration, the start-up and shutdown
//! order, and the adapters between components.
//!
//! Start reading at [`Node`]. Domain logic and protocol handling belong in the lower crates.

#![forbid(unsafe_code)]

mod access;
mod alarms;
mod backup;
mod check;
mod components;
mod disk;
mod errors;
mod ignored_settings;
pub mod inspect;
mod listeners;
mod membership;
mod memory;
mod metrics_text;
mod node;
mod open_files;
mod peers;
mod quic_reset_key;
mod quota;
mod readiness;
mod rebalance;
mod resources;
mod settings;
mod statistics;
mod wall_clock;

pub use check::check;
pub use errors::StartError;
pub use node::{Node, ShutdownOutcome};
pub use readiness::{LogHooks, ProcessHealthCheck};
/// Authenticates a management API call with the cluster secret.
pub use rollcall_admission::prove_secret;
/// The backup file format, for tools that read a backup.
pub use rollcall_backup as backup_file;
pub use rollcall_contracts::LogLevel;
/// The limits of device identities, for checking a file before it is imported.
pub use rollcall_identities as identities;
