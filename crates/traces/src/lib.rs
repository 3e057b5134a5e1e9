//! Traces of requests on their way to a collector, by OTLP over gRPC.
//!
//! What is traced is made of spans with the target [`TRACE`](trace::TRACE); this crate chooses the requests
//! (`Choice`), names their spans for other processes, and sends them away. What does not belong here: where spans
//! begin and end, and logs.

#![forbid(unsafe_code)]

mod choice;
mod traceparent;

use choice::Choice;
use opentelemetry::{KeyValue, trace::TraceContextExt as _, trace::TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracerProvider},
};
use rollcall_contracts::trace;
use std::time::Duration;
use tracing::{Metadata, Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::{Layer, filter::filter_fn, registry::LookupSpan};

/// Spans that wait for the collector; further ones are dropped.
const SPANS_WAITING_MAX: usize = 8_192;
/// Spans of one message to the collector.
const SPANS_PER_EXPORT_MAX: usize = 512;
/// Longest time for which a span waits for others.
const EXPORT_EVERY: Duration = Duration::from_secs(1);
/// Longest time in which the collector may take a message.
const EXPORT_WITHIN: Duration = Duration::from_secs(5);

/// Where traces go, and how many there are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSettings {
    /// The collector, `http://host:port` or `https://host:port`.
    pub endpoint: String,
    /// One request in so many is traced, beside those whose askers want it; 0 for these alone.
    pub one_in: u32,
    /// The node's name.
    pub node: String,
    /// The program's version.
    pub version: &'static str,
}

/// Why no traces are sent.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// The endpoint is refused.
    #[error("traces cannot be sent to {endpoint:?}: {why}")]
    Endpoint {
        /// As it was set.
        endpoint: String,
        /// The library's sentence.
        why: String,
    },
    /// No thread could be had for it.
    #[error("traces cannot be sent: {0}")]
    Runtime(#[from] std::io::Error),
}

/// Sends spans away, for as long as this is held; then those that wait are sent.
pub struct Export {
    provider: SdkTracerProvider,
    /// What talks to the collector runs here: it must not take time from what serves clients.
    _runtime: tokio::runtime::Runtime,
}

impl Drop for Export {
    fn drop(&mut self) {
        // A collector that is away is no reason to stay.
        let _ = self.provider.shutdown_with_timeout(EXPORT_WITHIN);
    }
}

/// Traces requests from now on. The layer belongs into the process's subscriber.
///
/// # Errors
/// See [`TraceError`]. A collector that is not there is no error: spans are dropped until it is.
pub fn start<S>(settings: &TraceSettings) -> Result<(impl Layer<S> + Send + Sync + use<S>, Export), TraceError>
where
    S: Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
{
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name("traces").enable_all().build()?;
    let exporter = {
        let _entered = runtime.enter();
        let exporter =
            SpanExporter::builder().with_tonic().with_endpoint(&settings.endpoint).with_timeout(EXPORT_WITHIN);
        exporter
            .build()
            .map_err(|error| TraceError::Endpoint { endpoint: settings.endpoint.clone(), why: error.to_string() })?
    };
    let batches = BatchConfigBuilder::default()
        .with_max_queue_size(SPANS_WAITING_MAX)
        .with_max_export_batch_size(SPANS_PER_EXPORT_MAX)
        .with_scheduled_delay(EXPORT_EVERY)
        .build();
    let attributes = [
        KeyValue::new("service.instance.id", settings.node.clone()),
        KeyValue::new("service.version", settings.version),
    ];
    let provider = SdkTracerProvider::builder()
        .with_span_processor(BatchSpanProcessor::builder(exporter).with_batch_config(batches).build())
        // Spans are made only for requests that were chosen before.
        .with_sampler(Sampler::AlwaysOn)
        .with_resource(Resource::builder_empty().with_service_name("rollcall").with_attributes(attributes).build())
        .build();
    let layer = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("rollcall"))
        .with_location(false)
        .with_threads(false)
        .with_filter(filter_fn(is_trace));
    trace::trace_with(Box::new(Tracer(Choice::new(settings.one_in))));
    Ok((layer, Export { provider, _runtime: runtime }))
}

fn is_trace(metadata: &Metadata<'_>) -> bool {
    metadata.target() == trace::TRACE
}

/// Chooses requests, and speaks of spans as W3C Trace Context does.
struct Tracer(Choice);

impl trace::Tracer for Tracer {
    fn wants(&self, traceparent: Option<&str>) -> bool {
        let is_asked_for = traceparent.and_then(traceparent::read).is_some_and(|asker| asker.is_sampled());
        self.0.wants(is_asked_for)
    }

    fn continues(&self, span: &Span, traceparent: &str) {
        if let Some(asker) = traceparent::read(traceparent) {
            // An error means that the span is none.
            let _ = span.set_parent(opentelemetry::Context::new().with_remote_span_context(asker));
        }
    }

    fn traceparent(&self, span: &Span) -> Option<String> {
        traceparent::write(span.context().span().span_context())
    }
}
