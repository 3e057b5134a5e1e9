//! The sinks and sources against real servers.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod batches;
mod http;
mod kafka;
mod mqtt;
mod postgres;
mod rocketmq;
