//! Takes the spans out of a guest's OTLP request, and puts them below a resource of the node. They stay encoded, so that a request takes
//! no more memory than its size. Pure.

use model::id::ComponentId;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{json, value::RawValue};

use super::otlp;
use crate::telemetry::otlp::{
    common::{self, Value},
    protobuf::{Encoder, Field, fields},
};

/// Field numbers, as `MESSAGE_FIELD`.
mod field {
    pub const REQUEST_RESOURCE_SPANS: u32 = 1;
    pub const RESOURCE_SPANS_RESOURCE: u32 = 1;
    pub const RESOURCE_SPANS_SCOPE_SPANS: u32 = 2;
    pub const RESOURCE_ATTRIBUTES: u32 = 1;
    pub const SCOPE_SPANS_SPANS: u32 = 2;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    Json,
    Protobuf,
}

/// Messages of the type `ScopeSpans`. In JSON, each has a comma before it.
#[derive(Debug, Default)]
pub(super) struct Scopes {
    pub(super) encoded: Vec<u8>,
    pub(super) spans: u64,
}

/// Each level of a request in JSON. Its other fields are ignored.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Level<'a> {
    #[serde(default, borrow)]
    resource_spans: Option<Vec<&'a RawValue>>,
    #[serde(default, borrow)]
    scope_spans: Option<Vec<&'a RawValue>>,
    #[serde(default)]
    spans: Option<Vec<IgnoredAny>>,
}

impl Encoding {
    pub(super) fn of(content_type: &str) -> Option<Self> {
        let media_type = content_type.split(';').next()?.trim();
        [Self::Json, Self::Protobuf].into_iter().find(|encoding| media_type.eq_ignore_ascii_case(encoding.content_type()))
    }

    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/x-protobuf",
        }
    }

    /// `None` if `request` is not an `ExportTraceServiceRequest`. The collector checks the content of the spans.
    pub(super) fn scopes(self, request: &[u8]) -> Option<Scopes> {
        match self {
            Self::Json => json_scopes(request).ok(),
            Self::Protobuf => protobuf_scopes(request),
        }
    }

    pub(super) fn request(self, scopes: &Scopes, component: &ComponentId, node: &str) -> Vec<u8> {
        if self == Self::Json {
            let head = format!(r#"{{"resourceSpans":[{{"resource":{},"scopeSpans":["#, otlp::resource(Some(component), node));
            return [head.as_bytes(), scopes.encoded.get(1..).unwrap_or_default(), b"]}]}"].concat();
        }
        let mut out = Encoder::default();
        out.message(field::REQUEST_RESOURCE_SPANS, |out| {
            out.message(field::RESOURCE_SPANS_RESOURCE, |out| {
                for (key, value) in otlp::resource_attributes(Some(component), node) {
                    common::attribute(out, field::RESOURCE_ATTRIBUTES, key, Value::Text(value));
                }
            });
            out.0.extend_from_slice(&scopes.encoded);
        });
        out.0
    }

    /// An `ExportTraceServiceResponse`. `rejected` is a number of spans and the reason.
    pub(super) fn response(self, rejected: Option<(u64, &str)>) -> Vec<u8> {
        match (self, rejected) {
            (Self::Json, None) => b"{}".into(),
            (Self::Json, Some((spans, why))) => {
                json!({"partialSuccess": {"rejectedSpans": spans.to_string(), "errorMessage": why}}).to_string().into()
            }
            (Self::Protobuf, None) => Vec::new(),
            (Self::Protobuf, Some((spans, why))) => common::partial_success(spans, why),
        }
    }

    /// Reads the `rejected` of [`Self::response`].
    pub(super) fn rejected(self) -> fn(&[u8]) -> Option<(u64, String)> {
        match self {
            Self::Json => otlp::rejected_spans,
            Self::Protobuf => common::rejected,
        }
    }
}

fn json_scopes(request: &[u8]) -> serde_json::Result<Scopes> {
    let mut scopes = Scopes::default();
    for resource in serde_json::from_slice::<Level>(request)?.resource_spans.unwrap_or_default() {
        for scope in serde_json::from_str::<Level>(resource.get())?.scope_spans.unwrap_or_default() {
            scopes.spans += serde_json::from_str::<Level>(scope.get())?.spans.unwrap_or_default().len() as u64;
            scopes.encoded.push(b',');
            scopes.encoded.extend_from_slice(scope.get().as_bytes());
        }
    }
    Ok(scopes)
}

fn protobuf_scopes(request: &[u8]) -> Option<Scopes> {
    let messages = |message, number| fields(message, number).map(|field| if let Field::Bytes(bytes) = field? { Some(bytes) } else { None });
    let (mut out, mut spans) = (Encoder::default(), 0);
    for resource in messages(request, field::REQUEST_RESOURCE_SPANS) {
        for scope in messages(resource?, field::RESOURCE_SPANS_SCOPE_SPANS) {
            spans += messages(scope?, field::SCOPE_SPANS_SPANS).try_fold(0, |count, span| span.map(|_| count + 1))?;
            out.bytes(field::RESOURCE_SPANS_SCOPE_SPANS, scope?);
        }
    }
    Some(Scopes { encoded: out.0, spans })
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &[u8] =
        br#"{"resourceSpans": [{"resource": {"attributes": [{"key": "forged"}]}, "scopeSpans": [{"spans": [{"name": "pay"}]}]},
        {"scopeSpans": [{"spans": [{}]}, {"spans": null}]}]}"#;
    const PROTOBUF: &[u8] = b"\x0a\x11\x0a\x06forged\x12\x07\x12\x05\x2a\x03pay\x0a\x04\x12\x02\x12\x00";

    #[test]
    fn keeps_the_spans_and_replaces_the_resource() {
        for (encoding, request) in [(Encoding::Json, JSON), (Encoding::Protobuf, PROTOBUF)] {
            let scopes = encoding.scopes(request).unwrap();
            let forwarded = encoding.request(&scopes, &"shop/web".parse().unwrap(), "one");
            assert_eq!((scopes.spans, encoding.scopes(&forwarded).unwrap().encoded), (2, scopes.encoded));
            let text = String::from_utf8_lossy(&forwarded);
            assert!(text.contains("pay") && text.contains("shop") && !text.contains("forged"), "{text}");
            assert!(encoding.scopes(&request[..request.len() - 1]).is_none());
            let rejected = [None, Some((2, "full"))].map(|rejected| encoding.rejected()(&encoding.response(rejected)));
            assert_eq!(rejected, [None, Some((2, "full".to_owned()))]);
        }
    }
}
