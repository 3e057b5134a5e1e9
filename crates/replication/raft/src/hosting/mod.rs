//! Opens, closes and erases this node's replicas as the placement changes, and starts their background tasks.

pub(crate) mod erasure;
pub(crate) mod inbox_groups;
pub(crate) mod partitions;
