//! Splits guest output into log lines and adds lines of the host about the guest.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use antidote::Mutex;
use bytes::Bytes;
use model::{
    id::{ComponentId, RevisionNumber},
    redaction::Redactor,
};
use wasmtime::WasmBacktrace;
use wasmtime_wasi::async_trait;
use wasmtime_wasi_io::{
    poll::Pollable,
    streams::{OutputStream, StreamResult},
};

use crate::{
    component_metrics::RequestUsage,
    failure_log::{FailureDetail, FailureLog},
    lifecycle::start_record::StartRecord,
    limits,
    profile::{self, Profiles, Stack},
    request::{Trace, TraceId},
    request_mark::RequestMark,
};

/// Receives the log lines of all sandboxes. Called on the request path: must not block, and drops lines when it is
/// full.
pub trait LogSink: Send + Sync {
    /// Receives a line.
    fn write(&self, line: LogRecord);
}

/// Receives the lines of one attempt of a task, in place of the [`LogSink`]. Must not block.
pub trait TaskOutput: Send + Sync {
    /// `written` is the line as the guest wrote it, with its line end. A very long one comes in parts, all but the last with `continues`.
    /// It is empty for a line of the host.
    fn write(&self, line: LogRecord, written: &[u8], continues: bool);

    /// The guest waits while this is false.
    fn has_room(&self) -> bool;

    /// How long the guest has waited for a reader. That time does not count toward its timeout.
    fn waited(&self) -> Duration;
}

/// A line of a component's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// The origin of the line.
    pub stream: LogSource,
    /// The request for which the line was written; none for a probe.
    pub request_id: Option<Arc<str>>,
    /// The trace of that request.
    pub trace_id: Option<TraceId>,
    /// The text without line end. A line of the host may contain a multi-line backtrace.
    pub text: String,
}

/// The origin of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LogSource {
    /// Standard output of the guest.
    Stdout,
    /// Standard error of the guest.
    Stderr,
    /// The host.
    Host,
}

/// The log of one program.
pub(crate) struct ProgramLog {
    pub(crate) component: ComponentId,
    pub(crate) revision: RevisionNumber,
    /// Lines of the host speak of a task and its Job.
    pub(crate) is_task: bool,
    pub(crate) sink: Arc<dyn LogSink>,
    pub(crate) redactor: Redactor,
    pub(crate) failures: FailureLog,
    pub(crate) profiles: Arc<Profiles>,
}

/// The log of one sandbox. Cheap to clone, because every capability holds one.
#[derive(Clone)]
pub(crate) struct SandboxLog(Arc<LogContext>);

struct LogContext {
    source: Arc<ProgramLog>,
    /// Changes when the sandbox is reused.
    request: Mutex<RequestMark>,
    usage: OnceLock<Arc<RequestUsage>>,
    /// Set only for preloading and for a start check.
    start: OnceLock<Box<Mutex<StartRecord>>>,
    task_output: Option<Arc<dyn TaskOutput>>,
    /// Set while the guest is close to its CPU limit.
    records_position: AtomicBool,
    /// Where the guest was when it was last interrupted.
    position: Mutex<Option<Box<WasmBacktrace>>>,
    /// Samples of the host since the guest last asked.
    samples_due: AtomicU64,
}

impl SandboxLog {
    pub(crate) fn new(source: &Arc<ProgramLog>, request_id: Option<Arc<str>>) -> Self {
        Self::with_output(source, request_id, None)
    }

    pub(crate) fn for_request(source: &Arc<ProgramLog>, request_id: &Arc<str>, trace: Option<&Trace>) -> Self {
        let log = Self::new(source, None);
        log.set_request(Some(Arc::clone(request_id)), trace);
        log
    }

    pub(crate) fn with_output(source: &Arc<ProgramLog>, request_id: Option<Arc<str>>, task_output: Option<Arc<dyn TaskOutput>>) -> Self {
        Self(Arc::new(LogContext {
            task_output,
            source: Arc::clone(source),
            request: Mutex::new(RequestMark { request_id, trace_id: None }),
            usage: OnceLock::new(),
            start: OnceLock::new(),
            records_position: AtomicBool::new(false),
            position: Mutex::default(),
            samples_due: AtomicU64::new(0),
        }))
    }

    pub(crate) fn begin_start_record(&self) {
        self.0.start.get_or_init(Box::default);
    }

