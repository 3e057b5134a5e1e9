//! The endpoints behind `rollcall export` and `rollcall apply`. The `manifest` crate computes exports and plans.
//!
//! Every write is conditional on the planned versions, and succeeds if its result is already stored. A client can
//! therefore repeat it on any node.

pub(crate) mod context;
mod findings;
mod planning;
pub(crate) mod settings;
pub(crate) mod users;
