//! Ordered, exactly-once streams between this node and each peer.

pub(crate) mod incoming;
pub(crate) mod outgoing;
mod peer_clock;
pub(crate) mod queue;
#[cfg(test)]
mod reordering_test;
pub(crate) mod transport;