    /// Calls `change` only if the start of this sandbox is recorded.
    pub(crate) fn update_start_record(&self, change: impl FnOnce(&mut StartRecord)) {
        if let Some(record) = self.0.start.get() {
            change(&mut record.lock());
        }
    }

    pub(crate) fn has_start_record(&self) -> bool {
        self.0.start.get().is_some()
    }

    pub(crate) fn start_record(&self) -> StartRecord {
        self.0.start.get().map(|record| record.lock().clone()).unwrap_or_default()
    }

    pub(crate) fn set_records_position(&self, records: bool) {
        if self.0.records_position.load(Relaxed) != records {
            self.0.records_position.store(records, Relaxed);
            *self.0.position.lock() = None;
        }
    }

    pub(crate) fn update_position(&self, capture: impl FnOnce() -> WasmBacktrace) {
        if self.0.records_position.load(Relaxed) {
            *self.0.position.lock() = Some(Box::new(capture()));
        }
    }

    /// The last recorded position as further lines of a message, or an empty text.
    pub(crate) fn take_position(&self) -> String {
        self.0.position.lock().take().map(|position| format!("\n{}", crate::backtrace::text(&position))).unwrap_or_default()
    }

    pub(crate) fn is_profiled(&self) -> bool {
        self.0.source.profiles.is_active()
    }

    pub(crate) fn add_sample(&self, backtrace: &WasmBacktrace) {
        self.0.samples_due.fetch_add(1, Relaxed);
        self.0.source.profiles.add(&Stack::of_backtrace(self.0.source.revision, backtrace), 1);
    }

    /// `None` unless the component is profiled.
    pub(crate) fn take_samples_due(&self) -> Option<u64> {
        let due = self.0.samples_due.swap(0, Relaxed);
        self.is_profiled().then_some(due)
    }

    /// A script can compute the name of a function, so the name may contain a secret.
    fn add_script_sample(&self, mark: &[u8]) {
        if let Some((stack, samples)) = Stack::of_mark(self.0.source.revision, &self.redact(&String::from_utf8_lossy(mark))) {
            self.0.source.profiles.add(&stack, samples);
        }
    }

    /// Sets where resource usage is recorded.
    pub(crate) fn set_usage(&self, usage: Arc<RequestUsage>) {
        // Set once, for the request that created the log.
        let _ = self.0.usage.set(usage);
    }

    /// Where resource usage is recorded, if requested.
    pub(crate) fn usage(&self) -> Option<&RequestUsage> {
        self.0.usage.get().map(AsRef::as_ref)
    }

    /// All text that the host quotes from a guest, or from a library that has handled its data, must pass through here.
    pub(crate) fn redact(&self, text: &str) -> String {
        self.0.source.redactor.redact(text)
    }

    /// Logs a line of the host, redacted and truncated to the maximum length.
    pub(crate) fn write_host_line(&self, mut text: String) {
        text = self.redact(&text);
        if text.len() > limits::HOST_LINE_BYTES_MAX {
            text.truncate(text.floor_char_boundary(limits::HOST_LINE_BYTES_MAX));
            text.push_str(" … (cut)");
        }
        self.line(LogSource::Host, text, &[], false, RequestMark::default());
    }

    /// Logs a guest failure, subject to the rate limit.
    pub(crate) fn log_failure(&self, text: &str, backtrace: &str) {
        match self.0.source.failures.record(Instant::now()) {
            FailureDetail::Full if backtrace.is_empty() => self.write_host_line(text.to_owned()),
            FailureDetail::Full => self.write_host_line(format!("{text}\n{backtrace}")),
            // The log of each task is read alone.
            FailureDetail::Summary { .. } | FailureDetail::Suppressed if self.is_task() => self.write_host_line(text.to_owned()),
            FailureDetail::Summary { times } => {
                self.write_host_line(format!("{text} ({times} failures within a minute; most lines and all backtraces are omitted)"));
            }
            FailureDetail::Suppressed => {}
        }
    }

    /// A log of the same program for one request.
    pub(crate) fn of_request(&self, request_id: &Arc<str>, trace: Option<&Trace>) -> Self {
        Self::for_request(&self.0.source, request_id, trace)
    }

    /// Sets the request of the following lines. Lines without a request have no trace.
    pub(crate) fn set_request(&self, request_id: Option<Arc<str>>, trace: Option<&Trace>) {
        let trace_id = trace.filter(|_| request_id.is_some()).and_then(Trace::id);
        *self.0.request.lock() = RequestMark { request_id, trace_id };
    }

