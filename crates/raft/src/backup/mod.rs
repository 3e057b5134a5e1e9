//! Whole states: read for a backup, restored from one, or read from the disk of a stopped node.

pub(crate) mod offline_replica;
pub(crate) mod restore;
pub(crate) mod restore_client;
pub(crate) mod session_parts;
pub(crate) mod session_reads;
pub(crate) mod state_reads;
