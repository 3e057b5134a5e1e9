//! Relays calls through a third node when two nodes have no working link.

pub(crate) mod calls;
pub(crate) mod choice;
pub(crate) mod next_hops;
