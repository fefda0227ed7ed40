//! Encodes log entries as an `ExportLogsServiceRequest` of opentelemetry-proto 1. Pure.

use std::{collections::BTreeMap, ops::Range};

use api::v1::{AccessLine, LogEntry, LogLine, LogStream};
use model::id::{ComponentId, RevisionNumber, Timestamp};

use crate::telemetry::otlp::{
    common::{Value, any_value, attribute},
    protobuf::Encoder,
};

/// Field numbers, as `MESSAGE_FIELD`.
mod field {
    pub const REQUEST_RESOURCE_LOGS: u32 = 1;
    pub const RESOURCE_LOGS_RESOURCE: u32 = 1;
    pub const RESOURCE_LOGS_SCOPE_LOGS: u32 = 2;
    pub const RESOURCE_ATTRIBUTES: u32 = 1;
    pub const SCOPE_LOGS_SCOPE: u32 = 1;
    pub const SCOPE_LOGS_RECORDS: u32 = 2;
    pub const SCOPE_NAME: u32 = 1;
    pub const RECORD_TIME: u32 = 1;
    pub const RECORD_SEVERITY_NUMBER: u32 = 2;
    pub const RECORD_SEVERITY_TEXT: u32 = 3;
    pub const RECORD_BODY: u32 = 5;
    pub const RECORD_ATTRIBUTES: u32 = 6;
    pub const RECORD_TRACE_ID: u32 = 9;
    pub const RECORD_OBSERVED_TIME: u32 = 11;
}

const INFO: (u64, &str) = (9, "INFO");
const WARN: (u64, &str) = (13, "WARN");
const ERROR: (u64, &str) = (17, "ERROR");

const NANOS_PER_MILLI: u64 = 1_000_000;

/// What becomes an OTLP resource.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source<'a> {
    component: Option<&'a ComponentId>,
    revision: Option<RevisionNumber>,
    is_access: bool,
}

/// The request body for `part` of the `entries` of `node`, which start at `position` in their queue. A line has the same time in every
/// part, so that a back end can discard duplicates.
pub(super) fn request(entries: &[LogEntry], part: Range<usize>, position: u64, node: &str, now: Timestamp) -> Vec<u8> {
    let mut sources: BTreeMap<Source<'_>, Encoder> = BTreeMap::new();
    // An entry without a time gets the time of its neighbor.
    let mut time = entries[..part.start].iter().rev().chain(entries).find_map(time_of).unwrap_or(now);
    for (entry, position) in entries.iter().zip(position..).take(part.end).skip(part.start) {
        time = time_of(entry).unwrap_or(time);
        // Lines are timed in milliseconds, but back ends sort by time, and Loki discards equal lines with equal times.
        let nanos = time.0.saturating_mul(NANOS_PER_MILLI).saturating_add(position % NANOS_PER_MILLI);
        sources.entry(source_of(entry)).or_default().message(field::SCOPE_LOGS_RECORDS, |out| record(out, entry, nanos));
    }
    let mut out = Encoder::default();
    for (source, records) in sources {
        out.message(field::REQUEST_RESOURCE_LOGS, |out| {
            out.message(field::RESOURCE_LOGS_RESOURCE, |out| resource(out, &source, node));
            out.message(field::RESOURCE_LOGS_SCOPE_LOGS, |out| {
                out.message(field::SCOPE_LOGS_SCOPE, |out| out.bytes(field::SCOPE_NAME, b"shoal"));
                out.0.extend_from_slice(&records.0);
            });
        });
    }
    out.0
}

/// A request with one message of the node, which any working collector accepts.
pub(super) fn notice(text: String, node: &str, now: Timestamp) -> Vec<u8> {
    request(&[LogEntry::Absent { node: node.to_owned(), reason: text }], 0..1, 0, node, now)
}

fn time_of(entry: &LogEntry) -> Option<Timestamp> {
    match entry {
        LogEntry::Line(line) => Some(line.at.0),
        LogEntry::Access(line) => Some(line.at.0),
        LogEntry::Dropped { .. } | LogEntry::Absent { .. } => None,
    }
}

