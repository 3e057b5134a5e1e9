//! Manifests: the users, policies and resources of a cluster, for `rollcall export` and `rollcall apply`.
//!
//! The commands convert them from and to TOML with [`Input`] and [`to_toml`]. A node computes [`export()`] and [`Plan`]
//! from a [`Snapshot`] of its state. The crate does no I/O.

#![forbid(unsafe_code)]

mod export;
mod fields;
mod file;
mod plan;
mod secrets;
mod snapshot;
#[cfg(test)]
mod tests;
mod toml_text;
mod user_steps;

pub use export::export;
pub use fields::{PASSWORD, POLICIES, USERS};
pub use file::{
    input::Input,
    references::{SecretSource, SecretStore},
    write::to_toml,
};
pub use plan::{Plan, report::finding};
pub use snapshot::{Snapshot, target, version};
pub use user_steps::{UserSteps, add_password_changes};
