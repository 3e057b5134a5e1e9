//! Connects users, policies, authenticators and device certificates to the cluster group.

pub(crate) mod accounts;
pub(crate) mod authenticators;
#[cfg(test)]
mod authenticators_test;
pub(crate) mod bootstrap_access;
pub(crate) mod control;
pub(crate) mod devices;
pub(crate) mod passwords;
