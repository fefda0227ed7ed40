//! `shoal delete`: deletes apps, configs, secrets, stores, queues, volumes and namespaces, and waits until the apps are gone, so that
//! their names can be used again.

use std::{collections::BTreeMap, path::Path, time::Duration};

use api::{
    client::ClientError,
    limits::DELETED_APPS_MAX,
    v1::{DeleteAnswer, DeleteRequest, DeleteStoreQuery, DeletionPlan},
};
use clap::Args;
use model::{
    app::{App, Metadata},
    id::{AppId, ComponentId, ObjectId},
    kinds::Kind,
    manifest::Document,
};
use tokio::time::Instant;

use super::{cluster::resources, data::announce, list_query::ListQuery, listing};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::{
        confirm::require_confirmation,
        documents::{Documents, FileArgs},
        manifests::shell_quoted,
        target::{self, Target},
    },
    output::{
        age::{self, parse_span},
        plan_text,
        views::TableShape,
    },
    previous_release, rollout_watch,
    session::Session,
    terminal::Terminal,
};

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// app, job, config, secret, store, queue, volume or namespace; KIND/NAME works too.
    #[arg(value_name = "KIND")]
    kind: Option<String>,
    /// The names.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Do not ask for confirmation; required without a terminal.
    #[arg(short, long)]
    yes: bool,
    /// Return without waiting until the apps are gone. Objects that the apps use are not deleted then.
    #[arg(long)]
    detach: bool,
    /// Delete stores and queues even if they hold keys or messages; always required for a volume. The data can only be restored from a snapshot.
    #[arg(long)]
    with_data: bool,
    /// How long to wait until the apps are gone: their requests may take five minutes.
    #[arg(long, value_name = "TIME", default_value = "6m", value_parser = parse_span)]
    timeout: Duration,
}

/// Which targets of a deletion must exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MustExist {
    /// They were given by name.
    All,
    /// They are from a manifest, and a second run completes the first.
    Any,
    /// They are pruned, and another prune may delete them first.
    None,
}

pub async fn run(args: DeleteArgs, session: &Session) -> Outcome {
    let required = if args.kind.is_some() { MustExist::All } else { MustExist::Any };
    let targets = delete_targets(&args, session)?;
    delete(targets, required, args, session).await
}

/// Deletes apps first, because the other objects may be in use by them. A missing object does not keep the others from
/// being deleted.
async fn delete(targets: Vec<DeleteTarget>, required: MustExist, args: DeleteArgs, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let list = targets.iter().map(DeleteTarget::display_name).collect::<Vec<_>>().join(", ");
    let everything = if targets.iter().all(|one| matches!(one, DeleteTarget::App(_))) {
        "revisions"
    } else if args.with_data {
        "stored data"
    } else {
        "versions"
    };
    let are = if targets.len() == 1 { "is" } else { "are" };
    if !args.yes && args.kind.is_some() {
        check_any_exists(&targets, session).await?;
    }
    let jobs = announce_open_runs(&targets, &args, session).await?;
    let name = |app: &AppId| format!("{}/{app}", if jobs.contains(app) { "job" } else { "app" });
    let is_announced = announce_data_loss(&targets, &args, session).await?;
    let deletable = announce_effects(&targets, &args, session).await?;
    require_confirmation(terminal, args.yes, &format!("{list} {are} not deleted"), &format!("Delete {list} with all {everything}?"))?;
    let (apps, objects): (Vec<_>, Vec<_>) = targets.iter().partition(|one| matches!(one, DeleteTarget::App(_)));
    let mut results = DeleteResults { total: targets.len(), required, not_found: Vec::new(), exit: Exit::Done };
    let mut leaving = Vec::new();
    let mut linked_from = BTreeMap::new();
    let mut answers = delete_together(&deletable, session).await?;
    for one in &apps {
        let answer = match one.app().and_then(|app| answers.remove(app)) {
            None => results.record(one, one.delete(args.with_data, session).await, terminal)?.flatten(),
            known => known,
        };
        if let Some((app, answer)) = one.app().zip(answer) {
            let DeleteAnswer { instances, linked_from: linking, warnings, .. } = answer;
            warnings.iter().filter(|_| !is_announced).for_each(|warning| announce::warn(warning, terminal));
            leaving.push((app, instances));
            linked_from.insert(app, linking);
        }
    }
    broken_link_warnings(&linked_from).iter().for_each(|warning| terminal.hint(warning));
    if !objects.is_empty() && results.exit != Exit::Done {
        terminal.hint(format!("{} not deleted: the apps have to be deleted first", names_with_verb(&objects)));
        return Ok(results.exit);
    }
    if args.detach {
        leaving.iter().for_each(|(app, instances)| terminal.print(format!("{} deleted{}", name(app), stopping_suffix(*instances))));
    } else {
        let gone = wait_until_deleted(&leaving, name, Instant::now() + args.timeout, session).await?;
        results.exit = results.exit.worse(gone);
    }
    if !objects.is_empty() && (results.exit != Exit::Done || args.detach && !leaving.is_empty()) {
        let message = format!("{} not deleted yet: apps that still exist may use them", names_with_verb(&objects));
        return Err(Failure::new(Exit::TimedOut, message, "run the same command again to continue"));
    }
    for object in objects {
        if results.record(object, object.delete(args.with_data, session).await, terminal)?.is_some() {
            terminal.print(format!("{} deleted", object.display_name()));
        }
    }
    let exit = results.finish(terminal)?;
    if let (true, Exit::Done, [(app, _), ..]) = (args.detach, exit, leaving.as_slice()) {
        terminal.hint(format!("next: {}", wait_command(app, session)));
    }
    Ok(exit)
}

