//! Replicates retained messages through the Raft logs of the partitions.

pub(crate) mod client;
pub(crate) mod pending;
mod probe;
pub(crate) mod queue;
pub(crate) mod reads;
