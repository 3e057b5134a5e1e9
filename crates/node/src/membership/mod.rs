//! Bootstraps, joins or rejoins a cluster, and tracks its members.

pub(crate) mod formation;
pub(crate) mod founding;
pub(crate) mod introduction;
pub(crate) mod joining;
pub(crate) mod management;
pub(crate) mod members;
pub(crate) mod newcomer;
pub(crate) mod second_cluster;
#[cfg(test)]
mod stored_test;
