//! The storage of an inbox group's replica: its state, and the messages that the state refers to by log position.
//!
//! Once no inbox needs a message, it is never needed again. A message may therefore be deleted as soon as any committed
//! state does not refer to it.

mod cache;
pub(crate) mod excerpt;
mod maintenance;
pub(crate) mod messages;
#[cfg(test)]
mod move_test;
pub(crate) mod pull;
pub(crate) mod spools;
pub(crate) mod start;
pub(crate) mod state;