fn source_of(entry: &LogEntry) -> Source<'_> {
    match entry {
        LogEntry::Line(line) => Source { component: Some(&line.component), revision: Some(line.revision), is_access: false },
        LogEntry::Access(line) => Source { component: line.component.as_ref(), revision: line.revision, is_access: true },
        LogEntry::Dropped { component, access, .. } => Source { component: component.as_ref(), revision: None, is_access: *access },
        LogEntry::Absent { .. } => Source { component: None, revision: None, is_access: false },
    }
}

fn resource(out: &mut Encoder, source: &Source<'_>, node: &str) {
    let mut text = |key: &str, value: &str| attribute(out, field::RESOURCE_ATTRIBUTES, key, Value::Text(value));
    crate::telemetry::otlp::service_attributes(source.component, node).for_each(|(key, value)| text(key, value));
    // A label in Loki. In a stream shared with another queue, the backlog of this queue would be rejected as too old.
    text("service.instance.id", &format!("{node}{}", if source.is_access { "/access" } else { "" }));
    if let Some(revision) = source.revision {
        attribute(out, field::RESOURCE_ATTRIBUTES, "shoal.revision", Value::Number(revision.0));
    }
}

fn record(out: &mut Encoder, entry: &LogEntry, nanos: u64) {
    out.fixed64(field::RECORD_TIME, nanos);
    out.fixed64(field::RECORD_OBSERVED_TIME, nanos);
    match entry {
        LogEntry::Line(line) => output_record(out, line),
        LogEntry::Access(line) => access_record(out, line),
        LogEntry::Dropped { lines, access, .. } => {
            body(out, "host", &format!("{lines} {} lines dropped", if *access { "access" } else { "log" }));
            severity(out, WARN);
            attribute(out, field::RECORD_ATTRIBUTES, "shoal.dropped_lines", Value::Number(*lines));
        }
        LogEntry::Absent { reason, .. } => body(out, "host", reason),
    }
}

/// Has no severity: many loggers write every level to standard error.
fn output_record(out: &mut Encoder, line: &LogLine) {
    let stream = match line.stream {
        LogStream::Stdout => "stdout",
        LogStream::Stderr => "stderr",
        LogStream::Host => "host",
    };
    body(out, stream, &line.text);
    request_ids(out, line.request_id.as_deref(), line.trace_id.as_deref());
}

fn access_record(out: &mut Encoder, line: &AccessLine) {
    body(out, "access", &format!("{} {}{} {}", line.method, line.host, line.path, line.status));
    severity(out, if line.outcome().cause().is_some() { ERROR } else { INFO });
    request_ids(out, Some(&line.request_id), line.trace_id.as_deref());
    let attributes = [
        ("http.request.method", Value::Text(&line.method)),
        ("http.response.status_code", Value::Number(line.status.into())),
        ("url.path", Value::Text(&line.path)),
        ("server.address", Value::Text(&line.host)),
        ("client.address", Value::Text(&line.client)),
        ("http.request.body.size", Value::Number(line.request_bytes)),
        ("http.response.body.size", Value::Number(line.response_bytes)),
        ("shoal.duration_us", Value::Number(line.duration_micros)),
    ];
    for (key, value) in attributes.into_iter().chain(line.code.as_deref().map(|code| ("shoal.error.code", Value::Text(code)))) {
        attribute(out, field::RECORD_ATTRIBUTES, key, value);
    }
}

fn body(out: &mut Encoder, stream: &str, text: &str) {
    any_value(out, field::RECORD_BODY, Value::Text(text));
    attribute(out, field::RECORD_ATTRIBUTES, "shoal.stream", Value::Text(stream));
}

fn severity(out: &mut Encoder, (number, text): (u64, &str)) {
    out.integer(field::RECORD_SEVERITY_NUMBER, number);
    out.bytes(field::RECORD_SEVERITY_TEXT, text.as_bytes());
}

fn request_ids(out: &mut Encoder, request_id: Option<&str>, trace_id: Option<&str>) {
    if let Some(id) = request_id {
        attribute(out, field::RECORD_ATTRIBUTES, "shoal.request_id", Value::Text(id));
    }
    if let Some(id) = trace_id.and_then(|digits| u128::from_str_radix(digits, 16).ok()) {
        out.bytes(field::RECORD_TRACE_ID, &id.to_be_bytes());
    }
}
