//! The sink and the source for Apache RocketMQ 5, over the gRPC protocol of its proxy.

mod compression;
mod connection;
mod consumer;
mod message;
mod pacing;
mod producer;
mod protocol;
mod receipts;
mod routes;
mod signature;

use crate::Context;
use rollcall_resources::integration::{RocketMqSinkSettings, RocketMqSourceSettings, Sink, Source};

#[must_use]
pub fn sink(settings: &RocketMqSinkSettings, context: Context) -> Box<dyn Sink> {
    Box::new(producer::RocketMqSink::new(settings.clone(), context))
}

#[must_use]
pub fn source(settings: &RocketMqSourceSettings, context: Context) -> Box<dyn Source> {
    Box::new(consumer::RocketMqSource::new(settings.clone(), context))
}
