//! Connects to another MQTT broker: a sink that publishes to it, and a source that subscribes to it.

mod client;
mod codec;
mod connection;
mod exact_id;
mod filter_history;
mod loops;
mod oversized;
mod reason;
mod retained_probe;
mod shared;
mod sink;
mod source;

pub use client::Client;
pub use filter_history::FilterHistory;
pub use sink::{retained_sink, sink, sink_with_client};
pub use source::{source, source_with_client, source_with_history};
