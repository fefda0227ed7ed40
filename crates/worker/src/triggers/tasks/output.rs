//! Where the lines of one attempt go: to the log, to the reader of its run, and the last ones to its result.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use antidote::Mutex;
use api::v1::LogStream;
use runtime::{LogRecord, LogSource, TaskOutput};

use super::{pipe::Pipe, runner::TaskRunner};
use crate::{assignment::state::ProgramKey, limits::TASK_LAST_LINES, requests::sandbox_engine::log_line};

pub(super) struct AttemptOutput<R> {
    runner: Arc<R>,
    pipe: Option<Arc<Pipe>>,
    program: ProgramKey,
    id: Arc<str>,
    last_lines: Mutex<VecDeque<String>>,
    wait: Mutex<ReaderWait>,
}

#[derive(Default)]
struct ReaderWait {
    total: Duration,
    /// When the guest last asked for room, if there was none. It asks again and again while it waits.
    refused_at: Option<Instant>,
}

impl<R: TaskRunner> AttemptOutput<R> {
    pub(super) fn new(runner: &Arc<R>, pipe: Option<Arc<Pipe>>, program: ProgramKey, id: &str) -> Arc<Self> {
        Arc::new(Self { runner: runner.clone(), pipe, program, id: id.into(), last_lines: Mutex::default(), wait: Mutex::default() })
    }

    /// A line of the host.
    pub(super) fn note(&self, text: String) {
        let ProgramKey { component, revision } = self.program.clone();
        let request_id = Some(self.id.clone());
        self.write(LogRecord { component, revision, stream: LogSource::Host, request_id, trace_id: None, text }, &[], false);
    }

    pub(super) fn last_lines(&self) -> String {
        let mut lines = self.last_lines.lock();
        while lines.iter().map(|line| line.len() + 1).sum::<usize>() > TASK_LAST_LINES.1 {
            lines.pop_front();
        }
        lines.make_contiguous().join("\n")
    }
}

impl<R: TaskRunner> TaskOutput for AttemptOutput<R> {
    fn write(&self, line: LogRecord, written: &[u8], continues: bool) {
        let line = log_line(line);
        match &self.pipe {
            Some(pipe) if line.stream == LogStream::Host => pipe.write(&self.id, line.stream, format!("{}\n", line.text).as_bytes(), false),
            Some(pipe) => pipe.write(&self.id, line.stream, written, continues),
            None => {}
        }
        let mut last = self.last_lines.lock();
        // A backtrace must leave room for the message before it.
        last.push_back(line.text[..line.text.floor_char_boundary(TASK_LAST_LINES.1 / 4)].to_owned());
        if last.len() > TASK_LAST_LINES.0 {
            last.pop_front();
        }
        self.runner.log(line);
    }

    fn has_room(&self) -> bool {
        let is_full = self.pipe.as_ref().is_some_and(|pipe| !pipe.has_room());
        let mut wait = self.wait.lock();
        if let Some(earlier) = std::mem::replace(&mut wait.refused_at, is_full.then(Instant::now)) {
            wait.total += earlier.elapsed();
        }
        !is_full && self.runner.has_log_room(&self.program.component)
    }

    fn waited(&self) -> Duration {
        self.wait.lock().total
    }
}
