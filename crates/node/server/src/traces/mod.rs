//! Exports request traces to an OpenTelemetry collector with OTLP over gRPC.
//!
//! Other crates create spans with the target [`TRACE`](trace::TRACE). This module samples requests (`RequestSampler`),
//! propagates the trace context between processes, and exports the spans.

mod sampler;
mod traceparent;

use opentelemetry::{KeyValue, trace::TraceContextExt as _, trace::TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracerProvider},
};
use rollcall_contracts::trace;
use sampler::RequestSampler;
use std::time::Duration;
use tracing::{Metadata, Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::{Layer, filter::filter_fn, registry::LookupSpan};

/// The maximum number of spans queued for export. Further spans are dropped.
const QUEUED_SPANS_MAX: usize = 8_192;
const SPANS_PER_EXPORT_MAX: usize = 512;
/// The maximum time for which a span is held back for batching.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The collector and the sampling rate for traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TraceSettings {
    /// The collector, `http://host:port` or `https://host:port`.
    pub(crate) endpoint: String,
    /// One in this many requests is traced, in addition to those whose caller requests a trace. With 0, only requests
    /// whose caller requests a trace are traced.
    pub(crate) one_in: u32,
    /// The node's name.
    pub(crate) node: String,
    /// The program's version.
    pub(crate) version: &'static str,
}

/// An error in starting the trace exporter.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TraceError {
    /// The exporter rejected the endpoint.
    #[error("cannot export traces to {endpoint:?}: {why}")]
    Endpoint { endpoint: String, why: String },
    #[error("cannot start the trace exporter's thread: {0}")]
    Runtime(#[from] std::io::Error),
}

/// Keeps the span exporter running. Dropping it flushes the queued spans.
pub(crate) struct ExporterGuard {
    provider: SdkTracerProvider,
    /// The exporter has its own runtime, so that it does not delay the tasks that serve clients.
    _runtime: tokio::runtime::Runtime,
}

impl Drop for ExporterGuard {
    fn drop(&mut self) {
        // An unreachable collector must not block shutdown.
        let _ = self.provider.shutdown_with_timeout(EXPORT_TIMEOUT);
    }
}

/// Starts tracing requests. The caller must add the returned layer to the process's `tracing` subscriber.
///
/// An unreachable collector is not an error: spans are dropped until it becomes reachable.
pub(crate) fn start<S>(
    settings: &TraceSettings,
) -> Result<(impl Layer<S> + Send + Sync + use<S>, ExporterGuard), TraceError>
where
    S: Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
{
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name("traces").enable_all().build()?;
    let exporter = {
        let _entered = runtime.enter();
        let exporter =
            SpanExporter::builder().with_tonic().with_endpoint(&settings.endpoint).with_timeout(EXPORT_TIMEOUT);
        exporter
            .build()
            .map_err(|error| TraceError::Endpoint { endpoint: settings.endpoint.clone(), why: error.to_string() })?
    };

    let batches = BatchConfigBuilder::default()
        .with_max_queue_size(QUEUED_SPANS_MAX)
        .with_max_export_batch_size(SPANS_PER_EXPORT_MAX)
        .with_scheduled_delay(EXPORT_INTERVAL)
        .build();

    let attributes = [
        KeyValue::new("service.instance.id", settings.node.clone()),
        KeyValue::new("service.version", settings.version),
    ];

    let provider = SdkTracerProvider::builder()
        .with_span_processor(BatchSpanProcessor::builder(exporter).with_batch_config(batches).build())
        // Spans are created only for requests that have already been sampled.
        .with_sampler(Sampler::AlwaysOn)
        .with_resource(Resource::builder_empty().with_service_name("rollcall").with_attributes(attributes).build())
        .build();

    let layer = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("rollcall"))
        .with_location(false)
        .with_threads(false)
        .with_filter(filter_fn(is_trace));

    trace::install_tracer(Box::new(Tracer(RequestSampler::new(settings.one_in))));
    Ok((layer, ExporterGuard { provider, _runtime: runtime }))
}

fn is_trace(metadata: &Metadata<'_>) -> bool {
    metadata.target() == trace::TRACE
}

/// Samples requests and propagates spans in the W3C Trace Context format.
struct Tracer(RequestSampler);

impl trace::Tracer for Tracer {
    fn should_trace(&self, traceparent: Option<&str>) -> bool {
        let is_asked_for = traceparent.and_then(traceparent::parse).is_some_and(|caller| caller.is_sampled());
        self.0.should_trace(is_asked_for)
    }

    fn set_remote_parent(&self, span: &Span, traceparent: &str) {
        if let Some(caller) = traceparent::parse(traceparent) {
            // This fails only if the span is disabled.
            let _ = span.set_parent(opentelemetry::Context::new().with_remote_span_context(caller));
        }
    }

    fn traceparent(&self, span: &Span) -> Option<String> {
        traceparent::to_header(span.context().span().span_context())
    }
}
