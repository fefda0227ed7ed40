//! W3C trace context (`traceparent`, level 1). Owns parsing and formatting the header; pure. Must never know where
//! spans are exported.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::{random, telemetry::request_id::RequestId};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// `00-`, 32 digits, `-`, 16 digits, `-`, 2 digits.
const LENGTH: usize = 55;

/// The value of a `traceparent` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TraceContext {
    /// The trace id; never all zero.
    pub trace_id: [u8; 16],
    /// The span id of the sender, the parent of the receiver's span; never all zero.
    pub parent_id: [u8; 8],
    /// The trace is recorded.
    pub sampled: bool,
}

/// The trace context of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestTrace {
    /// The context for the component: its parent is the gateway's own span if there is one
    /// ([`crate::Config::own_spans`]), else the client's.
    pub context: TraceContext,
    /// The span id of the client, if it sent a valid header.
    pub client_span: Option<[u8; 8]>,
}

/// The share of traces that is recorded. Determined by the trace id, so that all nodes make the same decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sampling {
    /// Traces whose last seven bytes are below this value are recorded.
    below: u64,
}

impl Sampling {
    /// Records this many millionths of all traces.
    pub fn millionths(share: u32) -> Self {
        Self { below: ((u64::from(share.min(1_000_000)) << 36) / 1_000_000) << 20 }
    }

    fn samples(self, trace_id: &[u8; 16]) -> bool {
        trace_id[9..].iter().fold(0, |value, byte| value << 8 | u64::from(*byte)) < self.below
    }
}

impl TraceContext {
    /// A new span id.
    pub fn new_span() -> [u8; 8] {
        random::next().max(1).to_be_bytes()
    }

    /// Parses a `traceparent` value; `None` when it is invalid, and then `tracestate` must be dropped as well.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text.as_bytes();
        let version = hex::<1>(bytes.get(..2)?)?[0];
        let ends = match version {
            0 => bytes.len() == LENGTH,
            0xff => false,
            // Later versions may append fields.
            _ => bytes.len() == LENGTH || bytes.get(LENGTH) == Some(&b'-'),
        };
        if !ends || [2, 35, 52].into_iter().any(|at| bytes.get(at) != Some(&b'-')) {
            return None;
        }
        let trace_id = hex::<16>(bytes.get(3..35)?)?;
        let parent_id = hex::<8>(bytes.get(36..52)?)?;
        let flags = hex::<1>(bytes.get(53..LENGTH)?)?[0];
        (trace_id != [0; 16] && parent_id != [0; 8]).then_some(Self { trace_id, parent_id, sampled: flags & 1 == 1 })
    }

    /// The header value, with memory that its clones share: every request has two.
    pub fn header(&self) -> HeaderValue {
        HeaderValue::from_maybe_shared(Bytes::from_owner(self.text())).expect("hex digits are visible ASCII")
    }

    /// The trace id as 32 hex digits in ASCII.
    pub fn trace_id_digits(&self) -> [u8; 32] {
        let mut digits = [0; 32];
        write_hex(&mut digits, &self.trace_id);
        digits
    }

    /// Written by hand: formatting took 0.9 µs of the 24 µs of a request.
    fn text(&self) -> [u8; LENGTH] {
        let mut out = *b"00-00000000000000000000000000000000-0000000000000000-00";
        write_hex(&mut out[3..35], &self.trace_id);
        write_hex(&mut out[36..52], &self.parent_id);
        write_hex(&mut out[53..], &[u8::from(self.sampled)]);
        out
    }
}

impl std::fmt::Display for TraceContext {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.pad(text(&self.text()))
    }
}

/// The trace context of a request: the client's, or a new one. `own_spans` is set when the gateway records spans, for
/// this share of traces.
pub(crate) fn from_headers(headers: &HeaderMap, id: &RequestId, own_spans: Option<Sampling>) -> RequestTrace {
    let picks = |trace_id| own_spans.is_none_or(|sampling| sampling.samples(trace_id));
    let mut given = headers.get_all(TRACEPARENT).iter();
    let one = given.next().filter(|_| given.next().is_none());
    match one.and_then(|value| value.to_str().ok()).and_then(TraceContext::parse) {
        Some(client) => {
            let parent_id = if own_spans.is_some() { TraceContext::new_span() } else { client.parent_id };
            let context = TraceContext { parent_id, sampled: client.sampled && picks(&client.trace_id), ..client };
            RequestTrace { context, client_span: Some(client.parent_id) }
        }
        None => {
            // The trace id equals the request id, so that one finds the other.
            let trace_id = id.trace_id();
            let context = TraceContext { sampled: picks(&trace_id), trace_id, parent_id: TraceContext::new_span() };
            RequestTrace { context, client_span: None }
        }
    }
}

