//! One node composed of its parts: configuration, the order of starting and stopping, serving terms, readiness,
//! reconciliation, drain.
//!
//! Start reading at [`Node`]. What does not belong here: a rule (floors 0 and 1), a mechanism, or an edge; only what
//! ties them together.

#![forbid(unsafe_code)]

mod access_control;
mod accounts;
mod authenticators;
#[cfg(test)]
mod authenticators_test;
mod backups;
mod check;
pub mod config;
mod devices;
mod errors;
mod event_feeds;
mod event_progress;
mod feed_reader;
mod first_accounts;
mod formation;
mod founding;
mod ignored_settings;
pub mod inspect;
mod introduction;
mod joining;
mod late_presence;
mod late_retained;
mod level_seat;
mod management;
mod members;
mod memory;
mod mesh_certificates;
#[cfg(test)]
mod mesh_certificates_test;
mod metrics_text;
mod node;
mod peer_calls;
mod quota_seat;
mod readiness;
mod reconcile;
mod restoring;
mod serving;
mod settings;
#[cfg(test)]
mod stored_test;

pub use check::check;
pub use errors::StartError;
pub use node::Node;
pub use readiness::{Complaint, Log};
/// The way into the management API on a node's own machine.
pub use rollcall_admission::prove_secret;
/// The form of a backup, for whoever holds a file.
pub use rollcall_backup as backup_file;
pub use rollcall_contracts::LogLevel;
