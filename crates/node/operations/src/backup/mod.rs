//! Creates and restores backups of the whole cluster.

pub mod age;
pub mod create;
mod end_times;
pub mod from_data;
mod in_transit;
mod integrations;
pub(crate) mod restore;
mod spools;
mod upload;
mod warnings;
