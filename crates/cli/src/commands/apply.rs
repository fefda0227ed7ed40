//! `shoal apply`: uploads the artifacts, writes the objects and waits for the rollouts.

mod order;
mod rounds;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use api::{
    client::ClientError,
    v1::{ApplyAnswer, ApplyRequest, DocumentProblem, ObjectAnswer, Outcome as Written},
};
use clap::Args;
use futures_util::{StreamExt, stream};
use model::{
    Code,
    id::{AppId, Index, Name},
};
use tokio::time::Instant;

use self::rounds::Applied;
use super::{
    batches::batches,
    data::{announce, provider_check},
    job,
    plan::PlanFile,
    prune::{self, PruneArgs},
    rename_gate, steer,
};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::{
        builds::{Builds, PrebuiltArgs},
        desired_objects::DesiredObjects,
        manifests::ManifestArgs,
        sources,
    },
    output::{
        age::parse_span,
        plan_text,
        sanitize::sanitize_line,
        style::Style,
        urls::{self, Url},
    },
    rollout_report,
    rollout_watch::{self, Deadline, ExpectedRollout, Goal, RolloutEnd},
    session::{self, Session},
    terminal::Terminal,
    verdict::Verdict,
};

/// Rollouts watched at the same time.
const CONCURRENT_WATCHES_MAX: usize = 16;

#[derive(Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
    #[command(flatten)]
    prune: PruneArgs,
    /// Submit the change and return without waiting for the rollout. Apps still wait for the Jobs of their directory.
    #[arg(long)]
    detach: bool,
    /// How long to wait until the rollout has succeeded or failed [default: 5m, plus the stages of a release; for a Job as long as a task runs].
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    timeout: Option<Duration>,
    /// Switch all traffic without canary steps, trial, watch or fallback. Use this for intended 5xx responses and security fixes.
    #[arg(long)]
    no_gate: bool,
    /// Reject the apply unless the app still has this version (0: does not exist); `plan -o wide` prints it.
    #[arg(long, value_name = "N")]
    check_index: Option<u64>,
    /// Accept permissions that the apps gain; `plan` lists them. On a terminal the command asks instead.
    #[arg(long)]
    accept_permissions: bool,
    /// Do not ask before a change that takes something away. Without a terminal, a loss of data or of a protection requires it.
    #[arg(short, long)]
    yes: bool,
    /// Apply exactly what `plan --out` wrote, and only if nothing changed since.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["files", "named", "check_index", "prune", "recursive"])]
    plan: Option<PathBuf>,
    /// Run `build` of the components first.
    #[arg(long, conflicts_with_all = ["plan", "prebuilt"])]
    build: bool,
    #[command(flatten)]
    builds: PrebuiltArgs,
    /// Print what was written and the result of each app as JSON; other lines go to stderr.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

/// The command that continues the release of one app.
struct Continuation {
    exit: Exit,
    is_held: bool,
    command: String,
}

/// The result of each rollout and run.
type Exits = BTreeMap<AppId, Exit>;

pub async fn run(args: ApplyArgs, session: &Session) -> Outcome {
    session.terminal.divert(args.output.is_some());
    let mut desired = load(&args, session).await?;
    let mut leftovers = args.prune.prepare(&mut desired, session).await?;
    if !args.no_gate {
        rename_gate::check(&desired, session).await?;
    }
    prune::confirm(&leftovers, args.yes, session)?;
    let Applied { answer, exits, withheld } = write_and_wait(&args, &desired, session).await?;
    let exit = prune::carry_out(&mut leftovers, (&args.prune, &desired.documents), worst(&exits), !args.detach, session).await?;
    session.terminal.divert(false);
    if args.output.is_some() {
        let mut printed = serde_json::json!(answer);
        for (index, object) in answer.objects.iter().enumerate() {
            printed["objects"][index]["exitCode"] = exits.get(&object.app).map(|exit| *exit as u8).into();
        }
        if !leftovers.is_empty() {
            printed["pruned"] = serde_json::json!(leftovers);
        }
        if !withheld.is_empty() {
            printed["notApplied"] = serde_json::json!(withheld);
        }
        printed["exitCode"] = (exit as u8).into();
        session.terminal.print(format!("{printed:#}"));
    }
    Ok(exit)
}

