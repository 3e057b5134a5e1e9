//! Parses and formats the `traceparent` header (W3C Trace Context, section 3.2): `version-trace-parent-flags` in
//! hexadecimal. OpenTelemetry's propagator accepts truncated fields, and allocates for each request.

use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};

/// Returns the caller's span context, or `None` if the header is invalid.
pub(crate) fn parse(header: &str) -> Option<SpanContext> {
    let mut parts = header.trim().split('-');
    let version = parts.next()?;
    let trace = parts.next()?;
    let span = parts.next()?;
    let flags = parts.next()?;
    let lengths = [version.len(), trace.len(), span.len(), flags.len()];

    // Later versions may append fields, but version 00 must have exactly four.
    let is_known = version != "ff" && (version != "00" || parts.next().is_none());
    let is_lower_hex = |part: &str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if lengths != [2, 32, 16, 2] || !is_known || ![version, trace, span, flags].into_iter().all(is_lower_hex) {
        return None;
    }

    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?) & TraceFlags::SAMPLED;
    let trace = TraceId::from_hex(trace).ok()?;
    let span = SpanId::from_hex(span).ok()?;
    let context = SpanContext::new(trace, span, flags, true, TraceState::default());
    context.is_valid().then_some(context)
}

/// Returns the header value for a span, or `None` if the span context is invalid.
pub(crate) fn to_header(span: &SpanContext) -> Option<String> {
    span.is_valid().then(|| format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_traceparent_header_round_trips() {
        let span = parse(GOOD).unwrap_or_else(|| panic!("refused"));
        assert!(span.is_sampled() && span.is_remote());
        assert_eq!(to_header(&span).as_deref(), Some(GOOD));
        assert!(parse(&GOOD.replace("-01", "-00")).is_some_and(|span| !span.is_sampled()));
        assert!(parse(&format!("{}-more", GOOD.replacen("00", "cc", 1))).is_some(), "a later version may have more");
    }

    #[test]
    fn an_invalid_traceparent_is_rejected() {
        let zero = "00-00000000000000000000000000000000-b7ad6b7169203331-01";
        let upper = GOOD.to_uppercase();
        let more = format!("{GOOD}-00");
        for header in ["", "00", "-", zero, &upper, &more, &GOOD.replacen("00", "ff", 1), &GOOD[..54], "00-é-é-01"] {
            assert!(parse(header).is_none(), "{header:?}");
        }
        assert_eq!(to_header(&SpanContext::empty_context()), None);
    }
}
