//! `--prune`: the Apps and Jobs that have left the manifests. Never deletes another kind, and no message.

use std::{collections::BTreeSet, path::Path, time::Duration};

use api::v1::{AppView, Effect};
use clap::Args;
use model::{
    app::App,
    id::{AppId, Name},
    links::Links,
    manifest::Document,
    routing::protection::Protection,
    selector::Selector,
};
use serde::{Deserialize as _, Serialize};

use super::{delete, route_handover};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::{confirm::require_confirmation, desired_objects::DesiredObjects, documents::Documents, manifests::shell_quoted},
    output::{
        plan_text,
        sanitize::sanitize_line,
        style::{Style, paint},
        views,
    },
    session::Session,
};

/// As for `shoal delete`: requests may take five minutes.
const GONE_WAIT_MAX: Duration = Duration::from_secs(360);

#[derive(Debug, Args)]
pub(super) struct PruneArgs {
    /// Also delete the Apps and Jobs that match -l but are not in the manifests. Only the manifests' namespaces are pruned.
    #[arg(long, requires = "selector")]
    prune: bool,
    /// A label selector for the objects that these manifests manage, like repo=shop.
    #[arg(short = 'l', long, value_name = "LABELS", requires = "prune")]
    selector: Option<String>,
}

/// An App or a Job that no manifest has.
#[derive(Debug, Serialize)]
pub(super) struct Leftover {
    kind: String,
    app: AppId,
    hosts: BTreeSet<String>,
    /// The apps that it links to.
    #[serde(skip)]
    callees: BTreeSet<AppId>,
    /// Set if an app of the manifests takes over one of its routes.
    #[serde(skip)]
    last_revision: Option<App>,
}

impl PruneArgs {
    /// For the next command.
    pub(super) fn flags(&self) -> String {
        self.selector.iter().map(|text| format!(" --prune -l {}", shell_quoted(Path::new(text)))).collect()
    }

    /// Nothing without `--prune`. Says which apps stay, and adds to `desired` the revisions that free the routes of the others.
    pub(super) async fn prepare(&self, desired: &mut DesiredObjects, session: &Session) -> Result<Vec<Leftover>, Failure> {
        let leftovers = self.find_among(None, &desired.documents, session).await?;
        for app in leftovers.iter().filter_map(|leftover| leftover.last_revision.clone()) {
            desired.replaced.insert(app.id());
            desired.canonical.push(Document::App(app).to_canonical());
        }
        Ok(leftovers)
    }

