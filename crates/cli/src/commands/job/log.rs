//! The log of a run. Standard output of the tasks is standard output here, so that a script can read it.

use std::{cell::Cell, time::Duration};

use api::v1::{LogEntry, LogQuery, LogStream, RunView};
use clap::Args;
use model::id::AppId;
use tokio::time::sleep;

use super::tables;
use crate::{
    commands::logs,
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    output::{
        log_lines::{self, LogLineFormat},
        sanitize::sanitize_colors,
        style::Style,
    },
    reconnect,
    run_watch::{self, RunChoice},
    session::Session,
    terminal::Terminal,
};

/// Of a run that has ended, lines are awaited until none has come for this long. A worker stores them every 20 ms.
const QUIET: Duration = Duration::from_millis(150);

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The Job.
    #[arg(value_name = "JOB")]
    job: String,
    /// The number of the run [default: the newest].
    #[arg(long, value_name = "N")]
    run: Option<u64>,
    /// Only the task with this index.
    #[arg(long, value_name = "INDEX")]
    task: Option<u32>,
    /// Keep following the log until the run has ended.
    #[arg(short, long)]
    follow: bool,
    /// Only the last N lines.
    #[arg(long, value_name = "N", conflicts_with = "follow")]
    tail: Option<u32>,
    /// Print one JSON object per line; its `requestId` is RUN.INDEX.ATTEMPT.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"], conflicts_with = "follow")]
    output: Option<String>,
}

pub(super) async fn run(args: LogsArgs, session: &Session) -> Outcome {
    let job = Target::job(&args.job, &session.namespace())?;
    let run = tables::find_run(&job, args.run, session).await?;
    if let Some(task) = args.task.filter(|task| *task >= run.completions) {
        let message = format!("run {} of job {job} has no task {task}", run.number);
        return Err(Failure::new(Exit::NotFound, message, format!("name one from 0 to {}", run.completions - 1)));
    }
    if args.follow && !run.has_ended() {
        let ended = run_watch::until_ended(&job, RunChoice::Number(run.number), None, session);
        let end = show_while(&job, &run, args.task, ended, session).await?;
        session.terminal.hint(end.line(&job, session.terminal.err_color));
        return Ok(Exit::Done);
    }
    let query = LogQuery { tail: args.tail, ..run_watch::log_query(&job, &run, args.task) };
    let (mut entries, mut is_empty) = (reconnect::open_stream(session, async |client| client.logs(&query).await).await?, true);
    while let Some(entry) = entries.next().await? {
        is_empty &= !matches!(entry, LogEntry::Line(_));
        match args.output {
            Some(_) => session.terminal.print(serde_json::to_string(&entry).expect("an entry has string keys only")),
            None => show(&entry, run.completions > 1 && args.task.is_none(), session),
        }
    }
    let failed = run.failure.as_ref().map(|failure| failure.task).filter(|failed| args.task.is_none_or(|task| task == *failed));
    if let Some(task) = failed.filter(|_| is_empty && !run.last_lines.is_empty()) {
        session.terminal.hint(format!("no node has its log; the last lines of task {task} were:"));
        session.terminal.eprint(sanitize_colors(&run.last_lines.join("\n"), session.terminal.err_color));
    } else if is_empty {
        session.terminal.hint("no lines");
    }
    Ok(Exit::Done)
}

/// Shows the log of `run` until `ended` has its result and the last lines have come.
async fn show_while<T>(job: &AppId, run: &RunView, task: Option<u32>, ended: impl Future<Output = T>, session: &Session) -> T {
    let shown = Cell::new(0_u64);
    let show = |entry: &LogEntry| {
        shown.set(shown.get() + 1);
        show(entry, run.completions > 1 && task.is_none(), session);
    };
    let follow = async {
        if let Err(failure) = logs::follow(LogQuery { follow: true, ..run_watch::log_query(job, run, task) }, session, show).await {
            session.terminal.eprint(format!("the log cannot be followed:\n{}", failure.render(session.terminal.err_color)));
        }
        std::future::pending().await
    };
    let finish = async {
        let end = ended.await;
        // A run that goes on after a timeout may never be quiet.
        for _ in 0..QUIET_WAITS_MAX {
            let before = shown.get();
            sleep(QUIET).await;
            if shown.get() == before {
                break;
            }
        }
        end
    };
    let end = tokio::select! {
        end = finish => end,
        never = follow => never,
    };
    // A followed log begins late while a node does not answer.
    if shown.get() == 0
        && let Ok(client) = session.client().await
        && let Ok(mut entries) = client.logs(&run_watch::log_query(job, run, task)).await
    {
        while let Ok(Some(entry)) = entries.next().await {
            show(&entry);
        }
    }
    end
}

/// Bounds the wait for the last lines to half a minute.
const QUIET_WAITS_MAX: u32 = 200;

fn show(entry: &LogEntry, names_task: bool, session: &Session) {
    let terminal = &session.terminal;
    let LogEntry::Line(line) = entry else {
        return terminal.eprint(log_lines::text(entry, LogLineFormat { color: terminal.err_color, ..LogLineFormat::default() }));
    };
    if let Err(exit) = print(&line.text, line.stream, line.request_id.as_deref().filter(|_| names_task), terminal) {
        std::process::exit(exit as i32);
    }
}

/// With an `attempt` of the task 7, each line begins with `[7] `.
pub(super) fn print(lines: &str, stream: LogStream, attempt: Option<&str>, terminal: &Terminal) -> Result<(), Exit> {
    let head = attempt.and_then(|id| id.split('.').nth(1)).map(|task| format!("[{task}] ")).unwrap_or_default();
    let text = |has_color| format!("{head}{}", sanitize_colors(lines, has_color).replace('\n', &format!("\n{head}")));
    match stream {
        LogStream::Stdout => terminal.try_print(text(terminal.out_color))?,
        LogStream::Stderr => terminal.eprint(text(terminal.err_color)),
        LogStream::Host => terminal.eprint(terminal.err(Style::Warning, &text(false))),
    }
    Ok(())
}
