//! `shoal job`: starts, lists, follows and cancels the runs of Jobs.

pub(crate) mod applied;
mod log;
mod output;
pub(crate) mod tables;

use std::time::Duration;

use api::v1::{AppView, CancelRequest, RunRequest, RunView};
use clap::{Args, Subcommand};
use model::id::AppId;

use super::output_args::{ListOutputArgs, ObjectOutputArgs};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    interrupt,
    output::{age::parse_span, views::TableShape},
    run_watch::{self, RunChoice},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Start a run, show its log, and exit with its result.
    Run(RunArgs),
    /// List the Jobs, or the runs of a Job.
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show what the tasks of a run have written.
    Logs(log::LogsArgs),
    /// Wait for a run, and exit with its result.
    Wait(WaitArgs),
    /// Terminate the tasks of a run, and start no further tasks.
    Cancel(CancelArgs),
}

#[derive(Debug, Args)]
pub struct RunArgs {
    /// The Job.
    #[arg(value_name = "JOB")]
    job: String,
    /// Print the number of the run and return, without waiting for its result.
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    wait: WaitOptions,
    /// Arguments for the tasks, in place of `args` of the Job.
    #[arg(last = true, value_name = "ARGUMENT")]
    args: Vec<String>,
}

#[derive(Debug, Args)]
struct WaitOptions {
    /// How long to wait for the result; the run continues after that [default: as long as a task runs].
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    timeout: Option<Duration>,
    #[command(flatten)]
    output: ObjectOutputArgs,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// The Job whose runs are listed.
    #[arg(value_name = "JOB")]
    job: Option<String>,
    /// The Jobs of all namespaces.
    #[arg(short = 'A', long, conflicts_with = "job")]
    all_namespaces: bool,
    #[command(flatten)]
    output: ListOutputArgs,
}

#[derive(Debug, Args)]
pub struct WaitArgs {
    /// The Job.
    #[arg(value_name = "JOB")]
    job: String,
    /// The number of the run [default: the newest].
    #[arg(long, value_name = "N")]
    run: Option<u64>,
    #[command(flatten)]
    wait: WaitOptions,
}

#[derive(Debug, Args)]
pub struct CancelArgs {
    /// The Job.
    #[arg(value_name = "JOB")]
    job: String,
    /// The number of the run; needed if several have not ended.
    #[arg(long, value_name = "N")]
    run: Option<u64>,
    /// All runs that have not ended.
    #[arg(long, conflicts_with = "run")]
    all: bool,
}

impl JobCommand {
    pub fn is_read_only(&self) -> bool {
        matches!(self, Self::Ls(_))
    }
}

pub async fn run(command: JobCommand, session: &Session) -> Outcome {
    match command {
        JobCommand::Run(args) => start(args, session).await,
        JobCommand::Ls(args) => list(args, session).await,
        JobCommand::Logs(args) => log::run(args, session).await,
        JobCommand::Wait(WaitArgs { job, run, wait }) => {
            let job = Target::job(&job, &session.namespace())?;
            follow(&job, &tables::find_run(&job, run, session).await?, &wait, false, session).await
        }
        JobCommand::Cancel(args) => cancel(args, session).await,
    }
}

async fn start(RunArgs { job, detach, wait, args }: RunArgs, session: &Session) -> Outcome {
    let job = Target::job(&job, &session.namespace())?;
    let request = RunRequest { args: Some(args).filter(|args| !args.is_empty()), by: session.by() };
    let client = session.client().await?;
    warn_of_overlap(&client.job(&job).await?, session);
    let reads = !detach && wait.output.is_plain();
    let run = if reads { client.start_attached_run(&job, &request).await? } else { client.start_run(&job, &request).await? };
    if detach {
        session.terminal.print(wait.output.text(&run, &run.number.to_string(), run.number.to_string()));
        return Ok(Exit::Done);
    }
    let exit = tokio::select! {
        exit = output::show(&job, &run, session), if run.is_attached => exit,
        exit = follow(&job, &run, &wait, wait.output.is_plain(), session) => exit,
        () = interrupt::requested() => {
            let (number, within) = (run.number, session.namespace_flag(&job.namespace));
            Err(Failure::new(Exit::TimedOut, format!("run {number} of {job} continues"), format!("shoal job cancel {} --run {number}{within}", job.name)))
        }
    };
    // Otherwise its tasks would wait a minute.
    if run.is_attached {
        let _ = tokio::time::timeout(DETACH_WAIT_MAX, client.detach_run(&job, &CancelRequest { run: run.number, by: session.by() })).await;
    }
    exit
}

