//! Requests objects of one kind and formats them as a listing.

use std::collections::BTreeMap;

use api::v1::{AppView, EventQuery, EventView, RevisionView};
use futures_util::{StreamExt as _, stream};
use model::{
    id::{AppId, InstanceId, Name},
    kinds::Kind,
};
use serde_json::{Value, json};

use super::{cluster::resources, job::tables, list_query::ListQuery};
use crate::{
    failure::{Failure, unless_missing},
    input::target::Target,
    output::{
        format::{Listing, values},
        objects::app_object,
        pending,
        views::{self, TableShape},
    },
    session::Session,
};

/// Apps in a table on a terminal: they arrive within a second.
const APP_ROWS_MAX: usize = 1_000;

/// The same for revisions, which take a request for each app.
const REVISION_APPS_MAX: usize = 200;

const REVISION_READS_AT_ONCE: usize = 8;

/// A longer table of nodes is not read row by row.
const NODE_ROWS_WITHOUT_SUMMARY_MAX: usize = 200;

/// Instances in a table: more take seconds to print, and nobody reads them.
const INSTANCE_ROWS_MAX: usize = 20_000;

/// The same on a terminal: they arrive within a second.
const TERMINAL_INSTANCE_ROWS_MAX: usize = 5_000;

/// # Errors
/// E0402 when the named object does not exist.
pub async fn list(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let shape = query.shape;
    match query.kind {
        Kind::Node => nodes(query, session).await,
        Kind::Event => events(query, session).await,
        Kind::Config => resources::configs(query, session).await,
        Kind::Secret => resources::secrets(query, session).await,
        Kind::Store => super::data::store_objects::list(query, session).await,
        Kind::Queue => super::data::queue_objects::list(query, session).await,
        Kind::Volume => super::data::volume_objects::list(query, session).await,
        Kind::Namespace => resources::namespaces(query, session).await,
        Kind::Cluster => resources::cluster(query, session).await,
        Kind::Member => resources::members(query, session).await,
        Kind::Job => Ok(tables::jobs(&apps(query, session).await?, query.name.is_some(), shape)),
        Kind::Instance => instances_listing(apps(query, session).await?, query, session),
        Kind::App | Kind::Component | Kind::Revision | Kind::Route => of_apps(apps(query, session).await?, query, session).await,
    }
}

/// The listing of `apps`, or of their components, revisions or routes.
async fn of_apps(mut apps: Vec<AppView>, query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let shape = query.shape;
    match query.kind {
        Kind::Component => {
            if let Some(component) = parse_target(query, session)?.component {
                apps.iter_mut().for_each(|app| app.status.components.retain(|found| found.name == component));
                require_found(apps.iter().any(|app| !app.status.components.is_empty()), query)?;
            }
            let parts = apps.iter().flat_map(|app| app.status.components.iter().map(|component| (app.id(), component)));
            let (names, objects) =
                parts.map(|(app, component)| (format!("component/{}/{}", app.name, component.name), with_app(&app, component))).unzip();
            Ok(Listing { table: views::components(&apps, shape), objects, names, single: is_part(query) })
        }
        Kind::Revision => {
            let revisions = revisions(&apps, session).await?;
            let names = revisions.iter().map(|view| format!("revision/{}.{}", view.app.name, view.number)).collect();
            Ok(Listing { table: views::revisions(&revisions, None, shape), objects: values(&revisions), names, single: false })
        }
        Kind::Route => {
            let routes = views::routes_of(&apps);
            let names = routes.iter().map(|view| format!("route/{}{}", view.route.host, view.route.path)).collect();
            Ok(Listing { table: views::routes(&routes, &apps, shape), objects: values(&routes), names, single: false })
        }
        _ => Ok(apps_listing(&apps, query)),
    }
}

/// As [`list`] without a name, for a table: reads no more than it shows. `labels` is the text of the selector. Also returns a line about
/// rows that were left out, or that sums up many.
pub async fn table(query: &ListQuery, labels: Option<&str>, session: &Session) -> Result<(Listing, Option<String>), Failure> {
    let namespace = (!query.all_namespaces).then(|| session.namespace());
    match query.kind {
        Kind::App | Kind::Component | Kind::Revision | Kind::Route => first_apps(query, (namespace.as_ref(), labels), session).await,
        Kind::Instance => first_instances(query, namespace.as_ref(), session).await,
        Kind::Node => {
            let listing = nodes(query, session).await?;
            let summary = (listing.objects.len() > NODE_ROWS_WITHOUT_SUMMARY_MAX).then(|| node_summary(&listing.objects));
            Ok((listing, summary))
        }
        _ => Ok((list(query, session).await?, None)),
    }
}

