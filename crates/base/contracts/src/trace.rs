//! Starts request traces and propagates them between nodes.
//!
//! A traced request has a `tracing` span with the target [`TRACE`]. All other requests have [`Span::none`] and pay no
//! tracing cost. Code gets the current span from [`current_span`] instead of from an argument, and queued work stores its
//! span. A [`Tracer`] exports the spans.

use std::sync::OnceLock;
use tracing::Span;

/// The `tracing` target that is reserved for request trace spans.
pub const TRACE: &str = "rollcall::trace";

/// Samples requests and converts between spans and W3C Trace Context `traceparent` values.
pub trait Tracer: Send + Sync {
    /// Decides whether to trace a request that starts on this node. `traceparent` is the value that the caller sent, if
    /// any.
    fn should_trace(&self, traceparent: Option<&str>) -> bool;

    /// Makes a new span the child of a span in another process. Ignores an invalid `traceparent`.
    fn set_remote_parent(&self, span: &Span, traceparent: &str);

    /// Returns the `traceparent` value that identifies the span to other processes.
    fn traceparent(&self, span: &Span) -> Option<String>;
}

static TRACER: OnceLock<Box<dyn Tracer>> = OnceLock::new();

/// Installs the process-wide tracer. Only the first call has an effect.
pub fn install_tracer(tracer: Box<dyn Tracer>) {
    let _ = TRACER.set(tracer);
}

/// Creates the span of a request that starts on this node, or a disabled span if the request is not sampled.
pub fn begin(traceparent: Option<&str>, span: impl FnOnce() -> Span) -> Span {
    match TRACER.get() {
        Some(tracer) if tracer.should_trace(traceparent) => with_remote_parent(tracer.as_ref(), traceparent, span()),
        _ => Span::none(),
    }
}

/// Creates a span that continues a peer's trace, or a disabled span if `traceparent` is empty.
pub fn continue_trace(traceparent: &str, span: impl FnOnce() -> Span) -> Span {
    match TRACER.get() {
        Some(tracer) if !traceparent.is_empty() => with_remote_parent(tracer.as_ref(), Some(traceparent), span()),
        _ => Span::none(),
    }
}

fn with_remote_parent(tracer: &dyn Tracer, traceparent: Option<&str>, span: Span) -> Span {
    if let Some(traceparent) = traceparent {
        tracer.set_remote_parent(&span, traceparent);
    }
    span
}

/// Returns the current trace span, or a disabled span outside a traced request.
#[must_use]
pub fn current_span() -> Span {
    if TRACER.get().is_none() {
        return Span::none();
    }
    let span = Span::current();
    if span.metadata().is_some_and(|metadata| metadata.target() == TRACE) { span } else { Span::none() }
}

/// Creates one span for work done on behalf of a batch. The span is a child of the first traced request and links to
/// the others.
pub fn batch_span<'a>(of: impl Iterator<Item = &'a Span>, span: impl FnOnce(&Span) -> Span) -> Span {
    let mut traced = of.filter(|span| !span.is_disabled());
    let Some(first) = traced.next() else { return Span::none() };
    let span = span(first);
    for other in traced.take(LINKS_MAX) {
        span.follows_from(other);
    }
    span
}

/// Maximum number of links per span.
const LINKS_MAX: usize = 16;

/// Returns the current span's `traceparent` for a call to another node; empty outside a traced request.
#[must_use]
pub fn traceparent() -> String {
    let Some(tracer) = TRACER.get() else { return String::new() };
    let span = current_span();
    if span.is_disabled() { String::new() } else { tracer.traceparent(&span).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_tracer_nothing_is_traced_and_no_span_is_made() {
        let never = || -> Span { panic!("nobody traces") };
        assert!(begin(Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"), never).is_disabled());
        assert!(continue_trace("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", never).is_disabled());
        assert!(batch_span([Span::none(), Span::none()].iter(), |_| never()).is_disabled());
        assert!(current_span().is_disabled());
        assert_eq!(traceparent(), "");
    }
}
