//! Reads the full state of a Raft group for a backup, restores it from a backup, or reads it from the disk of a stopped
//! node.

mod layout;
pub(crate) mod offline_replica;
pub(crate) mod repartition;
#[cfg(test)]
mod repartition_test;
pub(crate) mod restore;
pub(crate) mod restore_client;
pub(crate) mod session_parts;
pub(crate) mod session_reads;
pub(crate) mod spool_parts;
pub(crate) mod state_reads;
pub(crate) mod state_requests;
