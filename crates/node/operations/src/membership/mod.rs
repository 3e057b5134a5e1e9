//! Bootstraps, joins or rejoins a cluster, and tracks its members.

pub mod bootstrap;
pub mod formation;
pub mod join_readiness;
pub mod joining;
pub mod management;
pub mod members;
pub mod older_members;
#[cfg(test)]
mod older_members_test;
pub mod rejoin;
pub mod second_cluster;
pub mod seed_check;
#[cfg(test)]
mod stored_test;
