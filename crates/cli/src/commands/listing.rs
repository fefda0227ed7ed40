//! Requests objects of one kind and formats them as a listing.

use api::{
    client::ClientError,
    v1::{AppView, EventQuery, EventView, RevisionView},
};
use model::id::{AppId, InstanceId, Name};
use serde_json::{Value, json};

use super::{cluster::resources, job::tables, list_query::ListQuery};
use crate::{
    failure::Failure,
    input::target::{Kind, Target},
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
        Kind::Namespace => resources::namespaces(query, session).await,
        Kind::Cluster => resources::cluster(query, session).await,
        Kind::Member => resources::members(query, session).await,
        Kind::App => Ok(apps_listing(&apps(query, session).await?, query)),
        Kind::Job => Ok(tables::jobs(&apps(query, session).await?, query.name.is_some(), shape)),
        Kind::Component => {
            let mut apps = apps(query, session).await?;
            if let Some(component) = parse_target(query, session)?.component {
                apps.iter_mut().for_each(|app| app.status.components.retain(|found| found.name == component));
                require_found(apps.iter().any(|app| !app.status.components.is_empty()), query)?;
            }
            let parts = apps.iter().flat_map(|app| app.status.components.iter().map(|component| (app.id(), component)));
            let (names, objects) =
                parts.map(|(app, component)| (format!("component/{}/{}", app.name, component.name), with_app(&app, component))).unzip();
            Ok(Listing { table: views::components(&apps, shape), objects, names, single: is_part(query) })
        }
        Kind::Instance => instances_listing(apps(query, session).await?, query, session),
        Kind::Revision => {
            let revisions = revisions(query, session).await?;
            let names = revisions.iter().map(|view| format!("revision/{}.{}", view.app.name, view.number)).collect();
            Ok(Listing { table: views::revisions(&revisions, None, shape), objects: values(&revisions), names, single: false })
        }
        Kind::Route => {
            let apps = apps(query, session).await?;
            let routes = views::routes_of(&apps);
            let names = routes.iter().map(|view| format!("route/{}{}", view.route.host, view.route.path)).collect();
            Ok(Listing { table: views::routes(&routes, &apps, shape), objects: values(&routes), names, single: false })
        }
    }
}

/// As [`list`] without a name, for a table: reads no more than it shows. Also returns a line about rows that were left out.
pub async fn table(query: &ListQuery, session: &Session) -> Result<(Listing, Option<String>), Failure> {
    let namespace = (!query.all_namespaces).then(|| session.namespace());
    match query.kind {
        Kind::App => first_apps(query, namespace.as_ref(), session).await,
        Kind::Instance => first_instances(query, namespace.as_ref(), session).await,
        _ => Ok((list(query, session).await?, None)),
    }
}

/// All apps; on a terminal those up to the page with which they reach `APP_ROWS_MAX`.
async fn first_apps(query: &ListQuery, namespace: Option<&Name>, session: &Session) -> Result<(Listing, Option<String>), Failure> {
    let client = session.client().await?;
    let rows_max = if session.terminal.width.is_some() { APP_ROWS_MAX } else { usize::MAX };
    let (mut apps, mut after) = (Vec::new(), None);
    loop {
        let page = client.app_summaries(namespace, after.as_ref()).await?;
        apps.extend(page.items.into_iter().filter(|app| query.selects(&app.metadata.labels)));
        after = page.next;
        if after.is_none() || apps.len() >= rows_max {
            let rest = "choose with -l or -n, or list all through a pipe: shoal get apps | less";
            let omission = after.map(|last| format!("these are the first {} apps, up to {last}; {rest}", apps.len()));
            return Ok((apps_listing(&apps, query), omission));
        }
    }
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
    match client.jobs(namespace).await {
        Ok(jobs) => apps.extend(jobs.items.into_iter().filter(is_selected)),
        // A server of an earlier release has neither Jobs nor their path.
        Err(ClientError::Refused { .. }) => {}
        Err(error) => return Err(error.into()),
    }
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

async fn revisions(query: &ListQuery, session: &Session) -> Result<Vec<RevisionView>, Failure> {
    let mut all = Vec::new();
    for app in apps(query, session).await? {
        let mut revisions = session.client().await?.revisions(&app.id()).await?.items;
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
