//! The sink and the source for Apache Kafka.

mod connection;
mod consumer;
mod encoding;
mod monitor;
mod offsets;
mod producer;
mod round;
mod runtime;
mod topics;

use crate::Context;
use rollcall_resources::integration::{KafkaSinkSettings, KafkaSourceSettings, Sink, Source};

#[must_use]
pub fn sink(settings: &KafkaSinkSettings, context: Context) -> Box<dyn Sink> {
    Box::new(producer::KafkaSink::new(settings.clone(), context))
}

#[must_use]
pub fn source(settings: &KafkaSourceSettings, context: Context) -> Box<dyn Source> {
    Box::new(consumer::KafkaSource::new(settings.clone(), context))
}
