//! Consumers of the partitions' feeds: takeovers, wills and client events.

pub(crate) mod feed_reader;
pub(crate) mod feeds;
pub(crate) mod inbox_leaders;
mod ingest_batch;
mod ingester;
pub(crate) mod progress;
pub(crate) mod retained_wills;
