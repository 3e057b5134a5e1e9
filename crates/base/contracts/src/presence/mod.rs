//! Interfaces to the replicated presence store.

pub(crate) mod feeds;
pub(crate) mod fleets;
pub(crate) mod queries;
pub(crate) mod store;
