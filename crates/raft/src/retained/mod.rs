//! Retained messages in the partitions' logs.

pub(crate) mod client;
pub(crate) mod pending;
pub(crate) mod queue;
pub(crate) mod reads;
