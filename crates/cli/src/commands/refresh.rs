//! `shoal rollout refresh`: gives every app that follows a tag or URL a release with what it has now.

mod decision;
mod first_batch;

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context as _;
use api::v1::{AppView, Direction, ObjectAnswer, ReleaseStage, RolloutAction, RolloutPhase, TopKind, TopQuery};
use clap::Args;
use model::{
    app::App,
    id::{AppId, Name},
    manifest::Document,
    remote::{InvalidRemote, Remote},
    selector::Selector,
};

use self::decision::{Action, Update};
use super::{apply, plan};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::{
        confirm::require_confirmation,
        desired_objects::DesiredObjects,
        remote::{self, Downloads},
        sources::LoadedPart,
    },
    output::{age::parse_span, plan_text, sanitize::sanitize_line, table::Table},
    session::Session,
};

/// The apps in one request of the preview.
const PLANNED_AT_ONCE: usize = 50;

#[derive(Debug, Args)]
pub struct RefreshArgs {
    /// The tag or URL, as manifests write it in `uses` or `source`.
    #[arg(value_name = "REFERENCE")]
    reference: String,
    /// Only apps with these labels: KEY=VALUE, KEY!=VALUE, KEY, !KEY.
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<Selector>,
    /// The apps of all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// How many apps are released at once. The first batch must also pass its watch stage.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    batch: u16,
    /// Continue after the first batch even if no request has tested the new version.
    #[arg(long)]
    untested: bool,
    /// Only list the apps and check the change. Exits with 2 if any app would change.
    #[arg(long)]
    dry_run: bool,
    /// Accept permissions that the apps gain. On a terminal the command asks instead.
    #[arg(long)]
    accept_permissions: bool,
    /// Do not ask before the first release.
    #[arg(short, long)]
    yes: bool,
    /// How long to wait for each batch [default: 5m, plus the stages of a release].
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    timeout: Option<Duration>,
}

/// An app that uses the reference, already with the new digest.
struct User {
    app: App,
    parts: Vec<String>,
    action: Action,
    /// It serves the new version, and requests have tested that.
    is_tested: bool,
}

pub async fn run(args: &RefreshArgs, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let (update, mut desired) = fetch(args, session).await?;
    let users = find_users(args, &update, session).await?;
    if users.is_empty() {
        let help = "write the reference as the manifests do; -A looks in all namespaces";
        return Err(Failure::new(Exit::NotFound, format!("no app uses {}", update.followed), help));
    }
    terminal.print(table(&users).render(terminal.width));
    let due: Vec<&App> = users.iter().filter(|user| user.action.is_release()).map(|user| &user.app).collect();
    for apps in due.chunks(PLANNED_AT_ONCE) {
        desired.canonical = documents(apps);
        for object in plan::request_plan(&desired, session).await?.objects {
            let gained = object.permissions.iter().filter(|change| change.direction == Direction::Gained);
            gained.for_each(|change| terminal.print(format!("{}: {}", object.app, sanitize_line(&plan_text::permission(change, false)))));
        }
    }
    if args.dry_run {
        return Ok(if due.is_empty() { Exit::Done } else { Exit::Changes });
    }
    require_confirmation(terminal, args.yes || due.is_empty() || !terminal.interactive, "", "Release these apps?")?;
    let exit = release(args, &users, &mut desired, session).await?;
    let busy = users.iter().filter(|user| user.action == Action::Busy).count();
    if busy > 0 {
        terminal.eprint(format!("{busy} of the apps must first finish or undo another change; then run this command again"));
    }
    Ok(if busy > 0 { exit.worse(Exit::Conflict) } else { exit })
}

async fn fetch(args: &RefreshArgs, session: &Session) -> Result<(Update, DesiredObjects), Failure> {
    let remote: Remote = args.reference.parse().map_err(|error: InvalidRemote| Failure::usage(error.to_string(), ""))?;
    let followed = remote
        .followed()
        .ok_or_else(|| Failure::usage("no app follows a digest or a URL with a query", "name a tag, or a URL without them"))?;
    let fetched = remote::fetch(&args.reference, &session.terminal).await.map_err(|problem| Failure::from_problem(*problem))?;
    let LoadedPart { artifact, .. } =
        LoadedPart::of_download(&fetched).map_err(|error| Failure::new(Exit::Error, format!("{followed} {error}"), ""))?;
    let update = Update { followed, pinned: fetched.pinned.to_string(), digest: artifact.facts.digest };
    let signatures = remote::signatures(&mut Downloads::from([(args.reference.clone(), fetched)]), session).await?;
    let artifacts = [(update.digest, artifact)].into();
    Ok((update, DesiredObjects { artifacts, signatures, accept_permissions: args.accept_permissions, ..DesiredObjects::default() }))
}

async fn workloads(args: &RefreshArgs, session: &Session) -> Result<Vec<AppView>, Failure> {
    let namespace: Option<Name> = (!args.all_namespaces).then(|| session.namespace());
    let mut views = session.client().await?.workloads(namespace.as_ref()).await?;
    views.retain(|view| !view.status.deleting && args.selector.as_ref().is_none_or(|selector| selector.matches(&view.metadata.labels)));
    Ok(views)
}

