//! Creates and restores backups of the whole cluster.

mod in_transit;
pub(crate) mod restore;
pub(crate) mod take;
