//! A session moves to the node that its client connects to.

pub(crate) mod fetch;
pub(crate) mod locate;
pub(crate) mod serve;
pub(crate) mod wire;
