//! Bootstraps, joins or rejoins a cluster, and tracks its members.

pub(crate) mod bootstrap;
pub(crate) mod formation;
pub(crate) mod join_readiness;
pub(crate) mod joining;
pub(crate) mod management;
pub(crate) mod members;
pub(crate) mod rejoin;
pub(crate) mod second_cluster;
#[cfg(test)]
mod stored_test;
