//! `shoal wait`: waits until apps are ready, stable or deleted.

use std::time::Duration;

use clap::{Args, ValueEnum};
use model::{
    id::{AppId, Index},
    kinds::Kind,
};
use tokio::time::Instant;

use super::steer;
use crate::{
    failure::{Exit, Outcome},
    input::target::{self, Target},
    output::age::parse_span,
    rollout_watch::{self, Deadline, ExpectedRollout, Goal},
    session::Session,
};

#[derive(Debug, Args)]
pub struct WaitArgs {
    /// The apps; `app NAME` works too.
    #[arg(value_name = "app/NAME", required = true)]
    apps: Vec<String>,
    /// What to wait for; stable means that the app is ready and its watch stage has ended.
    #[arg(long = "for", value_enum, value_name = "WHAT", default_value = "ready")]
    state: AppState,
    /// How long to wait [default: 5m, plus the stages of a release].
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    timeout: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AppState {
    Ready,
    Stable,
    Deleted,
}

/// Waits for one app after the other within one deadline.
pub async fn run(args: WaitArgs, session: &Session) -> Outcome {
    let deadline = Deadline::after(args.timeout);
    let mut exit = Exit::Done;
    for text in names(&args.apps) {
        let app = Target::app(text, &session.namespace())?;
        let ended = match args.state {
            AppState::Ready => until_reached(&app, Goal::Switch, &deadline, session).await?,
            AppState::Stable => until_reached(&app, Goal::Stable, &deadline, session).await?,
            AppState::Deleted => until_deleted(&app, deadline.at(), session).await?,
        };
        exit = exit.worse(ended);
    }
    Ok(exit)
}

/// Accepts `app a b`, as other commands do, and `a app/b`.
fn names(words: &[String]) -> &[String] {
    match words {
        [kind, names @ ..] if !names.is_empty() && target::parse_kind(kind).is_ok_and(|kind| kind == Kind::App) => names,
        names => names,
    }
}

async fn until_reached(id: &AppId, goal: Goal, deadline: &Deadline, session: &Session) -> Outcome {
    let view = session.client().await?.app(id).await?;
    let expected = ExpectedRollout::new(id.clone(), view.status.wanted, Index::default(), goal);
    Ok(steer::follow(&expected, deadline, session).await?.release_exit())
}

/// An app that does not exist counts as deleted.
async fn until_deleted(id: &AppId, deadline: Instant, session: &Session) -> Outcome {
    match rollout_watch::until_deleted(session, id, deadline).await? {
        None => {
            session.terminal.print(format!("{id} is gone"));
            Ok(Exit::Done)
        }
        Some(why) => {
            session.terminal.print(format!("{id} is still there: {why}"));
            Ok(Exit::TimedOut)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_kind_before_names() {
        for (typed, expected) in
            [("app big", "big"), ("apps a b", "a b"), ("a app/b", "a app/b"), ("app", "app"), ("app/app b", "app/app b")]
        {
            let words: Vec<String> = typed.split(' ').map(str::to_owned).collect();
            assert_eq!(names(&words).join(" "), expected, "{typed}");
        }
    }
}
