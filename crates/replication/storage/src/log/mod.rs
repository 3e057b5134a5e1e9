//! Raft log storage: the entry cache, the write path and recovery.

pub(crate) mod database_file;
pub(crate) mod entry_cache;
#[cfg(test)]
mod failure_test;
pub(crate) mod group;
pub(crate) mod purge;
pub(crate) mod queue;
pub(crate) mod record;
pub(crate) mod recovery;
#[cfg(test)]
mod recovery_test;
pub(crate) mod witness;
pub(crate) mod writer;
