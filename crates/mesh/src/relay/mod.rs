//! Calls over a third node, where two have no link.

pub(crate) mod calls;
pub(crate) mod choice;
pub(crate) mod next_hops;
