//! The snapshots of the groups, as plain files.

pub(crate) mod file;
pub(crate) mod store;
