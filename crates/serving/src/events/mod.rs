//! Consumers of the partitions' feeds: takeovers, wills and client events.

pub(crate) mod feed_reader;
pub(crate) mod feeds;
pub(crate) mod inbox_leaders;
mod portion;
pub(crate) mod progress;
mod taker;