fn worst(exits: &Exits) -> Exit {
    exits.values().copied().fold(Exit::Done, Exit::worse)
}

async fn load(args: &ApplyArgs, session: &Session) -> Result<DesiredObjects, Failure> {
    let builds = if args.build { Builds::Run } else { args.builds.into() };
    let mut desired = match &args.plan {
        Some(path) => PlanFile::read(path)?.desired_objects(session).await?,
        None => DesiredObjects {
            expected_version: args.check_index.map(Index),
            ..DesiredObjects::load(&args.manifests.files()?, builds, session).await?
        },
    };
    desired.accept_permissions = args.accept_permissions;
    desired.confirm_data_changes = !args.yes;
    Ok(desired)
}

async fn write_and_wait(args: &ApplyArgs, desired: &DesiredObjects, session: &Session) -> Result<Applied, Failure> {
    let mut applied = rounds::write(args, desired, session).await?;
    let (answer, terminal) = (&mut applied.answer, &session.terminal);
    if args.detach {
        for object in &answer.objects {
            let kind = if object.is_job { "job" } else { "app" };
            terminal.print(format!("{kind}/{} {} ({})", object.app, outcome_word(object.outcome), object.revision));
        }
        if let Some(object) = answer.objects.last().filter(|_| !applied.exits.is_empty()).or(answer.objects.first()) {
            let command = if object.is_job { "job ls " } else { "rollout status app/" };
            terminal.hint(format!("next: shoal {command}{}{}", object.app.name, session.namespace_flag(&object.app.namespace)));
        }
        return Ok(applied);
    }
    provider_check::warn_after_apply(&mut answer.values, &desired.canonical, session).await;
    let mut unfinished = answer.clone();
    unfinished.objects.retain(|object| !applied.exits.contains_key(&object.app));
    applied.exits.extend(wait_and_hint(&unfinished, args.timeout, session).await?);
    Ok(applied)
}

/// Writes the documents with these `numbers`, says what has changed, and starts the runs of their Jobs.
async fn submit(args: &ApplyArgs, desired: &DesiredObjects, numbers: &[usize], session: &Session) -> Result<ApplyAnswer, Failure> {
    let mut answer = write_documents(desired, numbers, session).await?;
    if args.no_gate {
        steer::skip_gates(&mut answer, session).await?;
    }
    let terminal = &session.terminal;
    for value in &answer.values {
        let line = format!("{}/{} {}", value.kind.to_lowercase(), value.name, outcome_word(value.outcome));
        if args.detach || answer.objects.is_empty() { terminal.print(line) } else { terminal.hint(line) }
    }
    for object in &answer.objects {
        terminal.hint(format!("{} {} ({})", object.app, outcome_word(object.outcome), object.revision));
    }
    steer::hint_ended_watches(&answer.objects, session).await;
    job::applied::start_runs(&answer, session).await?;
    Ok(answer)
}

fn empty_answer() -> ApplyAnswer {
    ApplyAnswer { index: Index(0), objects: Vec::new(), values: Vec::new(), permissions: BTreeMap::new(), effects: Vec::new() }
}

fn merge(answer: &mut ApplyAnswer, later: ApplyAnswer) {
    answer.index = later.index;
    answer.effects.extend(later.effects);
    answer.objects.extend(later.objects);
    answer.values.extend(later.values);
    answer.permissions.extend(later.permissions);
}

/// Uploads missing artifacts and writes all objects, in several requests when one would be too large.
///
/// # Errors
/// The problems that the server reports, located in the user's files. Nothing of the rejected request was written.
pub async fn write(desired: &DesiredObjects, session: &Session) -> Result<ApplyAnswer, Failure> {
    sources::upload(&desired.artifacts, session).await?;
    write_documents(desired, &(0..desired.canonical.len()).collect::<Vec<_>>(), session).await
}