/// Sets `traceparent`, and removes a `tracestate` that came without a valid one.
pub(crate) fn insert_headers(headers: &mut HeaderMap, trace: &RequestTrace) {
    headers.insert(TRACEPARENT, trace.context.header());
    if trace.client_span.is_none() {
        headers.remove(TRACESTATE);
    }
}

fn hex<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    // The standard allows lower case only.
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let mut out = [0; N];
    for (byte, pair) in out.iter_mut().zip(digits.as_chunks::<2>().0) {
        *byte = digit(pair[0])? << 4 | digit(pair[1])?;
    }
    Some(out)
}

/// Writes two digits for each of `bytes`.
fn write_hex(out: &mut [u8], bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for (pair, byte) in out.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 15)];
    }
}

fn text(digits: &[u8]) -> &str {
    std::str::from_utf8(digits).expect("hex digits and dashes are text")
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const GOOD: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn parses_valid_traceparent_only() {
        let check = |text: &str, valid: bool| assert_eq!(TraceContext::parse(text).is_some(), valid, "{text:?}");
        check(GOOD, true);
        check("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00", true);
        check("cc-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-what-else", true);
        check("cc-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01.what-else", false);
        check("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-what-else", false);
        check("ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", false);
        check("00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01", false);
        check("00-00000000000000000000000000000000-b7ad6b7169203331-01", false);
        check("00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01", false);
        check("00-0af7651916cd43dd8448eb211c80319c_b7ad6b7169203331-01", false);
        check("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-0", false);
        check("00-0af7651916cd43dd8448eb211c80319c-b7ad6b716920333-1-01", false);
        check("", false);
        check("00", false);
    }

    #[test]
    fn formats_a_parsed_traceparent_unchanged() {
        let context = TraceContext::parse(GOOD).expect("valid");
        assert!(context.sampled);
        assert_eq!(context.to_string(), GOOD);
        assert_eq!(text(&context.trace_id_digits()), "0af7651916cd43dd8448eb211c80319c");
    }

    fn headers(given: &[&'static str]) -> HeaderMap {
        let mut headers: HeaderMap = given.iter().map(|value| (TRACEPARENT, HeaderValue::from_static(value))).collect();
        if given.len() > 1 {
            headers.append(TRACEPARENT, HeaderValue::from_static(given[1]));
        }
        headers.insert(TRACESTATE, HeaderValue::from_static("vendor=1"));
        headers
    }

    #[test]
    fn continues_a_client_trace_or_starts_one_from_the_request_id() {
        let id = RequestId::new(SystemTime::now());
        let mut goes_on = headers(&[GOOD]);
        let trace = from_headers(&goes_on, &id, None);
        assert_eq!((trace.context.to_string().as_str(), trace.client_span), (GOOD, Some(trace.context.parent_id)));
        insert_headers(&mut goes_on, &trace);
        assert_eq!((goes_on[TRACEPARENT].to_str().ok(), goes_on.contains_key(TRACESTATE)), (Some(GOOD), true));
        let recorded = from_headers(&goes_on, &id, Some(Sampling::millionths(1_000_000)));
        assert_eq!(recorded.context.trace_id, trace.context.trace_id);
        assert_ne!(recorded.context.parent_id, trace.context.parent_id, "the gateway's own span stands between");
        assert_eq!(recorded.client_span, Some(trace.context.parent_id));

        for mut new_trace in [headers(&[]), headers(&["00-1-2-3"]), headers(&[GOOD, GOOD])] {
            let trace = from_headers(&new_trace, &id, None);
            assert_eq!(trace.client_span, None);
            assert_eq!(text(&trace.context.trace_id_digits()), id.text().replace('-', ""));
            insert_headers(&mut new_trace, &trace);
            assert_eq!(new_trace.get_all(TRACEPARENT).iter().count(), 1);
            assert!(!new_trace.contains_key(TRACESTATE), "tracestate without a valid traceparent is removed");
        }
        let foreign = RequestId::accept(&HeaderValue::from_static("from-a-proxy")).expect("an id");
        assert_ne!(from_headers(&headers(&[]), &foreign, None).context.trace_id, [0; 16]);
    }

    #[test]
    fn samples_a_share_of_traces() {
        let recorded = |share: u32| {
            let sampling = Some(Sampling::millionths(share));
            let one = || from_headers(&HeaderMap::new(), &RequestId::new(SystemTime::now()), sampling);
            std::iter::repeat_with(one).take(4_000).filter(|trace| trace.context.sampled).count()
        };
        assert_eq!((recorded(0), recorded(1_000_000)), (0, 4_000));
        assert!((800..1_200).contains(&recorded(250_000)));
        let id = RequestId::new(SystemTime::now());
        let unwanted = headers(&["00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"]);
        assert!(
            !from_headers(&unwanted, &id, Some(Sampling::millionths(1_000_000))).context.sampled,
            "the client has not sampled the trace"
        );
    }
}
