//! Reads and changes device identities in the partitions of their client ids.

pub(crate) mod client;
mod reads;
mod writes;
