//! Backups of the whole cluster.

pub(crate) mod restore;
pub(crate) mod take;
