//! This node's share of the instance's limits.

pub(crate) mod capacity_share;
pub(crate) mod rate_share;