    /// After the apply, which may take an hour, only what was `confirmed` before it goes, and only if every condition still holds.
    async fn find_among(&self, confirmed: Option<&[Leftover]>, documents: &Documents, session: &Session) -> Result<Vec<Leftover>, Failure> {
        let Some(text) = &self.selector else { return Ok(Vec::new()) };
        let selector = if text.trim().is_empty() { Err("it names no label".to_owned()) } else { text.parse::<Selector>() };
        let selector = selector.map_err(|why| Failure::usage(format!("-l cannot be used: {why}"), "write it like repo=shop"))?;
        if let Some(why) = documents.skipped.first() {
            return Err(Failure::usage("nothing was changed: --prune would delete the apps of manifests that were not read", why));
        }
        let declared: BTreeSet<AppId> = documents.apps.iter().map(|loaded| loaded.app.id()).collect();
        let (mut leftovers, mut callers) = (Vec::new(), Vec::new());
        for loaded in &documents.apps {
            let links = loaded.app.spec.components.values().map(|component| component.links.clone());
            callers.push((loaded.app.id(), callees(&loaded.app.id(), links)));
        }
        for namespace in namespaces(documents) {
            let mut all = session.client().await?.workloads(Some(namespace)).await?;
            let applied = all.iter().filter(|app| confirmed.is_some() && declared.contains(&app.id()));
            callers.extend(applied.map(|app| (app.id(), deployed_callees(app))));
            all.retain(|app| !declared.contains(&app.id()));
            let is_listed = |app: &AppView| confirmed.is_none_or(|confirmed| confirmed.iter().any(|one| one.app == app.id()));
            let (selected, others): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|app| selector.matches(&app.metadata.labels) && is_listed(app));
            callers.extend(others.iter().map(|app| (app.id(), deployed_callees(app))));
            for app in selected {
                let hosts = views::routes_of(std::slice::from_ref(&app)).into_iter().map(|view| view.route.host).collect();
                let last_revision = route_handover::last_revision(&app, documents);
                let leftover =
                    Leftover { kind: app.kind.to_lowercase(), app: app.id(), hosts, callees: deployed_callees(&app), last_revision };
                if app.metadata.protected {
                    leftover.stays("it is protected", session);
                } else if confirmed.is_some() && route_handover::is_pending(&app) {
                    leftover.stays("its routes have not moved yet; it keeps running, with its triggers, until the next --prune", session);
                } else if let Some(run) = app.status.job.iter().flat_map(|job| &job.runs).find(|run| !run.has_ended()) {
                    leftover.stays(&format!("its run {} has not ended", run.number), session);
                } else if leftover.drops_nothing(session).await? {
                    if confirmed.is_none() {
                        route_handover::refuse_shared_volume(&app, documents)?;
                    }
                    leftovers.push(leftover);
                    continue;
                }
                callers.push((leftover.app, leftover.callees));
            }
        }
        spare_callees(&mut leftovers, callers, session);
        spare_certificate_owners(&mut leftovers, confirmed.is_none().then_some(documents), session).await?;
        Ok(leftovers)
    }
}

impl Leftover {
    pub(super) fn line(&self, color: bool) -> String {
        let hosts = self.hosts.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let routes = if hosts.is_empty() { hosts } else { format!(", with its routes on {hosts}") };
        let when = if self.last_revision.is_some() { ", once the app that replaces it is ready" } else { "" };
        paint(color, Style::Error, &sanitize_line(&format!("- {} {} would be deleted{routes}{when}", self.kind, self.app)))
    }

    async fn drops_nothing(&self, session: &Session) -> Result<bool, Failure> {
        let (mut unhandled, prefix) = (Some(0), format!("{}/", self.app.name));
        for queue in session.client().await?.queues(Some(&self.app.namespace)).await?.items {
            let own = queue.topics.iter().flat_map(|topic| &topic.consumers).filter(|consumer| consumer.component.starts_with(&prefix));
            let is_known = queue.topics.iter().all(|topic| topic.messages.is_some());
            unhandled = unhandled.filter(|_| is_known).map(|sum| sum + own.map(|consumer| consumer.lag + consumer.delayed).sum::<u64>());
        }
        match unhandled {
            Some(0) => return Ok(true),
            Some(_) => self.stays(&format!("it has not handled {}", model::data_parts::counted(unhandled, "message")), session),
            None => self.stays("a Queue did not report whether it has pending messages for the app", session),
        }
        Ok(false)
    }

    fn stays(&self, why: &str, session: &Session) {
        session.terminal.eprint(format!("warning: {} {} is not pruned: {why}", self.kind, self.app));
    }
}

/// Lists them and asks, before anything is written.
pub(super) fn confirm(leftovers: &[Leftover], yes: bool, session: &Session) -> Result<(), Failure> {
    let terminal = &session.terminal;
    leftovers.iter().for_each(|leftover| terminal.eprint(leftover.line(terminal.err_color)));
    require_confirmation(
        terminal,
        yes || leftovers.is_empty(),
        "nothing was changed",
        "Apply the manifests, and delete these with all revisions?",
    )
}

