//! Nodes that die, stand still, are cut off or copied, or cannot write.

pub(crate) mod clock_jumps;
pub(crate) mod cut_pair;
pub(crate) mod disks;
pub(crate) mod downtime;
pub(crate) mod failover;
pub(crate) mod fences;
pub(crate) mod identity;
pub(crate) mod isolation;
pub(crate) mod outage;
mod power_loss;
mod seeds;
pub(crate) mod shipped_elsewhere;
mod sick_node;
