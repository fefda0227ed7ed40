//! `shoal rollout`: status, history and undo, and the arguments of the commands that steer a release.

use std::{collections::BTreeMap, time::Duration};

use api::v1::{ApplyAnswer, RevisionView, RolloutAction, UndoRequest};
use clap::{Args, Subcommand};
use model::{Code, id::RevisionNumber, problem::Problem};

use super::{apply, data::announce, refresh, steer};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    output::{
        age::{self, parse_span},
        format::{Format, Listing},
        plan_text, release,
        sanitize::sanitize_line,
        views::{self, TableShape},
    },
    rollout_watch::{Deadline, ExpectedRollout, Goal},
    session::Session,
};

#[derive(Debug, Args)]
pub struct RolloutArgs {
    #[command(subcommand)]
    what: RolloutCommand,
}

impl RolloutArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, RolloutCommand::History { .. })
    }

    /// Whether it changes nothing, even if it keeps watching.
    pub fn is_non_mutating(&self) -> bool {
        matches!(self.what, RolloutCommand::History { .. } | RolloutCommand::Status { .. })
    }
}

#[derive(Debug, Subcommand)]
enum RolloutCommand {
    /// Show the progress until the new revision serves, fails, or waits for `promote` or `resume`.
    Status {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
        /// How long to wait until it has succeeded or failed [default: 5m, plus the stages of a release].
        #[arg(long, value_name = "TIME", value_parser = parse_span)]
        timeout: Option<Duration>,
    },
    /// List the revisions, newest first, or show the changes in a revision.
    History {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
        /// Show what this revision changed, field by field.
        #[arg(long, value_name = "N", value_parser = parse_revision)]
        revision: Option<RevisionNumber>,
        /// wide, json, yaml, name or custom-columns=TITLE:.path,…
        #[arg(short, long, value_name = "FORM")]
        output: Option<Format>,
    },
    /// End the current stage of a release, and wait for the next step or the switch.
    Promote {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
        /// Switch all traffic and skip the remaining steps, the trial and the watch. This also works for a revision that was rolled back.
        #[arg(long)]
        full: bool,
        /// Submit the change and return without waiting for the result.
        #[arg(long)]
        detach: bool,
        /// How long to wait for the result [default: 5m, plus the stages of a release].
        #[arg(long, value_name = "TIME", value_parser = parse_span)]
        timeout: Option<Duration>,
    },
    /// Hold a release at its current stage; its gate keeps checking for failures.
    Pause {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
    },
    /// Continue a paused release; the timer of its current stage restarts.
    Resume {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
    },
    /// Roll back a release. This is possible until its watch stage has ended.
    Abort {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
        /// Submit the change and return without waiting for the result.
        #[arg(long)]
        detach: bool,
        /// Do not ask if the old revision lacks a protection of the new revision. Without a terminal, such an abort requires it.
        #[arg(short, long)]
        yes: bool,
        /// How long to wait for the result [default: 5m].
        #[arg(long, value_name = "TIME", value_parser = parse_span)]
        timeout: Option<Duration>,
    },
    /// Deploy an earlier revision as a new revision; the scale does not change.
    Undo {
        /// The app.
        #[arg(value_name = "app/NAME")]
        app: String,
        /// The revision to return to [default: the previous revision that served traffic].
        #[arg(long, value_name = "N", value_parser = parse_revision)]
        to: Option<RevisionNumber>,
        /// Submit the change and return without waiting for the rollout.
        #[arg(long)]
        detach: bool,
        /// Do not ask before a change that takes something away. Without a terminal, a loss of data or of a protection requires it.
        #[arg(short, long)]
        yes: bool,
        /// How long to wait until it has succeeded or failed.
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_span)]
        timeout: Duration,
    },
    /// Release what a tag or URL has now in every app that uses it, without the sources of those apps.
    Refresh(refresh::RefreshArgs),
}

fn parse_revision(text: &str) -> Result<RevisionNumber, String> {
    text.parse().map_err(|_| format!("`{text}` is not the number of a revision; write it like 3 or r3"))
}

