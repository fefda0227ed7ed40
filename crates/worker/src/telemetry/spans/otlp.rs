//! Encodes spans as OTLP/HTTP JSON (opentelemetry-proto 1, `ExportTraceServiceRequest`). Pure.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use model::id::ComponentId;
use serde_json::{Value as Json, json};

use super::span::{Span, Value};
use crate::telemetry::otlp::service_attributes;

/// The request body for `spans` of `node`.
pub(super) fn request(spans: &[Span], node: &str) -> Vec<u8> {
    let mut by_component: BTreeMap<Option<&ComponentId>, Vec<Json>> = BTreeMap::new();
    spans.iter().for_each(|one| by_component.entry(one.component.as_ref()).or_default().push(span(one)));
    let resources = by_component.into_iter().map(|(component, spans)| {
        json!({
            "resource": resource(component, node),
            "scopeSpans": [{"scope": {"name": "shoal", "version": env!("CARGO_PKG_VERSION")}, "spans": spans}],
        })
    });
    serde_json::to_vec(&json!({"resourceSpans": resources.collect::<Vec<_>>()})).expect("the JSON has string keys only")
}

pub(super) fn resource_attributes<'a>(component: Option<&'a ComponentId>, node: &'a str) -> impl Iterator<Item = (&'static str, &'a str)> {
    service_attributes(component, node).chain([("service.instance.id", node)])
}

pub(super) fn resource(component: Option<&ComponentId>, node: &str) -> Json {
    json!({"attributes": resource_attributes(component, node).map(|(key, value)| attribute(key, &text(value))).collect::<Vec<_>>()})
}

fn span(span: &Span) -> Json {
    let started = span.started_at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut attributes: Vec<_> = span.attributes.iter().map(|(key, value)| attribute(key, value)).collect();
    attributes.extend(span.error.filter(|code| !code.is_empty()).map(|code| attribute("shoal.error.code", &text(code))));
    let mut whole = json!({
        "traceId": digits(&span.trace_id),
        "spanId": digits(&span.id),
        "name": span.name,
        "kind": span.kind as u8,
        // 64-bit numbers are text in this form, ids are hex.
        "startTimeUnixNano": started.as_nanos().to_string(),
        "endTimeUnixNano": (started + span.took).as_nanos().to_string(),
        "attributes": attributes,
    });
    if let Some(parent) = span.parent_id {
        whole["parentSpanId"] = digits(&parent).into();
    }
    if let Some(code) = span.error {
        // STATUS_CODE_ERROR.
        whole["status"] = json!({"code": 2, "message": code});
    }
    whole
}

fn attribute(key: &str, value: &Value) -> Json {
    let value = match value {
        Value::Text(text) => json!({"stringValue": text}),
        Value::Number(number) => json!({"intValue": number.to_string()}),
    };
    json!({"key": key, "value": value})
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn digits(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut out, byte| {
        write!(out, "{byte:02x}").expect("a string takes any text");
        out
    })
}

/// How many spans an accepted request has lost, and why: `partialSuccess` of the collector's `response`.
pub(super) fn rejected_spans(response: &[u8]) -> Option<(u64, String)> {
    let response: serde_json::Value = serde_json::from_slice(response).ok()?;
    let partial = response.get("partialSuccess")?;
    // The JSON form of Protocol Buffers writes a 64-bit number as text, and accepts both.
    let spans = partial.get("rejectedSpans")?;
    let spans = spans.as_u64().or_else(|| spans.as_str()?.parse().ok())?;
    let message = partial.get("errorMessage").and_then(serde_json::Value::as_str).unwrap_or("it gave no reason");
    (spans > 0).then(|| (spans, message.to_owned()))
}
