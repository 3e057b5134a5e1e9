//! What this node does with the partitions' feeds.

pub(crate) mod feed_reader;
pub(crate) mod feeds;
pub(crate) mod inbox_leaders;
mod portion;
pub(crate) mod progress;
mod taker;
