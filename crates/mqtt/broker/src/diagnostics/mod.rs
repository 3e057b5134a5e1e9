//! What this node records about its clients for operators. Everything is in memory and bounded.

pub(crate) mod closed_connections;
pub(crate) mod denials;
pub(crate) mod packet_traces;
mod refusal_store;
pub(crate) mod refusals;
