//! Leases: how a node keeps the right to serve clients, and how the cluster group's leader takes it from a node that
//! does not renew.
//!
//! [`NodeLeaseGate`] is what every packet to a client asks; [`renew_lease`] renews it; [`LeaseManager`] answers
//! heartbeats and retires incarnations while this node leads the cluster group, and keeps leadership spread. What does
//! not belong here: the arithmetic of leases (`cluster`), fences of partitions (`raft`), and what a node does when its
//! lease is over (`serving`).

#![forbid(unsafe_code)]

mod counter;
mod gate;
mod lease_manager;
mod lease_renewal;
pub mod metrics;
mod placement_reconciler;

pub use gate::{Moment, NodeLeaseGate};
pub use lease_manager::LeaseManager;
pub use lease_renewal::{LeaseEnd, LeaseRenewal, renew_lease, stay_informed};
