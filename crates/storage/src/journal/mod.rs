//! The journal: the logs of all inbox groups of a node, in segment files that only grow at their end.
//!
//! The log is the only store of a message. So a purged entry stays readable, in the group's *archive*, until its group
//! releases it or replaces it with an *excerpt*: the part that is still needed.
//!
//! Start reading at `record`, then `appender`.

pub(crate) mod appender;
pub(crate) mod archive;
#[cfg(test)]
mod crash_test;
pub(crate) mod index;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod segment;
pub(crate) mod writer;