async fn write_documents(desired: &DesiredObjects, numbers: &[usize], session: &Session) -> Result<ApplyAnswer, Failure> {
    let documents: Vec<_> = numbers.iter().map(|number| desired.canonical[*number].clone()).collect();
    let mut answer = empty_answer();
    let defaults = desired.defaults();
    if !defaults.is_empty() {
        // Only a plan tells whether a default would become part of a value.
        super::plan::request_plan(desired, session).await?;
    }
    for (first, batch) in batches(&documents, &[]) {
        let mut request = ApplyRequest {
            documents: batch.to_vec(),
            expect: desired.expected_version,
            by: session.by(),
            accept_permissions: desired.accept_permissions,
            signatures: desired.signatures.found.clone(),
            defaults: defaults.clone(),
        };
        let client = session.client().await?;
        let send = async |accepted: bool| {
            request.accept_permissions = accepted;
            let apply = async |check| {
                let mut answer = client.apply_with(&request, check).await;
                match &mut answer {
                    Ok(answer) => desired.add_origins(&mut answer.effects),
                    Err(ClientError::Refused { error, .. }) => desired.add_origins(&mut error.details.effects),
                    Err(_) => {}
                }
                answer
            };
            announce::send_announced(apply, desired.confirm_data_changes, session).await
        };
        let written =
            send_with_permission_prompt(send, desired.accept_permissions, |gained| confirm_permissions(gained, &session.terminal))
                .await
                .map_err(|error| {
                    if first > 0 {
                        session.terminal.hint(format!("wrote the first {first} of {} documents", documents.len()));
                    }
                    desired.failure_of(error, &numbers[first..])
                })?;
        merge(&mut answer, written);
        if documents.len() > batch.len() {
            session.terminal.live(&format!("wrote {} of {} documents", answer.objects.len() + answer.values.len(), documents.len()));
        }
    }
    answer.objects.retain(|object| !desired.replaced.contains(&object.app));
    report(&answer, session);
    Ok(answer)
}

/// Says what was not announced before the write.
fn report(answer: &ApplyAnswer, session: &Session) {
    for effect in answer.effects.iter().filter(|effect| !effect.is_loss() && effect.run_of().is_none()) {
        session.terminal.eprint(plan_text::effect(effect, session.terminal.err_color));
    }
    for (object, warning) in answer.objects.iter().flat_map(|object| object.warnings.iter().map(move |warning| (object, warning))) {
        if warning.code != Code::E0433 {
            announce::warn_about_app(&object.app, warning, &session.terminal);
        }
    }
    for warning in answer.values.iter().flat_map(|value| &value.warnings).filter(|warning| warning.code != Code::E0433) {
        announce::warn(warning, &session.terminal);
    }
    // The first apply of an app accepts its permissions without a question, so they are at least shown.
    for (app, change) in answer.permissions.iter().flat_map(|(app, changes)| changes.iter().map(move |change| (app, change))) {
        session.terminal.hint(format!("{app}: {}", sanitize_line(&plan_text::permission(change, false))));
    }
}

/// Calls `send` with whether permissions are accepted. When gained permissions are the only problem, asks `accept`
/// about them. Another client may change the app in the meantime, so an answer is valid only for the permissions that
/// were shown.
async fn send_with_permission_prompt<A>(
    mut send: impl AsyncFnMut(bool) -> Result<A, ClientError>,
    accepted: bool,
    accept: impl Fn(&[DocumentProblem]) -> bool,
) -> Result<A, ClientError> {
    let mut shown = Vec::new();
    loop {
        let error = match send(accepted).await {
            Err(error) if !accepted => error,
            ended => return ended,
        };
        let gained = gained_permissions(&error);
        match gained {
            [] => return Err(error),
            gained if gained == shown => return send(true).await,
            gained if accept(gained) => shown = gained.to_vec(),
            _ => return Err(error),
        }
    }
}

/// The gained permissions in `error`, when it contains no other problem.
fn gained_permissions(error: &ClientError) -> &[DocumentProblem] {
    match error {
        ClientError::Refused { error, .. } if error.details.problems.iter().all(|found| found.problem.code == Code::E0211) => {
            &error.details.problems
        }
        _ => &[],
    }
}

