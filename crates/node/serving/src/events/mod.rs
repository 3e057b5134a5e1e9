//! Consumers of the partitions' feeds: takeovers, wills and client events.

pub(crate) mod feed_reader;
pub(crate) mod feeds;
pub(crate) mod inbox_leaders;
mod inbox_messages;
mod ingest_batch;
mod ingester;
mod late_wills;
pub(crate) mod progress;
mod repeater;
pub(crate) mod will_sender;