/// What the remaining apps lose with `apps`. A server of 0.5 does not know.
pub(super) async fn plan(apps: Vec<AppId>, session: &Session) -> Result<DeletionPlan, Failure> {
    if apps.is_empty() {
        return Ok(DeletionPlan::default());
    }
    match session.client().await?.plan_deletion(&DeleteRequest { apps, by: String::new() }).await {
        Err(ClientError::Refused { .. }) if previous_release::server(session).await.is_some() => Ok(DeletionPlan::default()),
        planned => Ok(planned?),
    }
}

/// Says which protections the remaining apps lose, and returns the apps that can be deleted.
async fn announce_effects(targets: &[DeleteTarget], args: &DeleteArgs, session: &Session) -> Result<Vec<AppId>, Failure> {
    let terminal = &session.terminal;
    let announced = async {
        let planned = plan(targets.iter().filter_map(DeleteTarget::app).cloned().collect(), session).await?;
        planned.effects.iter().for_each(|effect| terminal.eprint(plan_text::effect(effect, terminal.err_color)));
        Ok(planned.deletable)
    };
    announce::look_up(announced, args.yes, terminal).await
}

/// Deletes several apps in one step, so that none stops before its callers. After a refusal, each app is to get its own answer.
async fn delete_together(apps: &[AppId], session: &Session) -> Result<BTreeMap<AppId, DeleteAnswer>, Failure> {
    let mut answers = BTreeMap::new();
    for part in apps.chunks(DELETED_APPS_MAX).filter(|part| part.len() > 1) {
        match session.client().await?.delete_together(&DeleteRequest { apps: part.to_vec(), by: session.by() }).await {
            Err(ClientError::Refused { .. }) => {}
            deleted => answers.extend(deleted?.items.into_iter().map(|answer| (answer.app.clone(), answer))),
        }
    }
    Ok(answers)
}

/// Says which runs are cancelled, and returns the targets that are Jobs.
///
/// # Errors
/// An App that is named as a Job.
async fn announce_open_runs(targets: &[DeleteTarget], args: &DeleteArgs, session: &Session) -> Result<Vec<AppId>, Failure> {
    let names_jobs = args
        .kind
        .as_deref()
        .is_some_and(|kind| target::parse_kind(kind.split('/').next().unwrap_or(kind)).is_ok_and(|kind| kind == Kind::Job));
    let mut jobs = Vec::new();
    for one in targets {
        let DeleteTarget::App(app) = one else { continue };
        // Without a server the deletion itself fails, after the confirmation.
        let Ok(client) = session.client().await else { break };
        let status = match client.job(app).await {
            Ok(job) => job.status.job,
            Err(error) if names_jobs => return Err(error.into()),
            Err(_) => continue,
        };
        for run in status.iter().flat_map(|status| &status.runs).filter(|run| !run.has_ended()) {
            session.terminal.eprint(format!("warning: deleting job/{app} cancels its run {}, and terminates its tasks", run.number));
        }
        jobs.push(app.clone());
    }
    Ok(jobs)
}

