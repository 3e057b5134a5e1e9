//! Creates and restores backups of the whole cluster.

pub(crate) mod create;
mod in_transit;
pub(crate) mod restore;