/// For all apps; on a terminal for the first ones.
async fn first_apps(
    query: &ListQuery,
    (namespace, labels): (Option<&Name>, Option<&str>),
    session: &Session,
) -> Result<(Listing, Option<String>), Failure> {
    let client = session.client().await?;
    let apps_max = match query.kind {
        _ if session.terminal.width.is_none() => usize::MAX,
        Kind::Revision => REVISION_APPS_MAX,
        _ => APP_ROWS_MAX,
    };
    let is_selected = |app: &AppView| query.selects(&app.metadata.labels);
    let (mut apps, mut after) = (Vec::new(), None);
    loop {
        let page = client.app_summaries(namespace, labels, after.as_ref()).await?;
        apps.extend(page.items.into_iter().filter(is_selected));
        after = page.next;
        if after.is_none() || apps.len() >= apps_max {
            break;
        }
    }
    let is_partial = after.is_some() || apps.len() > apps_max;
    apps.truncate(apps_max);
    let omission = apps.last().filter(|_| is_partial).map(|last| {
        let (kind, count) = (query.kind.singular(), apps.len());
        let what = if query.kind == Kind::App { String::new() } else { format!("{kind}s of the ") };
        format!(
            "these are the {what}first {count} apps, up to {}; choose with -l or -n, or list all through a pipe: shoal get {kind}s | less",
            last.id()
        )
    });
    if query.kind == Kind::Revision && !is_partial {
        apps.extend(session.client().await?.jobs(namespace).await?.items.into_iter().filter(is_selected));
    }
    Ok((of_apps(apps, query, session).await?, omission))
}

/// The number of `nodes` in each state, and of those that take no instances.
fn node_summary(nodes: &[Value]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for word in nodes
        .iter()
        .flat_map(|node| [node.pointer("/fault/kind").unwrap_or(&node["state"]), &node["availability"]])
        .filter_map(Value::as_str)
    {
        let word = if word == "absent" { "without a worker" } else { word };
        *counts.entry(word).or_default() += 1;
    }
    counts.remove("active");
    let counts: Vec<String> = counts.iter().map(|(word, count)| format!("{count} {word}")).collect();
    format!("{} nodes: {}", nodes.len(), counts.join(", "))
}

/// The instances of the first apps, up to the page with which they reach `INSTANCE_ROWS_MAX`.
async fn first_instances(query: &ListQuery, namespace: Option<&Name>, session: &Session) -> Result<(Listing, Option<String>), Failure> {
    let client = session.client().await?;
    let is_selected = |app: &AppView| query.selects(&app.metadata.labels);
    let (mut apps, mut after) = (Vec::new(), None);
    loop {
        let page = client.apps_after(namespace, after.as_ref()).await?;
        apps.extend(page.items.into_iter().filter(is_selected));
        after = page.next;
        let shown: usize = apps.iter().map(|app| app.status.instances.len()).sum();
        let Some(last) = &after else { break };
        if shown >= if session.terminal.width.is_some() { TERMINAL_INSTANCE_ROWS_MAX } else { INSTANCE_ROWS_MAX } {
            // The server does not count by labels, and an older one not at all.
            let total = if query.selector.is_none() { client.instance_count(namespace).await.ok() } else { None };
            return Ok((instances_listing(apps, query, session)?, Some(omission(shown, total, last))));
        }
    }
    apps.extend(session.client().await?.jobs(namespace).await?.items.into_iter().filter(is_selected));
    Ok((instances_listing(apps, query, session)?, None))
}

fn omission(shown: usize, total: Option<usize>, last: &AppId) -> String {
    let total = total.map(|total| format!(" of {total}")).unwrap_or_default();
    format!("these are the first {shown}{total} instances, up to app {last}; name an app, or list all with -o name, -o json or -o yaml")
}

fn apps_listing(apps: &[AppView], query: &ListQuery) -> Listing {
    let names = apps.iter().map(|app| format!("app/{}", app.metadata.name)).collect();
    Listing { table: views::apps(apps, query.shape), objects: apps.iter().map(app_object).collect(), names, single: query.name.is_some() }
}

fn instances_listing(apps: Vec<AppView>, query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let wanted = parse_target(query, session)?;
    let is_wanted = |instance: &InstanceId| {
        wanted.component.as_ref().is_none_or(|component| instance.component.component == *component)
            && wanted.ordinal.is_none_or(|ordinal| instance.ordinal == ordinal)
    };
    let mut instances = Vec::new();
    let mut waits = Vec::new();
    for app in apps {
        waits.extend(pending::without_instance(&app).filter(|wait| is_wanted(&wait.instance)).cloned());
        instances.extend(app.status.instances.into_iter().filter(|view| is_wanted(&view.instance)));
    }
    require_found(wanted.component.is_none() || !instances.is_empty() || !waits.is_empty(), query)?;
    let names = instances.iter().map(|view| format!("instance/{}", view.instance)).collect();
    let table = views::instances(&instances, &waits, query.shape);
    Ok(Listing { table, objects: values(&instances), names, single: wanted.ordinal.is_some() })
}

