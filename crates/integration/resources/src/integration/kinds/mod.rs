//! Rules, sinks and sources as kinds of resources. The warnings of each one read the others.

pub(crate) mod rules;
pub(crate) mod sinks;
pub(crate) mod sources;