    pub(crate) fn is_task(&self) -> bool {
        self.0.source.is_task
    }

    /// What lines of the host call the guest.
    pub(crate) fn subject(&self) -> &'static str {
        if self.is_task() { "the task" } else { "the component" }
    }

    pub(crate) fn component(&self) -> &ComponentId {
        &self.0.source.component
    }

    /// The guest's `mark` counts only while the host does not know the request.
    fn line(&self, stream: LogSource, text: String, written: &[u8], continues: bool, mark: RequestMark) {
        if stream != LogSource::Host {
            self.update_start_record(|record| record.printed(&text, stream == LogSource::Stderr));
        }
        let ProgramLog { component, revision, sink, .. } = &*self.0.source;
        let known = self.0.request.lock().clone();
        let RequestMark { request_id, trace_id } = if known.request_id.is_some() { known } else { mark };
        let line = LogRecord { component: component.clone(), revision: *revision, stream, request_id, trace_id, text };
        match &self.0.task_output {
            Some(output) => output.write(line, written, continues),
            None => sink.write(line),
        }
    }
}

/// An output stream of a guest. All handles of one stream share a buffer, so that a line written in parts stays one
/// line.
#[derive(Clone)]
pub(crate) struct GuestOutput(Arc<Mutex<LineBuffer>>);

impl GuestOutput {
    pub(crate) fn new(log: SandboxLog, stream: LogSource) -> Self {
        let (mark, line_mark) = Default::default();
        Self(Arc::new(Mutex::new(LineBuffer { log, stream, line: Vec::new(), prefix_bytes: 0, mark, line_mark })))
    }

    pub(crate) fn write_bytes(&self, bytes: &[u8]) {
        self.0.lock().write(bytes);
    }

    /// How many bytes the guest may write now.
    pub(crate) fn room(&self) -> usize {
        match &self.0.lock().log.0.task_output {
            None => limits::OUTPUT_CHUNK_BYTES_MAX,
            Some(output) if output.has_room() => limits::TASK_OUTPUT_CHUNK_BYTES_MAX,
            Some(_) => 0,
        }
    }

    /// Logs an unfinished line.
    pub(crate) fn end_line(&self) {
        self.0.lock().end_line();
    }
}

#[async_trait]
impl Pollable for GuestOutput {
    async fn ready(&mut self) {
        while self.room() == 0 {
            tokio::time::sleep(limits::TASK_OUTPUT_PAUSE).await;
        }
    }
}

impl OutputStream for GuestOutput {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.write_bytes(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(self.room())
    }
}

/// Prefix of a line that continues the previous one.
const CONTINUATION_PREFIX: &[u8] = "… ".as_bytes();

/// Splits bytes into lines. An unfinished last line is written on drop.
struct LineBuffer {
    log: SandboxLog,
    stream: LogSource,
    line: Vec<u8>,
    /// How much of `line` is not from the guest.
    prefix_bytes: usize,
    /// The guest's last mark.
    mark: RequestMark,
    /// The mark of all parts of `line`; empty if they differ.
    line_mark: RequestMark,
}

impl LineBuffer {
    fn write(&mut self, bytes: &[u8]) {
        if let Some(mark) = RequestMark::parse(bytes).filter(|_| !self.log.is_task()) {
            self.mark = mark;
            return;
        }
        if let Some(mark) = profile::mark_content(bytes).filter(|_| self.stream == LogSource::Stderr && !self.log.is_task()) {
            return self.log.add_script_sample(mark);
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.line.is_empty() {
                self.line_mark = self.mark.clone();
            } else if self.line_mark != self.mark {
                self.line_mark = RequestMark::default();
            }
            let (mut text, ended) = match piece.split_last() {
                Some((b'\n', text)) => (text, true),
                _ => (piece, false),
            };
            while self.line.len() + text.len() > limits::LINE_BYTES_MAX {
                let (fits, rest) = text.split_at(limits::LINE_BYTES_MAX - self.line.len());
                self.line.extend_from_slice(fits);
                self.split();
                text = rest;
            }
            self.line.extend_from_slice(text);
            if ended {
                self.line.push(b'\n');
                self.emit(false);
            }
        }
    }