pub async fn run(args: RolloutArgs, session: &Session) -> Outcome {
    match args.what {
        RolloutCommand::Status { app, timeout } => status(&app, timeout, session).await,
        RolloutCommand::History { app, revision, output } => history(&app, revision, &output.unwrap_or_default(), session).await,
        RolloutCommand::Promote { app, full, detach, timeout } => {
            let action = if full { RolloutAction::PromoteFull } else { RolloutAction::Promote };
            steer::promote(&app, action, (!detach).then(|| Deadline::after(timeout)), session).await
        }
        RolloutCommand::Pause { app } => steer::pause_or_resume(&app, RolloutAction::Pause, session).await,
        RolloutCommand::Resume { app } => steer::pause_or_resume(&app, RolloutAction::Resume, session).await,
        RolloutCommand::Abort { app, detach, yes, timeout } => {
            steer::abort(&app, (!detach).then(|| Deadline::after(timeout)), yes, session).await
        }
        RolloutCommand::Refresh(args) => refresh::run(&args, session).await,
        RolloutCommand::Undo { app, to, detach, yes, timeout } => undo(&app, to, (!detach).then_some(timeout), yes, session).await,
    }
}

async fn status(app: &str, timeout: Option<Duration>, session: &Session) -> Outcome {
    let id = Target::app(app, &session.namespace())?;
    let view = session.client().await?.app(&id).await?;
    view.status.release.iter().flat_map(release::counts).for_each(|line| session.terminal.hint(line));
    let expected = ExpectedRollout::new(id, view.status.wanted, Default::default(), Goal::Switch);
    Ok(steer::follow(&expected, &Deadline::after(timeout), session).await?.release_exit())
}

async fn history(app: &str, revision: Option<RevisionNumber>, format: &Format, session: &Session) -> Outcome {
    let id = Target::app(app, &session.namespace())?;
    let mut revisions = session.client().await?.revisions(&id).await?.items;
    revisions.sort_by_key(|view| std::cmp::Reverse(view.number));
    let terminal = &session.terminal;
    if let Some(number) = revision {
        let found = revisions.iter().find(|view| view.number == number).ok_or_else(|| {
            let problem = Problem::new(Code::E0402, format!("app `{id}` has no revision {number}"));
            Failure::from_problem(problem.help(format!(
                "`shoal rollout history app/{}{}` lists them",
                id.name,
                session.namespace_flag(&id.namespace)
            )))
        })?;
        terminal.print(revision_text(found, terminal.out_color));
        return Ok(Exit::Done);
    }
    let shape = TableShape { wide: *format == Format::Wide, ..TableShape::plain(age::now()) };
    let names = revisions.iter().map(|view| format!("revision/{}.{}", id.name, view.number)).collect();
    let objects = revisions.iter().map(|view| serde_json::json!(view)).collect();
    let app = session.client().await?.app(&id).await.ok();
    let listing = Listing { table: views::revisions(&revisions, app.as_ref(), shape), objects, names, single: false };
    terminal.print(listing.text(format, terminal.width));
    Ok(Exit::Done)
}

fn revision_text(view: &RevisionView, color: bool) -> String {
    let mut lines =
        vec![format!("{} {} by {} at {}{}", view.app, view.number, sanitize_line(&view.by), view.at, sanitize_line(&note(view)))];
    lines.extend(
        view.components.iter().map(|component| format!("  {} {}", component.name, views::artifact(&component.digest, ToString::to_string))),
    );
    lines.extend(view.changes.iter().flat_map(|change| plan_text::change(change, color)).map(|line| format!("  {line}")));
    lines.join("\n")
}

fn note(view: &RevisionView) -> String {
    if view.note.is_empty() { String::new() } else { format!(" ({})", view.note) }
}

/// Waits for the rollout if there is a `timeout`.
async fn undo(app: &str, to: Option<RevisionNumber>, timeout: Option<Duration>, yes: bool, session: &Session) -> Outcome {
    let id = Target::app(app, &session.namespace())?;
    let request = UndoRequest { to, by: session.by() };
    let client = session.client().await?;
    let object = announce::send_announced(async |check| client.undo_with(&id, &request, check).await, !yes, session).await?;
    session.terminal.hint(format!("{} is rolled back as {}; the scale does not change", object.app, object.revision));
    let unannounced = object.warnings.iter().filter(|warning| warning.code != model::Code::E0433);
    unannounced.for_each(|warning| announce::warn_about_app(&object.app, warning, &session.terminal));
    let answer =
        ApplyAnswer { index: object.version, objects: vec![object], values: Vec::new(), permissions: BTreeMap::new(), effects: Vec::new() };
    steer::hint_ended_watches(&answer.objects, session).await;
    let Some(timeout) = timeout else { return Ok(Exit::Done) };
    apply::wait_and_hint_next(&answer, Some(timeout), session).await
}