fn confirm_permissions(gained: &[DocumentProblem], terminal: &Terminal) -> bool {
    if !terminal.interactive {
        return false;
    }
    for found in gained {
        terminal.eprint(format!("{} {}", terminal.err(Style::Warning, "+"), sanitize_line(&found.problem.message)));
    }
    terminal.confirm("Accept these permissions?")
}

/// Waits for the rollouts of `answer`, prints each result and a next command. Returns the worst exit code.
pub async fn wait_and_hint_next(answer: &ApplyAnswer, timeout: Option<Duration>, session: &Session) -> Outcome {
    Ok(worst(&wait_and_hint(answer, timeout, session).await?))
}

async fn wait_and_hint(answer: &ApplyAnswer, timeout: Option<Duration>, session: &Session) -> Result<Exits, Failure> {
    let (exits, continuations) = wait_and_print(answer, timeout, session).await?;
    let exit = worst(&exits);
    let usual =
        answer.objects.iter().find(|object| !object.is_job).map(|object| next_command(exit, &object.app, &session.default_namespace()));
    // Each release that waits for a person needs its command. Otherwise one is enough, of the app that did worst.
    let mut commands: Vec<_> = continuations.iter().filter(|one| one.is_held).map(|one| one.command.clone()).collect();
    if commands.is_empty() || exit != Exit::Done {
        let worst = continuations.into_iter().find(|one| one.exit == exit);
        commands.extend(worst.map(|one| one.command).or(usual));
    }
    commands.iter().for_each(|command| session.terminal.hint(format!("next: {command}")));
    Ok(exits)
}

/// The command to run after a rollout that ended with `exit`. `usual` is the namespace that a command uses without
/// `-n`.
fn next_command(exit: Exit, app: &AppId, usual: &Name) -> String {
    let command = if exit == Exit::Done { "logs -f" } else { "why" };
    format!("shoal {command} {}{}", app.name, session::within(&app.namespace, usual))
}

/// Waits for the rollouts of `answer` and prints each result. Returns the worst exit code.
pub async fn wait_for_rollouts(answer: &ApplyAnswer, session: &Session) -> Outcome {
    wait_and_print_results(answer, None, session).await
}

/// The same within `timeout`.
pub async fn wait_and_print_results(answer: &ApplyAnswer, timeout: Option<Duration>, session: &Session) -> Outcome {
    Ok(worst(&wait_and_print(answer, timeout, session).await?.0))
}

async fn wait_and_print(answer: &ApplyAnswer, timeout: Option<Duration>, session: &Session) -> Result<(Exits, Vec<Continuation>), Failure> {
    let since = Instant::now();
    let deadline = &Deadline::after(timeout);
    let (jobs, apps): (Vec<_>, Vec<_>) = answer.objects.iter().partition(|object| object.is_job);
    let waiting = apps.iter().map(|object| {
        let expected =
            ExpectedRollout { app: object.app.clone(), revision: object.revision, min_index: answer.index, since, goal: Goal::Switch };
        async move { rollout_watch::until_verdict(session, &expected, deadline).await }
    });
    let mut exits = Exits::new();
    let mut done = 0;
    let mut continuations = Vec::new();
    // Each watch has its own connection, which limits how many run at once.
    let mut ends = stream::iter(waiting).buffered(CONCURRENT_WATCHES_MAX);
    for object in &apps {
        let Some(ended) = ends.next().await else { break };
        let ended = ended?;
        print_verdict(object, &ended, session).await;
        let is_held = matches!(ended.verdict, Verdict::Held { .. });
        let command = rollout_report::next_command(&ended, session);
        continuations.extend(command.map(|command| Continuation { exit: ended.verdict.exit(), is_held, command }));
        done += u32::from(ended.verdict.exit() == Exit::Done && !is_held);
        exits.insert(object.app.clone(), ended.release_exit());
    }
    if let [_, _, ..] = apps.as_slice() {
        session.terminal.print(format!("{done} of {} apps are done", apps.len()));
    }
    for object in jobs {
        let left = timeout.map(|timeout| timeout.saturating_sub(since.elapsed()));
        exits.insert(object.app.clone(), job::applied::wait(object, answer, left, session).await?);
    }
    Ok((exits, continuations))
}

