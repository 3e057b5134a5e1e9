//! Assembles a Rollcall node from its components. This crate contains their settings, the start-up and shutdown
//! order, and the adapters between components.
//!
//! Start reading at [`Node`]. Domain logic and protocol handling belong in the lower crates.

#![forbid(unsafe_code)]

mod check;
mod clear_text;
mod components;
#[cfg(test)]
mod enhanced_auth_test;
mod ignored_settings;
pub mod inspect;
mod limit_overrides;
mod listeners;
mod memory;
mod metrics_text;
mod node;
mod open_files;
mod peers;
mod proxy_log;
mod quic_reset_key;
mod readiness;
mod rollback;
mod settings;
mod tls_files;

pub use check::check;
pub use node::{Node, ShutdownOutcome};
pub use readiness::{LogHooks, ProcessHealthCheck};
pub use rollcall_contracts::LogLevel;
pub use rollcall_operations::{audit_logger::AUDIT_TARGET, backup::from_data::backup_from_data, errors::StartError};
