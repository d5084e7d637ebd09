//! [W3C trace context](https://www.w3.org/TR/trace-context/) in the headers of records. OpenTelemetry's propagator is
//! not used: it is part of the SDK, which is the program's to choose, and the global one does nothing by default.

use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::consumer::ConsumerRecord;

pub(crate) const TRACEPARENT: &[u8] = b"traceparent";
pub(crate) const TRACESTATE: &[u8] = b"tracestate";

/// Makes a new span the child of the one in a record's headers, if there is one.
pub(crate) fn continue_trace(span: &Span, record: &ConsumerRecord) {
    if !span.is_disabled()
        && let Some(parent) = read(record.headers())
    {
        // It fails if the subscriber has no layer for OpenTelemetry, and then there is no trace to continue.
        let _untraced = span.set_parent(opentelemetry::Context::new().with_remote_span_context(parent));
    }
}

/// The values of `traceparent` and `tracestate` for a span. If a filter has disabled it, they are those of the span
/// around it, so that the trace does not break. `None` outside of traces.
pub(crate) fn headers_of(span: &Span) -> Option<(String, String)> {
    let context = span.clone().or_current().context();
    let span = context.span();
    let ids = span.span_context();
    ids.is_valid().then(|| {
        let parent = format!("00-{}-{}-{:02x}", ids.trace_id(), ids.span_id(), u8::from(ids.is_sampled()));
        (parent, ids.trace_state().header())
    })
}

/// Of repeated headers the last counts. A malformed `tracestate` counts as empty.
pub(crate) fn read<'a>(headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<SpanContext> {
    let (mut parent, mut state) = (None, None);
    for (name, value) in headers {
        match name {
            TRACEPARENT => parent = value,
            TRACESTATE => state = value,
            _ => {}
        }
    }
    let mut fields = str::from_utf8(parent?).ok()?.trim_ascii().split('-');
    let is_hex = |field: &str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let mut hex = |digits: usize| fields.next().filter(|field| field.len() == digits && is_hex(field));
    let (version, trace, span, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
    // Later versions may append fields.
    if version == "ff" || (version == "00" && fields.next().is_some()) {
        return None;
    }
    let (trace, span) = (TraceId::from_hex(trace).ok()?, SpanId::from_hex(span).ok()?);
    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?) & TraceFlags::SAMPLED;
    let state = state.and_then(|state| str::from_utf8(state).ok()?.parse().ok()).unwrap_or_default();
    Some(SpanContext::new(trace, span, flags, true, state)).filter(SpanContext::is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracestate_may_have_white_space_around_its_commas() {
        let parent = &b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"[..];
        let headers = [(TRACEPARENT, Some(parent)), (TRACESTATE, Some(b"a=1, b=2 ,\tc=3, ,d=4"))];
        assert_eq!(read(headers.into_iter()).unwrap().trace_state().header(), "a=1,b=2,c=3,d=4");
    }

    #[test]
    fn malformed_headers_are_ignored() {
        let (trace, span) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
        for (parent, is_sampled) in [
            (format!("00-{trace}-{span}-01"), Some(true)),
            (format!("00-{trace}-{span}-02"), Some(false)),
            (format!("01-{trace}-{span}-01-more"), Some(true)),
            (format!("00-{trace}-{span}-01-more"), None),
            (format!("ff-{trace}-{span}-01"), None),
            (format!("00-{trace}-{span}-+1"), None),
            (format!("00-{trace}-{span}"), None),
            (format!("00-{span}-{span}-01"), None),
            (format!("00-{}-{span}-01", trace.to_uppercase()), None),
            (format!("00-{trace}-0000000000000000-01"), None),
            (String::new(), None),
        ] {
            let headers = [(TRACEPARENT, Some(parent.as_bytes())), (TRACESTATE, Some(b"no pair"))];
            assert_eq!(read(headers.into_iter()).map(|ids| ids.is_sampled()), is_sampled, "{parent}");
        }
    }
}