async fn print_verdict(object: &ObjectAnswer, ended: &RolloutEnd, session: &Session) {
    let terminal = &session.terminal;
    if matches!(ended.verdict, Verdict::Failed { .. }) {
        rollout_report::print_last_log_lines(&object.app, object.revision, session).await;
    }
    if let (Verdict::Done { .. }, Some(app)) = (&ended.verdict, &ended.app) {
        app.status.urls.iter().for_each(|url| terminal.print(url));
        let mut urls = app.status.urls.iter().filter_map(|url| Url::parse(url));
        urls.find_map(|url| urls::remote_note(&url, &session.gateway_host()))
            .iter()
            .for_each(|note| terminal.hint(format!("note: {note}")));
    }
    let sentence = match (&ended.verdict, object.outcome) {
        (Verdict::Done { ready, .. }, Written::Unchanged) => format!("{} {} is unchanged: {ready} ready", object.app, object.revision),
        (verdict, _) => verdict.sentence(&object.app, object.revision, ended.took),
    };
    rollout_report::print(ended, &sentence, session).await;
}

pub fn outcome_word(outcome: Written) -> &'static str {
    match outcome {
        Written::Created => "created",
        Written::Changed => "changed",
        Written::Scaled => "scaled",
        Written::Unchanged => "unchanged",
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use api::v1::ErrorDetail;
    use model::problem::Problem;

    use super::*;

    #[test]
    fn next_command_names_a_namespace_other_than_the_default() {
        let check = |exit, app: &str, usual: &str, expected: &str| {
            let app = app.parse().expect("an app");
            let usual = usual.parse().expect("a namespace");
            assert_eq!(next_command(exit, &app, &usual), expected);
        };
        check(Exit::Done, "hello", "default", "shoal logs -f hello");
        check(Exit::Done, "team/hello", "default", "shoal logs -f hello -n team");
        check(Exit::Failed, "team/hello", "team", "shoal why hello");
        check(Exit::Failed, "hello", "team", "shoal why hello -n default");
    }

    #[tokio::test]
    async fn asks_again_when_the_gained_permissions_changed() {
        // The permissions with which the server rejects each attempt.
        let check = async |accepted: bool, rejections: &[&[&str]], asked: &[&str], tries: &[bool], done: bool| {
            let mut answers = rejections.iter();
            let mut sent = Vec::new();
            let shown = RefCell::new(Vec::new());
            let send = async |accepted: bool| {
                sent.push(accepted);
                match answers.next().filter(|_| !accepted) {
                    Some(gained) => Err(refused(gained)),
                    None => Ok(()),
                }
            };
            let accept = |gained: &[DocumentProblem]| {
                let words: Vec<_> = gained.iter().map(|found| found.problem.message.as_str()).collect();
                shown.borrow_mut().push(words.join("+"));
                !words.contains(&"no")
            };
            assert_eq!(send_with_permission_prompt(send, accepted, accept).await.is_ok(), done, "{rejections:?}");
            assert_eq!(
                (shown.into_inner(), sent.as_slice()),
                (asked.iter().map(ToString::to_string).collect::<Vec<_>>(), tries),
                "{rejections:?}"
            );
        };
        check(false, &[], &[], &[false], true).await;
        check(true, &[&["a"]], &[], &[true], true).await;
        check(false, &[&["a"], &["a"]], &["a"], &[false, false, true], true).await;
        check(false, &[&["a"], &["a", "b"], &["a", "b"]], &["a", "a+b"], &[false, false, false, true], true).await;
        check(false, &[&["a"], &["a", "no"]], &["a", "a+no"], &[false, false], false).await;
        check(false, &[&["a"]], &["a"], &[false, false], true).await;
    }

    fn refused(gained: &[&str]) -> ClientError {
        let problems = gained.iter().map(|gained| (0, Problem::new(Code::E0211, *gained))).collect();
        ClientError::Refused { status: http::StatusCode::CONFLICT, error: Box::new(ErrorDetail::problems(problems)) }
    }
}