async fn find_users(args: &RefreshArgs, update: &Update, session: &Session) -> Result<Vec<User>, Failure> {
    let mut users = Vec::new();
    for view in workloads(args, session).await? {
        let spec = serde_json::from_value(view.spec_with_scale()).with_context(|| format!("{} needs a newer `shoal`", view.id()))?;
        let mut app = App { metadata: view.metadata.clone(), spec };
        let uses = update.apply_to(&mut app);
        let watched = view.status.release.as_ref().filter(|release| release.stage == ReleaseStage::Watch).map(|release| release.previous);
        let unserved = match watched.or(view.status.serving) {
            stable if stable == Some(view.status.wanted) || app.spec.job.is_some() || uses.following.is_empty() => None,
            Some(stable) => {
                let is_refresh = uses.is_only_change(&session.client().await?.revisions(&view.id()).await?.items, stable);
                (is_refresh || uses.is_outdated || watched.is_none()).then_some(is_refresh)
            }
            None => Some(false),
        };
        let Some(action) = uses.action(&app, unserved) else { continue };
        let is_tested = action == Action::Current && view.status.release.as_ref().is_some_and(first_batch::is_tested);
        users.push(User { app, parts: if action == Action::Pinned { uses.pinned } else { uses.following }, action, is_tested });
    }
    // The first batch tests the library, which takes requests and a gate.
    let namespace = (!args.all_namespaces).then(|| session.namespace());
    let usage = session.client().await?.top(&TopQuery { kind: TopKind::Apps, namespace, app: None, node: None, all_nodes: false }).await?;
    let asked: BTreeSet<&AppId> = usage.components.iter().filter(|one| one.counts.requests > 0).map(|one| &one.component.app).collect();
    users.sort_by_key(|user| (user.action, !first_batch::can_roll_back(&user.app), !asked.contains(&user.app.id()), user.app.id()));
    Ok(users)
}

fn table(users: &[User]) -> Table {
    let mut table = Table::new(["APP", "PARTS", "ACTION"]);
    for user in users {
        table.row([user.app.id().to_string(), sanitize_line(&user.parts.join(",")), user.action.words().to_owned()]);
    }
    table
}

/// Each has the version that was read, so that it cannot overwrite a later change.
fn documents(apps: &[&App]) -> Vec<serde_json::Value> {
    apps.iter().map(|app| Document::App((*app).clone()).to_canonical()).collect()
}

async fn release(args: &RefreshArgs, users: &[User], desired: &mut DesiredObjects, session: &Session) -> Outcome {
    let apps_with = |action| users.iter().filter(|user| user.action == action).map(|user| &user.app).collect::<Vec<_>>();
    let (begun, new) = (apps_with(Action::Finish), apps_with(Action::Release));
    let (total, mut released) = (begun.len() + new.len(), Vec::<ObjectAnswer>::new());
    let mut needs_test = !args.untested && total > 1 && !users.iter().any(|user| user.is_tested);
    // No further app gets the library until the releases of an earlier run have passed.
    let groups = [&begun, &new]
        .into_iter()
        .flat_map(|apps| apps.chunk_by(|one, next| first_batch::can_roll_back(one) == first_batch::can_roll_back(next)));
    for batch in groups.flat_map(|apps| apps.chunks(args.batch.into())) {
        if needs_test && !first_batch::can_roll_back(batch[0]) {
            let help = "try the new version in one app with -l, and then add --untested";
            return Err(Failure::new(Exit::Conflict, "none of these apps can test the new version: they have no automatic rollback", help));
        }
        desired.canonical = documents(batch);
        let answer = apply::write(desired, session).await?;
        let mut exit = apply::wait_and_print_results(&answer, args.timeout, session).await?;
        let (is_first, is_last) = (released.len() <= begun.len(), released.len() + batch.len() == total);
        if exit == Exit::Done && std::mem::take(&mut needs_test) {
            exit = first_batch::wait_for_requests(&answer, batch, session).await?;
        }
        if exit == Exit::Done && is_first {
            first_batch::steer_watches(&answer, RolloutAction::Resume, session).await?;
            // A defect may show only after the switch.
            if !is_last {
                exit = first_batch::wait_until_stable(&answer, args.timeout, session).await?;
            }
        }
        released.extend(answer.objects);
        if exit == Exit::Done
            && let Some((words, code)) = unfinished(&released, &workloads(args, session).await?)
        {
            session.terminal.eprint(words);
            exit = code;
        }
        if exit != Exit::Done {
            session.terminal.eprint(format!("stopped after {} of {} apps; the others are unchanged", released.len(), total));
            return Ok(exit);
        }
    }
    session.terminal.print(format!("refreshed {total} {}", if total == 1 { "app" } else { "apps" }));
    Ok(Exit::Done)
}

/// The first released app that does not serve the library, with the reason.
fn unfinished(released: &[ObjectAnswer], views: &[AppView]) -> Option<(String, Exit)> {
    let is_released =
        |view: &&AppView| released.iter().any(|one| !one.is_job && one.app == view.id() && one.revision == view.status.wanted);
    let view = views.iter().filter(is_released).find(|view| view.status.serving != Some(view.status.wanted))?;
    Some(match view.status.rollout.phase {
        RolloutPhase::Failed => (format!("{} was rolled back after its switch", view.id()), Exit::RolledBack),
        _ => (format!("{} still serves the old version; promote its release, and run this command again", view.id()), Exit::Conflict),
    })
}