async fn apps(query: &ListQuery, session: &Session) -> Result<Vec<AppView>, Failure> {
    let client = session.client().await?;
    let namespace = (!query.all_namespaces).then(|| session.namespace());
    let mut apps = match (query.kind, &query.name) {
        (Kind::Job, Some(name)) => vec![client.job(&Target::job(name, &session.namespace())?).await?],
        (_, Some(_)) => vec![client.app(&parse_target(query, session)?.app).await?],
        (Kind::Job, None) => client.jobs(namespace.as_ref()).await?.items,
        (Kind::Instance | Kind::Revision | Kind::Event, None) => client.workloads(namespace.as_ref()).await?,
        (_, None) => client.apps(namespace.as_ref()).await?.items,
    };
    apps.retain(|app| query.selects(&app.metadata.labels));
    Ok(apps)
}

async fn revisions(apps: &[AppView], session: &Session) -> Result<Vec<RevisionView>, Failure> {
    let client = session.client().await?;
    let mut lists = stream::iter(apps).map(async |app| client.revisions(&app.id()).await).buffered(REVISION_READS_AT_ONCE);
    let mut all = Vec::new();
    while let Some(list) = lists.next().await {
        let mut revisions = unless_missing(list)?.map(|list| list.items).unwrap_or_default();
        revisions.sort_by_key(|view| std::cmp::Reverse(view.number));
        all.extend(revisions);
    }
    Ok(all)
}

async fn nodes(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut nodes = session.client().await?.nodes().await?.items;
    nodes.retain(|node| query.selects(&node.labels));
    if let Some(name) = &query.name {
        nodes.retain(|node| node.name == *name);
        require_found(!nodes.is_empty(), query)?;
    }
    let names = nodes.iter().map(|node| format!("node/{}", node.name)).collect();
    Ok(Listing { table: views::nodes(&nodes, query.shape), objects: values(&nodes), names, single: query.name.is_some() })
}

async fn events(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let wanted = match &query.name {
        Some(name) => vec![Some(Target::app(name, &session.namespace())?)],
        None if query.selector.is_some() => apps(query, session).await?.iter().map(|app| Some(app.id())).collect(),
        None => vec![None],
    };
    let mut events = Vec::new();
    for app in wanted {
        let question = EventQuery { app: app.map(|app| app.to_string()), ..EventQuery::default() };
        events.extend(session.client().await?.events(&question).await?.items);
    }
    events.sort_by_key(|event| event.sequence);
    Ok(events_listing(&events, query.shape))
}

pub fn events_listing(events: &[EventView], shape: TableShape) -> Listing {
    let names = events.iter().map(|event| format!("event/{}", event.sequence)).collect();
    Listing { table: views::events(events, shape), objects: values(events), names, single: false }
}

/// The named app, component or instance; a placeholder app when none is named.
fn parse_target(query: &ListQuery, session: &Session) -> Result<Target, Failure> {
    match &query.name {
        Some(name) => Target::parse(name, &session.namespace()),
        None => {
            Ok(Target { app: AppId { namespace: session.namespace(), name: Name::default_namespace() }, component: None, ordinal: None })
        }
    }
}

fn is_part(query: &ListQuery) -> bool {
    query.name.as_ref().is_some_and(|name| name.contains('/'))
}

fn require_found(found: bool, query: &ListQuery) -> Result<(), Failure> {
    if found { Ok(()) } else { Err(resources::not_found(query.kind, query.name.as_deref().unwrap_or_default())) }
}

fn with_app<T: serde::Serialize>(app: &AppId, part: &T) -> Value {
    let mut object = json!({"app": app});
    if let (Value::Object(into), Value::Object(fields)) = (&mut object, json!(part)) {
        into.extend(fields);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{mock_server, output::samples};

    #[tokio::test]
    async fn an_app_that_is_deleted_after_the_list_has_no_revisions() {
        let session = mock_server::session("/hello/revisions", json!({"resourceVersion": 1, "items": []}));
        let apps = ["deleted", "hello"].map(|name| samples::app(name, json!({})));
        assert!(revisions(&apps, &session).await.expect("the listing continues").is_empty());
    }

    #[test]
    fn sums_up_nodes_by_state_and_availability() {
        let nodes = [("ready", "active"), ("ready", "cordoned"), ("silent", "active"), ("absent", "active")];
        let nodes = nodes.map(|(state, availability)| json!({"state": state, "availability": availability}));
        assert_eq!(node_summary(&nodes), "4 nodes: 1 cordoned, 2 ready, 1 silent, 1 without a worker");
    }
}
