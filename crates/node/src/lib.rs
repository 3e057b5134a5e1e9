//! One node composed of its parts: configuration, the order of starting and stopping, and the adapters between the parts.
//!
//! Start reading at [`Node`]. What does not belong here: a rule (floors 0 and 1), a mechanism, or an edge; only what
//! ties them together.

#![forbid(unsafe_code)]

mod access;
mod backup;
mod check;
pub mod config;
mod errors;
mod ignored_settings;
pub mod inspect;
mod listeners;
mod membership;
mod memory;
mod metrics_text;
mod node;
mod parts;
mod peers;
mod quota;
mod readiness;
mod settings;

pub use check::check;
pub use errors::StartError;
pub use node::{Node, Stopped};
pub use readiness::{Complaint, Log};
/// The way into the management API on a node's own machine.
pub use rollcall_admission::prove_secret;
/// The form of a backup, for whoever holds a file.
pub use rollcall_backup as backup_file;
pub use rollcall_contracts::LogLevel;
