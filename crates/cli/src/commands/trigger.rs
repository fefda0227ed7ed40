//! `shoal trigger`: runs a cron trigger now, and ends with its result.

use std::time::Duration;

use api::v1::{CronRunState, CronRunView, TriggerRequest, Triggered};
use clap::Args;
use model::id::AppId;
use tokio::time::{Instant, sleep};

use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    output::age::parse_span,
    session::Session,
};

/// Short enough to feel immediate, and to see a run before two later ones replace it.
const POLL_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub struct TriggerArgs {
    /// The app, with the component if several have a cron trigger.
    #[arg(value_name = "APP[/COMPONENT]")]
    target: String,
    /// The `path` of the trigger, if the component has several.
    #[arg(long)]
    path: Option<String>,
    /// Print the id of the run and return, without waiting for its result.
    #[arg(long)]
    detach: bool,
    /// How long to wait for the result. The run continues after that.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_span)]
    timeout: Duration,
}

pub async fn run(args: TriggerArgs, session: &Session) -> Outcome {
    let Target { app, component, ordinal: None } = Target::parse(&args.target, &session.namespace())? else {
        return Err(Failure::usage(format!("`{}` is an instance", args.target), "write APP/COMPONENT: the cluster chooses the instance"));
    };
    let triggered = session.client().await?.trigger(&app, &TriggerRequest { component, path: args.path }).await?;
    let name = format!("POST {} of {app}/{}, run {},", triggered.path, triggered.component, triggered.run);
    if args.detach {
        session.terminal.print(triggered.run);
        return Ok(Exit::Done);
    }
    let (started, within, mut reported) = (Instant::now(), session.namespace_flag(&app.namespace), None);
    loop {
        let run = match read(&app, &triggered, session).await {
            // The run outlives a leader.
            Err(failure) if failure.exit == Exit::Unreachable && started.elapsed() < args.timeout => None,
            run => Some(run?),
        };
        match run {
            Some(CronRunView { state: CronRunState::Succeeded, .. }) => {
                session.terminal.print(format!("{name} succeeded"));
                return Ok(Exit::Done);
            }
            Some(CronRunView { state: CronRunState::Failed, attempts, failure, .. }) => {
                let message = format!("{name} failed at attempt {attempts}: {}", failure.unwrap_or_default());
                return Err(Failure::new(Exit::Failed, message, format!("shoal logs {}/{}{within}", app.name, triggered.component)));
            }
            Some(CronRunView { state: CronRunState::Waiting, attempts, failure: Some(failure), .. }) if reported != Some(attempts) => {
                session.terminal.hint(format!("attempt {attempts} failed, and will be retried: {failure}"));
                reported = Some(attempts);
            }
            _ if started.elapsed() >= args.timeout => {
                return Err(Failure::new(Exit::TimedOut, format!("{name} has not ended yet"), format!("shoal why {}{within}", app.name)));
            }
            _ => sleep(POLL_EVERY).await,
        }
    }
}

async fn read(app: &AppId, triggered: &Triggered, session: &Session) -> Result<CronRunView, Failure> {
    let triggers = session.client().await?.triggers(app).await?.items;
    let run = triggers.into_iter().flat_map(|trigger| trigger.runs).find(|run| run.id == triggered.run);
    run.ok_or_else(|| {
        let help = format!("`shoal events{}` shows it if it has failed", session.namespace_flag(&app.namespace));
        Failure::new(Exit::NotFound, format!("the result of run {} is not kept: its trigger was removed", triggered.run), help)
    })
}
