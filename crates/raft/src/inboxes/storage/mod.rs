//! What a replica of an inbox group keeps: its state, and the messages whose places the state holds.
//!
//! A place that no inbox needs is never needed again. So a message may go as soon as any committed state has no need of it.

mod cache;
pub(crate) mod excerpt;
pub(crate) mod messages;
#[cfg(test)]
mod move_test;
pub(crate) mod pull;
pub(crate) mod start;
pub(crate) mod state;
mod upkeep;