/// Says which messages, keys and files are deleted, and returns whether there are any.
async fn announce_data_loss(targets: &[DeleteTarget], args: &DeleteArgs, session: &Session) -> Result<bool, Failure> {
    let (mut apps, mut queues, mut stores, mut volumes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for one in targets {
        match one {
            DeleteTarget::App(app) => apps.push(app),
            DeleteTarget::Object(Kind::Queue, id) if args.with_data => queues.push(id),
            DeleteTarget::Object(Kind::Store, id) if args.with_data => stores.push(id),
            DeleteTarget::Object(Kind::Volume, id) if args.with_data => volumes.push(id),
            DeleteTarget::Object(..) => {}
        }
    }
    let mut warnings = announce::look_up(announce::of_deletion(&apps, &queues, &stores, session), args.yes, &session.terminal).await?;
    warnings.extend(announce::look_up(announce::of_volume_deletion(&volumes, session), args.yes, &session.terminal).await?);
    warnings.iter().for_each(|warning| announce::warn(warning, &session.terminal));
    Ok(!warnings.is_empty())
}

/// Without an existing object there is nothing to confirm. The deletion reports other errors.
///
/// # Errors
/// E0402 when none of the named objects exists.
async fn check_any_exists(targets: &[DeleteTarget], session: &Session) -> Result<(), Failure> {
    let mut missing = Ok(());
    for one in targets {
        let (kind, name) = match one {
            DeleteTarget::App(app) => (Kind::App, &app.name),
            DeleteTarget::Object(kind, id) => (*kind, &id.name),
        };
        let shape = TableShape::plain(age::now());
        let query = ListQuery { kind, name: Some(name.to_string()), all_namespaces: false, selector: None, shape };
        match listing::list(&query, session).await {
            Err(failure) if failure.exit == Exit::NotFound => missing = missing.and(Err(failure)),
            _ => return Ok(()),
        }
    }
    missing
}

/// A warning for each deleted app that remaining components still link to.
fn broken_link_warnings(linked_from: &BTreeMap<&AppId, Vec<ComponentId>>) -> Vec<String> {
    let warnings = linked_from.iter().filter_map(|(app, linking)| {
        let stay = linking.iter().filter(|component| !linked_from.contains_key(&component.app));
        let stay: Vec<String> = stay.map(|component| format!("`{component}`")).collect();
        (!stay.is_empty()).then(|| {
            let help = format!("apply `{}` again, or remove the links from these components", app.name);
            format!("warning: calls over links to the deleted app `{app}` will fail; the callers are {}\n  = help: {help}", stay.join(", "))
        })
    });
    warnings.collect()
}

/// `, 2 still stopping`, or an empty text.
fn stopping_suffix(instances: usize) -> String {
    if instances == 0 { String::new() } else { format!(", {instances} still stopping") }
}

fn wait_command(app: &AppId, session: &Session) -> String {
    format!("shoal wait app/{}{} --for deleted", app.name, session.namespace_flag(&app.namespace))
}

/// The results of one `shoal delete`.
struct DeleteResults {
    /// How many objects to delete.
    total: usize,
    required: MustExist,
    not_found: Vec<(String, Failure)>,
    exit: Exit,
}

impl DeleteResults {
    /// Records the result of one deletion; returns it if it succeeded.
    fn record<T>(&mut self, one: &DeleteTarget, ended: Result<T, Failure>, terminal: &Terminal) -> Result<Option<T>, Failure> {
        match ended {
            Ok(done) => return Ok(Some(done)),
            Err(failure) if self.required != MustExist::All && failure.exit == Exit::NotFound => {
                self.not_found.push((one.display_name(), failure))
            }
            Err(failure) if self.total > 1 && failure.exit != Exit::Unreachable => {
                terminal.eprint(failure.render(terminal.err_color));
                self.exit = self.exit.worse(failure.exit);
            }
            Err(failure) => return Err(failure),
        }
        Ok(None)
    }

    /// When no object of a manifest exists, it is probably the wrong manifest or the wrong cluster.
    fn finish(mut self, terminal: &Terminal) -> Outcome {
        if self.required == MustExist::Any && self.not_found.len() == self.total && !self.not_found.is_empty() {
            return Err(self.not_found.swap_remove(0).1);
        }
        self.not_found.iter().for_each(|(name, _)| terminal.hint(format!("{name} did not exist")));
        Ok(self.exit)
    }
}

/// Waits until the last instance of each app has stopped. Only then is the name free and nothing uses the app's configs
/// and secrets.
async fn wait_until_deleted(apps: &[(&AppId, usize)], name: impl Fn(&AppId) -> String, deadline: Instant, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let mut exit = Exit::Done;
    for (app, instances) in apps {
        if *instances > 0 {
            terminal.hint(format!("{} is being deleted{}", name(app), stopping_suffix(*instances)));
        }
    }
    for (app, _) in apps {
        match rollout_watch::until_deleted(session, app, deadline).await? {
            None => terminal.print(format!("{} deleted", name(app))),
            Some(why) => {
                let message = format!("{} still exists: {why}", name(app));
                let failure = Failure::new(Exit::TimedOut, message, format!("the deletion continues; {}", wait_command(app, session)));
                terminal.eprint(failure.render(terminal.err_color));
                exit = exit.worse(Exit::TimedOut);
            }
        }
    }
    Ok(exit)
}

/// Formats `config/a, secret/b are`.
fn names_with_verb(objects: &[&DeleteTarget]) -> String {
    let names: Vec<String> = objects.iter().map(|one| one.display_name()).collect();
    format!("{} {}", names.join(", "), if names.len() == 1 { "is" } else { "are" })
}

enum DeleteTarget {
    App(AppId),
    /// A config, a secret or a namespace.
    Object(Kind, ObjectId),
}

impl DeleteTarget {
    /// The object of a manifest; none for an app and for the Cluster, which stays.
    fn from_document(document: &Document) -> Option<Self> {
        let Metadata { namespace, name, .. } = document.metadata().clone();
        let kind = match document {
            Document::App(_) | Document::Cluster(_) => return None,
            Document::Config(_) => Kind::Config,
            Document::Secret(_) => Kind::Secret,
            Document::Store(_) => Kind::Store,
            Document::Queue(_) => Kind::Queue,
            Document::Volume(_) => Kind::Volume,
            Document::Namespace(_) => Kind::Namespace,
        };
        Some(Self::Object(kind, ObjectId { namespace, name }))
    }

    fn app(&self) -> Option<&AppId> {
        match self {
            Self::App(app) => Some(app),
            Self::Object(..) => None,
        }
    }

    fn display_name(&self) -> String {
        match self {
            Self::App(app) => app.to_string(),
            Self::Object(kind, id) => format!("{}/{}", kind.singular(), id.name),
        }
    }

    /// Deletes the object. Returns the answer for an app.
    async fn delete(&self, with_data: bool, session: &Session) -> Result<Option<DeleteAnswer>, Failure> {
        match self {
            Self::App(app) => Ok(Some(session.client().await?.delete(app, &session.by()).await?)),
            Self::Object(Kind::Store, id) => {
                let client = session.client().await?;
                let expect = Some(client.store(id).await?.version);
                client.delete_store(id, &DeleteStoreQuery { expect, with_data }).await?;
                Ok(None)
            }
            Self::Object(Kind::Queue, id) => {
                let client = session.client().await?;
                let expect = Some(client.queue(id).await?.version);
                client.delete_queue(id, &DeleteStoreQuery { expect, with_data }).await?;
                Ok(None)
            }
            Self::Object(Kind::Volume, id) => {
                let client = session.client().await?;
                let expect = Some(client.volume(id).await?.version);
                client.delete_volume(id, &DeleteStoreQuery { expect, with_data }).await?;
                Ok(None)
            }
            Self::Object(kind, id) => resources::delete(*kind, id, session).await.map(|()| None),
        }
    }
}

/// Deletes Apps and Jobs whose deletion was confirmed, and waits up to `timeout` until they are gone.
pub(super) async fn delete_apps(apps: &[AppId], timeout: Option<Duration>, session: &Session) -> Outcome {
    let (detach, timeout) = (timeout.is_none(), timeout.unwrap_or_default());
    let args = DeleteArgs { kind: None, names: Vec::new(), files: FileArgs::default(), yes: true, detach, with_data: false, timeout };
    delete(apps.iter().cloned().map(DeleteTarget::App).collect(), MustExist::None, args, session).await
}

fn delete_targets(args: &DeleteArgs, session: &Session) -> Result<Vec<DeleteTarget>, Failure> {
    let Some(kind) = &args.kind else {
        let documents = Documents::load(&args.files, session.globals.namespace.as_ref())?;
        documents.warn_of_skipped(&session.terminal);
        if documents.objects.iter().any(|object| matches!(object.document, Document::Cluster(_))) {
            session.terminal.hint("the Cluster stays; to reset it, apply one with an empty `spec`");
        }
        // Apps first: a config or secret in use cannot be deleted.
        let apps = documents.apps.iter().map(|loaded| DeleteTarget::App(App::id(&loaded.app)));
        return Ok(apps.chain(documents.objects.iter().rev().filter_map(|object| DeleteTarget::from_document(&object.document))).collect());
    };
    if !args.files.files.is_empty() {
        return Err(Failure::usage("both -f and a name were given", "give one of them"));
    }
    if args.names.is_empty() && target::parse_kind(kind).is_err() && Path::new(kind).is_file() {
        return Err(Failure::usage(format!("`{kind}` is a file"), format!("shoal delete -f {}", shell_quoted(Path::new(kind)))));
    }
    let (kind, names) = target::kind_and_names(kind, &args.names)?;
    match kind {
        Kind::App | Kind::Job | Kind::Config | Kind::Secret | Kind::Store | Kind::Queue | Kind::Volume | Kind::Namespace => {}
        Kind::Cluster => return Err(Failure::usage("the Cluster cannot be deleted", "to reset it, apply one with an empty `spec`")),
        Kind::Node | Kind::Member => {
            let message = format!("a {} is removed, not deleted", kind.singular());
            return Err(Failure::usage(message, format!("shoal {} remove NAME", kind.singular())));
        }
        _ => {
            let message = format!("a {} cannot be deleted directly", kind.singular());
            return Err(Failure::usage(
                message,
                "only apps, jobs, configs, secrets, stores, queues, volumes and namespaces can be deleted; change the manifest and apply it",
            ));
        }
    }
    if names.is_empty() {
        let kind = kind.singular();
        return Err(Failure::usage(format!("which {kind}?"), format!("shoal delete {kind} NAME")));
    }
    let one = |name: &String| match kind {
        Kind::App => Target::app(name, &session.namespace()).map(DeleteTarget::App),
        Kind::Job => Target::job(name, &session.namespace()).map(DeleteTarget::App),
        _ => resources::parse_name(kind, name).map(|name| DeleteTarget::Object(kind, ObjectId { namespace: session.namespace(), name })),
    };
    names.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prune_succeeds_when_all_targets_are_gone() {
        let terminal = Terminal::detect(true);
        let target = DeleteTarget::App("shop".parse().expect("an id"));
        for (required, expected) in [(MustExist::All, Exit::NotFound), (MustExist::Any, Exit::NotFound), (MustExist::None, Exit::Done)] {
            let mut results = DeleteResults { total: 1, required, not_found: Vec::new(), exit: Exit::Done };
            let recorded = results.record::<()>(&target, Err(Failure::new(Exit::NotFound, "it does not exist", "")), &terminal);
            assert_eq!(recorded.and_then(|_| results.finish(&terminal)).unwrap_or_else(|failure| failure.exit), expected);
        }
    }

    #[test]
    fn warns_about_links_to_deleted_apps() {
        let id = |text: &str| text.parse::<AppId>().expect("an id");
        let linking = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a component")).collect::<Vec<ComponentId>>();
        let shop = id("shop");
        let front = id("front");
        let warnings = broken_link_warnings(&[(&shop, linking(&["front/web", "mail/api"])), (&front, Vec::new())].into());
        let expected = "warning: calls over links to the deleted app `shop` will fail; the callers are `mail/api`\n  \
                        = help: apply `shop` again, or remove the links from these components";
        assert_eq!(warnings, [expected]);
        assert_eq!(broken_link_warnings(&[(&shop, linking(&["front/web"])), (&front, Vec::new())].into()), Vec::<String>::new());
    }
}
