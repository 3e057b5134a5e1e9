//! The ordered stream to each peer.

pub(crate) mod incoming;
pub(crate) mod outgoing;
pub(crate) mod queue;
#[cfg(test)]
mod reordering_test;
