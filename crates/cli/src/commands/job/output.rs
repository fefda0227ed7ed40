//! Reads the output of an attached run. A chunk is acknowledged once it is written, and the run ends only after the last one.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

use api::v1::{LogStream, OutputChunk, OutputPosition, OutputRequest, RunView};
use data_encoding::BASE64;
use model::id::AppId;
use tokio::time::{Instant, sleep};

use super::log;
use crate::{
    failure::{Exit, Failure, Outcome},
    session::{RETRY_TIMEOUT, Session},
    terminal::Terminal,
};

/// A slow reader acknowledges at least this often, so that it does not count as stalled.
const WRITING_MAX: Duration = Duration::from_secs(5);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Unfinished lines of all tasks. Beyond it one is shown in parts.
const UNFINISHED_BYTES_MAX: usize = 64 << 20;

struct Printer<'a> {
    terminal: &'a Terminal,
    names_task: bool,
    /// Standard output of a single task goes to a file or a pipe, byte for byte.
    is_exact: bool,
    /// By attempt, and whether they are of standard output.
    unfinished: BTreeMap<(String, bool), Vec<u8>>,
}

/// Ends only when standard output is closed, or no server answers.
pub(super) async fn show(job: &AppId, run: &RunView, session: &Session) -> Outcome {
    let (client, terminal, names_task) = (session.client().await?, &*session.terminal, run.completions > 1);
    let mut printer = Printer { terminal, names_task, is_exact: !names_task && !io::stdout().is_terminal(), unfinished: BTreeMap::new() };
    let (mut written, mut failing_since) = (BTreeMap::<String, OutputPosition>::new(), None);
    loop {
        let chunks =
            match client.run_output(job, &OutputRequest { run: run.number, acknowledged: written.values().cloned().collect() }).await {
                Ok(output) => output.chunks,
                Err(error) if failing_since.get_or_insert_with(Instant::now).elapsed() >= RETRY_TIMEOUT => {
                    terminal.eprint(format!("the output of run {} of {job} is incomplete: the rest cannot be read", run.number));
                    return Err(error.into());
                }
                Err(_) => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
        failing_since = None;
        let begin = Instant::now();
        for chunk in chunks.into_iter().take_while(|_| begin.elapsed() < WRITING_MAX) {
            let data = BASE64.decode(chunk.data_base64.as_bytes());
            let data =
                data.map_err(|error| Failure::new(Exit::Error, format!("the output of run {} is damaged: {error}", run.number), ""))?;
            if printer.print(&chunk, data).is_err() {
                let message = format!("the output of run {} of {job} is incomplete: cannot write to stdout", run.number);
                let wait = format!("shoal job wait {} --run {}{}", job.name, run.number, session.namespace_flag(&job.namespace));
                return Err(Failure::new(Exit::Error, message, format!("the run continues; for its result:   {wait}")));
            }
            written.insert(chunk.position.source.clone(), chunk.position);
        }
    }
}

impl Printer<'_> {
    fn print(&mut self, chunk: &OutputChunk, mut data: Vec<u8>) -> Result<(), Exit> {
        let is_stdout = chunk.stream == LogStream::Stdout;
        if is_stdout && self.is_exact {
            let mut out = io::stdout().lock();
            return out.write_all(&data).and_then(|()| out.flush()).map_err(|error| self.terminal.output_failed(&error));
        }
        let key = (chunk.attempt.clone(), is_stdout);
        let mut lines = self.unfinished.remove(&key).unwrap_or_default();
        let end = data.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| lines.len() + at + 1);
        lines.append(&mut data);
        if chunk.continues && self.unfinished.values().map(Vec::len).sum::<usize>() + lines.len() < UNFINISHED_BYTES_MAX {
            let finished = lines.drain(..end).collect();
            self.unfinished.insert(key, std::mem::replace(&mut lines, finished));
        }
        if lines.is_empty() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(lines.strip_suffix(b"\n").unwrap_or(&lines));
        log::print(&text, chunk.stream, self.names_task.then_some(chunk.attempt.as_str()), self.terminal)
    }
}