    /// Emits the full buffer; the rest continues in the next line.
    fn split(&mut self) {
        // Does not split a UTF-8 character.
        let end = match std::str::from_utf8(&self.line) {
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            _ => self.line.len(),
        };
        let rest = self.line.split_off(end);
        self.emit(true);
        self.prefix_bytes = CONTINUATION_PREFIX.len();
        self.line.extend_from_slice(CONTINUATION_PREFIX);
        self.line.extend_from_slice(&rest);
    }

    fn end_line(&mut self) {
        if !self.line.is_empty() {
            self.emit(false);
        }
    }

    fn emit(&mut self, continues: bool) {
        let line = self.line.strip_suffix(b"\n").unwrap_or(&self.line);
        let text = String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line)).into_owned();
        self.log.line(self.stream, text, &self.line[std::mem::take(&mut self.prefix_bytes)..], continues, self.line_mark.clone());
        self.line.clear();
    }
}

impl Drop for LineBuffer {
    fn drop(&mut self) {
        self.end_line();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct CapturedRecords(Mutex<Vec<LogRecord>>);

    impl LogSink for CapturedRecords {
        fn write(&self, line: LogRecord) {
            self.0.lock().push(line);
        }
    }

    fn capture(request_id: Option<&str>, writes: &[&[u8]]) -> Vec<LogRecord> {
        let captured = Arc::new(CapturedRecords::default());
        let source = Arc::new(ProgramLog {
            component: "hello/web".parse().unwrap(),
            revision: RevisionNumber(3),
            is_task: false,
            sink: Arc::clone(&captured) as _,
            redactor: Redactor::default(),
            failures: FailureLog::default(),
            profiles: Arc::default(),
        });
        let mut output = GuestOutput::new(SandboxLog::new(&source, request_id.map(Arc::from)), LogSource::Stdout);
        for bytes in writes {
            output.write(Bytes::copy_from_slice(bytes)).unwrap();
        }
        drop(output);
        std::mem::take(&mut *captured.0.lock())
    }

    fn check(writes: &[&[u8]], expected: &[&str]) {
        let lines = capture(Some("request-1"), writes);
        assert_eq!(lines.iter().map(|line| line.text.as_str()).collect::<Vec<_>>(), expected);
        assert!(lines.iter().all(|line| line.stream == LogSource::Stdout && line.request_id.as_deref() == Some("request-1")));
    }

    #[test]
    fn splits_output_into_lines() {
        check(&[], &[]);
        check(&[b"one\ntwo\n"], &["one", "two"]);
        check(&[b"on", b"e\r\nrest"], &["one", "rest"]);
        check(&[b"\n\n"], &["", ""]);
        check(&[b"caf\xc3", b"\xa9 \xff\n"], &["café \u{fffd}"]);
    }

    #[test]
    fn marks_name_the_request_while_the_host_does_not_know_it() {
        const A: &str = "\x1b_shoal-request a 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\x1b\\";
        const B: &str = "\x1b_shoal-request b invalid\x1b\\";
        const END: &str = "\x1b_shoal-request\x1b\\";
        let forged = format!("{A}\n");
        for (known, writes, expected) in [
            (None, vec![A, "1\n2\n", B, "3\n", END, "4\n"], "a+ a+ b -"),
            (None, vec![A, "1", END, A, "2\n", END], "a+"),
            (None, vec![A, "1", END, B, "2\n", END], "-"),
            (None, vec![A, "\x1b_shoal-request \n\x1b\\", "1\n"], "-"),
            (None, vec![forged.as_str(), "1\n"], "- -"),
            (Some("c"), vec![A, "1\n"], "c"),
        ] {
            let lines = capture(known, &writes.iter().map(|write| write.as_bytes()).collect::<Vec<_>>());
            let ids = |line: &LogRecord| format!("{}{}", line.request_id.as_deref().unwrap_or("-"), line.trace_id.map_or("", |_| "+"));
            assert_eq!(lines.iter().map(ids).collect::<Vec<_>>().join(" "), expected, "{writes:?}");
        }
    }

    #[test]
    fn splits_long_lines() {
        let most = limits::LINE_BYTES_MAX;
        let whole = "x".repeat(most);
        check(&[whole.as_bytes(), b"\nnext\n"], &[&whole, "next"]);
        check(&[whole.as_bytes(), b"yz\nnext\n"], &[&whole, "… yz", "next"]);
        let almost = "x".repeat(most - 1);
        check(&[almost.as_bytes(), "é!\n".as_bytes()], &[&almost, "… é!"]);
    }
}