/// `overlap` is about scheduled times only.
fn warn_of_overlap(job: &AppView, session: &Session) {
    if let Some(open) = job.status.job.iter().flat_map(|status| &status.runs).find(|run| !run.has_ended()) {
        let id = job.id();
        session.terminal.eprint(format!(
            "warning: run {} of {id} has not ended; `shoal job run` starts another run regardless of `overlap`",
            open.number
        ));
    }
}

/// Waits for `run` and prints its result. Standard output is for what the tasks write there.
async fn follow(job: &AppId, run: &RunView, wait: &WaitOptions, shows_log: bool, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let end = run_watch::until_ended(job, RunChoice::Number(run.number), wait.timeout, session).await?;
    if !shows_log {
        end.print_failed_task(job, session).await;
    }
    match (&end.run, end.exit) {
        (Some(run), _) if !wait.output.is_plain() => terminal.print(wait.output.text(run, &run.number.to_string(), String::new())),
        (_, Exit::Done) => terminal.hint(end.line(job, terminal.err_color)),
        _ => terminal.eprint(end.line(job, terminal.err_color)),
    }
    end.next_command(job, session).iter().for_each(|command| terminal.hint(format!("next: {command}")));
    let missing = match &end.run {
        Some(last) if shows_log => last.missing_output.as_deref().or((!last.is_attached).then_some("everything after it was detached")),
        _ => None,
    };
    let Some(missing) = missing else { return Ok(end.exit) };
    let exit = if end.exit == Exit::Done { Exit::Error } else { end.exit };
    let help = format!(
        "the nodes may have its newest lines:   shoal job logs {} --run {}{}",
        job.name,
        run.number,
        session.namespace_flag(&job.namespace)
    );
    Err(Failure::new(exit, format!("the output of run {} of {job} is incomplete; it may lack {missing}", run.number), help))
}

async fn list(ListArgs { job, all_namespaces, output }: ListArgs, session: &Session) -> Outcome {
    let (client, shape) = (session.client().await?, TableShape { namespaces: all_namespaces, ..output.shape() });
    let Some(job) = job else {
        let jobs = client.jobs((!all_namespaces).then(|| session.namespace()).as_ref()).await?.items;
        let within = if all_namespaces { String::new() } else { format!(" in namespace {}", session.namespace()) };
        return output.print(&tables::jobs(&jobs, false, shape), &format!("no jobs{within}"), session);
    };
    let job = Target::job(&job, &session.namespace())?;
    let runs = client.job(&job).await?.status.job.map(|status| status.runs).unwrap_or_default();
    output.print(&tables::runs(&runs, shape), &format!("job {job} has not run yet"), session)
}

async fn cancel(CancelArgs { job, run, all }: CancelArgs, session: &Session) -> Outcome {
    let (job, client, terminal) = (Target::job(&job, &session.namespace())?, session.client().await?, &session.terminal);
    let runs = client.job(&job).await?.status.job.into_iter().flat_map(|status| status.runs);
    let numbers: Vec<u64> = run.map_or_else(|| runs.filter(|run| !run.has_ended()).map(|run| run.number).collect(), |number| vec![number]);
    match numbers[..] {
        [] => terminal.hint(format!("every run of job {job} has ended")),
        [_, _, ..] if !all => {
            let listed: Vec<String> = numbers.iter().map(u64::to_string).collect();
            return Err(Failure::usage(format!("the runs {} of job {job} have not ended", listed.join(", ")), "add --run N, or --all"));
        }
        _ => {}
    }
    for &run in &numbers {
        client.cancel_run(&job, &CancelRequest { run, by: session.by() }).await?;
    }
    let mut exit = Exit::Done;
    for run in numbers {
        let end = run_watch::until_ended(&job, RunChoice::Number(run), Some(CANCEL_WAIT_MAX), session).await?;
        terminal.print(end.line(&job, false));
        exit = exit.worse(if end.exit == Exit::TimedOut { end.exit } else { Exit::Done });
    }
    Ok(exit)
}

/// Longer than the leader waits for a node that does not answer.
const CANCEL_WAIT_MAX: Duration = Duration::from_secs(90);

/// A command that was interrupted must end soon.
const DETACH_WAIT_MAX: Duration = Duration::from_secs(3);
