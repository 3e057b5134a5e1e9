//! Creates and restores backups of the whole cluster.

pub mod age;
pub mod create;
mod end_times;
mod in_transit;
mod integrations;
pub(crate) mod restore;
mod upload;
mod warnings;