/// Deletes those that may still go after an apply that has ended with `applied`, and leaves them in `leftovers`.
pub(super) async fn carry_out(
    leftovers: &mut Vec<Leftover>,
    (args, documents): (&PruneArgs, &Documents),
    applied: Exit,
    waits: bool,
    session: &Session,
) -> Outcome {
    let confirmed = std::mem::take(leftovers);
    if applied != Exit::Done {
        confirmed.iter().for_each(|leftover| leftover.stays("the apply has not succeeded", session));
    } else if !confirmed.is_empty() {
        *leftovers = args.find_among(Some(&confirmed), documents, session).await?;
    }
    let apps: Vec<AppId> = leftovers.iter().map(|leftover| leftover.app.clone()).collect();
    if apps.is_empty() { Ok(applied) } else { delete::delete_apps(&apps, waits.then_some(GONE_WAIT_MAX), session).await }
}

/// An app stays while one that stays links to it. `callers` stay, and each has the apps that it links to.
fn spare_callees(leftovers: &mut Vec<Leftover>, mut callers: Vec<(AppId, BTreeSet<AppId>)>, session: &Session) {
    while let Some((caller, callees)) = callers.pop() {
        for spared in leftovers.extract_if(.., |leftover| callees.contains(&leftover.app)) {
            spared.stays(&format!("{caller} links to it"), session);
            callers.push((spared.app, spared.callees));
        }
    }
}

/// An app stays while a route that stays has HTTPS only through it. While `unapplied` manifests may still bring the certificate, this
/// also says what the remaining routes lose.
async fn spare_certificate_owners(leftovers: &mut Vec<Leftover>, unapplied: Option<&Documents>, session: &Session) -> Result<(), Failure> {
    let declared = || unapplied.into_iter().flat_map(|documents| &documents.apps).flat_map(|loaded| loaded.app.routes());
    let ends_https = |effect: &Effect| matches!(effect, Effect::ProtectionRemoved { field, .. } if field == Protection::Tls.field());
    loop {
        // The apply itself names what the routes of a replaced app lose.
        let going = leftovers.iter().filter(|leftover| unapplied.is_none() || leftover.last_revision.is_none());
        let plan = delete::plan(going.map(|leftover| leftover.app.clone()).collect(), session).await?;
        let owner = leftovers.iter().enumerate().find_map(|(position, leftover)| {
            let host = plan.certificate_owners.get(&leftover.app)?;
            (!declared().any(|(.., route)| route.certifies(host))).then_some((position, host))
        });
        let Some((position, host)) = owner else {
            // If owners are left, the manifests bring their certificates.
            let is_shown = |effect: &&Effect| plan.certificate_owners.is_empty() || !ends_https(effect);
            let effects = plan.effects.iter().filter(|_| unapplied.is_some()).filter(is_shown);
            effects.for_each(|effect| session.terminal.eprint(plan_text::effect(effect, session.terminal.err_color)));
            return Ok(());
        };
        let spared = leftovers.remove(position);
        spared.stays(&format!("a remaining route of {host} uses its certificate; add `tls` to that route, or use `shoal delete`"), session);
        spare_callees(leftovers, vec![(spared.app, spared.callees)], session);
    }
}

fn deployed_callees(app: &AppView) -> BTreeSet<AppId> {
    let components = app.spec["components"].as_object().into_iter().flat_map(|components| components.values());
    // A Job has its links at the top.
    let wanted = callees(&app.id(), components.chain([&app.spec]).filter_map(|component| Links::deserialize(&component["links"]).ok()));
    wanted.into_iter().chain(app.status.still_calls.iter().cloned()).collect()
}

fn callees(caller: &AppId, links: impl Iterator<Item = Links>) -> BTreeSet<AppId> {
    links.flat_map(|links| links.http.into_values()).map(|link| link.to.of(caller).app).collect()
}

fn namespaces(documents: &Documents) -> BTreeSet<&Name> {
    let of_objects = documents.objects.iter().filter_map(|object| match &object.document {
        Document::Cluster(_) => None,
        Document::Namespace(namespace) => Some(&namespace.metadata.name),
        other => Some(&other.metadata().namespace),
    });
    of_objects.chain(documents.apps.iter().map(|loaded| &loaded.app.metadata.namespace)).collect()
}
