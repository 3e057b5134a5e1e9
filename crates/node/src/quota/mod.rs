//! Tracks this node's share of the cluster-wide limits.

pub(crate) mod capacity_share;
pub(crate) mod rate_share;
