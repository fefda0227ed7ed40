//! Access log: one line per finished request, written to the log store on the request's own thread without blocking.
//!
//! The line is formatted by hand from borrowed fields. A struct of owned strings took nine allocations per request,
//! which another thread freed. A test compares the line with the JSON of [`api::v1::AccessLine`].

use std::{
    cell::Cell,
    io::Write as _,
    net::IpAddr,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use api::time::Time;
use gateway::{AccessLog, AccessRecord};
use logs::LogStore;
use model::id::Timestamp;

use crate::telemetry::spans::Spans;

/// Writes access records to the log store.
#[derive(Debug)]
pub struct AccessLogWriter {
    pub logs: Arc<LogStore>,
    /// Receives the record too, when tracing is on.
    pub spans: Option<Spans>,
}

impl AccessLog for AccessLogWriter {
    fn record(&self, record: &AccessRecord<'_>) {
        if let Some(spans) = &self.spans {
            spans.request(record);
        }
        self.logs.push_access(record.component, |node, line| write_record(record, node, line));
    }
}

/// Appends `record` as JSON, equal to a serialized `api::v1::LogEntry::Access`.
fn write_record(record: &AccessRecord<'_>, node: &str, line: &mut Vec<u8>) {
    let mut out = JsonLine(line);
    out.raw(r#"{"type":"access","at":""#);
    out.time(ended_at(record.time, record.duration_us));
    out.raw(r#"","requestId":"#);
    out.text(record.request_id);
    if let Some(component) = record.component {
        // Component names need no JSON escaping.
        out.raw(r#","component":""#);
        out.display(component);
        out.raw("\"");
    }
    if let Some(revision) = record.revision {
        out.number(r#","revision":"#, revision.0);
    }
    if let Some(ordinal) = record.instance {
        out.number(r#","ordinal":"#, u64::from(ordinal));
    }
    out.raw(r#","node":"#);
    out.text(node);
    out.raw(r#","client":""#);
    out.address(record.peer);
    out.raw(r#"","method":"#);
    out.text(record.method.as_str());
    out.raw(r#","host":"#);
    out.text(record.host);
    out.raw(r#","path":"#);
    out.text(record.path);
    // Both are constants without special characters.
    out.raw(r#","protocol":""#);
    out.raw(record.protocol);
    if let Some(tls) = record.tls {
        out.raw(" ");
        out.raw(tls);
    }
    out.raw(r#"","traceId":""#);
    out.bytes(&record.trace.context.trace_id_digits());
    out.number(r#"","status":"#, u64::from(record.status.as_u16()));
    if let Some(code) = record.error {
        out.raw(r#","code":"#);
        out.text(code.as_str());
    }
    if let Some(status) = record.grpc_status {
        out.number(r#","grpcStatus":"#, status.into());
    }
    if let Some(cause) = record.outcome().cause() {
        out.raw(r#","failure":"#);
        out.text(cause.as_str());
    }
    out.number(r#","requestBytes":"#, record.bytes_in);
    out.number(r#","responseBytes":"#, record.bytes_out);
    out.number(r#","durationMicros":"#, record.duration_us);
    out.raw("}");
}

fn ended_at(begun: SystemTime, duration_us: u64) -> Timestamp {
    let begun = begun.duration_since(UNIX_EPOCH).unwrap_or_default();
    let ended_ms = (begun.as_micros() + u128::from(duration_us)) / 1_000;
    Timestamp(u64::try_from(ended_ms).unwrap_or(u64::MAX))
}

/// A line of JSON under construction.
struct JsonLine<'a>(&'a mut Vec<u8>);

impl JsonLine<'_> {
    fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn raw(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    fn display(&mut self, value: impl std::fmt::Display) {
        write!(self.0, "{value}").expect("writing to a vector never fails");
    }

    /// `at` in the format of [`Time`].
    fn time(&mut self, at: Timestamp) {
        thread_local! {
            /// The last second and its text up to the dot: many lines share a second, and formatting a date takes
            /// longer than the rest of the line.
            static SECOND: Cell<(u64, [u8; 20])> = const { Cell::new((u64::MAX, [0; 20])) };
        }
        let second = at.0 / 1_000;
        let millis = at.0 % 1_000;
        let (known, mut text) = SECOND.get();
        if known != second {
            text.copy_from_slice(&Time(Timestamp(second * 1_000)).to_string().as_bytes()[..20]);
            SECOND.set((second, text));
        }
        self.bytes(&text);
        self.bytes(&[millis / 100, millis / 10 % 10, millis % 10].map(|digit| b'0' + digit as u8));
        self.raw("Z");
    }

    fn number(&mut self, key: &str, value: u64) {
        self.raw(key);
        serde_json::to_writer(&mut *self.0, &value).expect("a number is JSON, and writing to a vector never fails");
    }

    fn text(&mut self, text: &str) {
        let is_plain = text.bytes().fold(true, |plain, byte| plain & (byte >= b' ') & (byte != b'"') & (byte != b'\\'));
        if is_plain {
            self.raw("\"");
            self.raw(text);
            self.raw("\"");
        } else {
            serde_json::to_writer(&mut *self.0, text).expect("a text is JSON, and writing to a vector never fails");
        }
    }

    fn address(&mut self, address: IpAddr) {
        match address {
            IpAddr::V4(address) => {
                let [first, rest @ ..] = address.octets().map(u64::from);
                self.number("", first);
                rest.into_iter().for_each(|octet| self.number(".", octet));
            }
            IpAddr::V6(address) => self.display(address),
        }
    }
}

#[cfg(test)]
mod tests;
