//! `shoal get`: lists objects, and follows changes with `-w`.

use std::{collections::BTreeMap, time::Duration};

use api::v1::{Health, HealthLevel};
use api::{
    client::{Watch, WatchOutput},
    time::Time,
    v1::RecentCounts,
    v1::{ComponentUsage, Condition, ObjectQuery, TopKind, TopQuery, TopView},
};
use clap::Args;
use model::{
    id::{AppId, ComponentId, Name},
    kinds::Kind,
    selector::Selector,
};
use serde_json::Value;
use tokio::time::timeout;

use super::{list_query::ListQuery, listing, top_views};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target,
    output::{
        age,
        format::{Format, Listing},
        usage,
        views::TableShape,
    },
    session::Session,
    terminal::Terminal,
    verdict,
};

/// An election takes about as long.
const MEMBERS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The list is already printed, so the usage of the workers must not delay the command.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct GetArgs {
    #[arg(value_name = "KIND", help = format!("{}; KIND/NAME works too", target::list_plurals()))]
    kind: String,
    /// One object or several: an app, APP/COMPONENT, APP/COMPONENT.N, a node.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// All namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only objects with these labels, and the parts of matching apps: KEY=VALUE, KEY!=VALUE, KEY, !KEY.
    #[arg(short = 'l', long, value_name = "LABELS", value_parser = parse_selector)]
    selector: Option<(String, Selector)>,
    /// wide, json, yaml, name or custom-columns=TITLE:.path,…
    #[arg(short, long, value_name = "FORM")]
    output: Option<Format>,
    /// Keep watching and print changes.
    #[arg(short, long)]
    watch: bool,
}

/// Keeps the text for the server.
fn parse_selector(text: &str) -> Result<(String, Selector), String> {
    Ok((text.to_owned(), text.parse()?))
}

impl GetArgs {
    pub fn watches(&self) -> bool {
        self.watch
    }
}

pub async fn run(args: GetArgs, session: &Session) -> Outcome {
    let (kind, names) = target::kind_and_names(&args.kind, &args.names)?;
    let mut more = names.into_iter();
    let first = more.next();
    let more: Vec<String> = more.collect();
    let format = args.output.unwrap_or_default();
    let shape = TableShape { wide: format == Format::Wide, namespaces: args.all_namespaces, now: age::now() };
    let (labels, selector) = args.selector.unzip();
    let mut query = ListQuery { kind, name: first, all_namespaces: args.all_namespaces, selector, shape };
    let terminal = &session.terminal;
    // Opened before the list, so that no change is missed.
    let watch = match args.watch {
        true => Some(start_watch(kind, session).await?),
        false => None,
    };
    let (mut seen, omission) = match format {
        Format::Table | Format::Wide if !args.watch && query.name.is_none() => listing::table(&query, labels.as_deref(), session).await?,
        _ => (list_all(&query, &more, session).await?, None),
    };
    let text = if args.watch && format == Format::Json { seen.json_lines() } else { seen.text(&format, terminal.width) };
    if !text.is_empty() {
        terminal.print(text);
    } else if !args.watch {
        terminal.hint(empty_hint(&query, &session.namespace()));
    }
    omission.into_iter().for_each(|line| terminal.eprint(line));
    let mut stuck = Vec::new();
    print_stuck(&seen, &format, &mut stuck, terminal);
    let Some(mut watch) = watch else {
        if kind == Kind::App && matches!(format, Format::Table | Format::Wide) {
            print_errors(&seen, &query, session).await;
        }
        return Ok(Exit::Done);
    };
    let mut is_away = false;
    loop {
        let event = match kind {
            // Leadership, the Cluster and the progress of runs cannot be watched, so they are polled.
            Kind::Member | Kind::Cluster | Kind::Job => timeout(MEMBERS_POLL_INTERVAL, watch.next()).await.ok().transpose()?,
            _ => Some(watch.next().await?),
        };
        if event == Some(WatchOutput::Compacted) {
            watch = start_watch(kind, session).await?;
        }
        query.shape.now = age::now();
        let now = match list_all(&query, &more, session).await {
            // The watch sends a heartbeat every few seconds, so the next list contains the missed changes.
            Err(failure) if failure.exit == Exit::Unreachable => {
                if !std::mem::replace(&mut is_away, true) {
                    terminal.hint("no leader answers; retrying");
                }
                continue;
            }
            listed => listed?,
        };
        is_away = false;
        if kind == Kind::Member {
            seen.copy_fields(&now, &["behind", "heard"]);
        }
        let news = now.changes_since(&seen, &format, terminal.width);
        if !news.is_empty() {
            terminal.print(news);
        }
        print_stuck(&now, &format, &mut stuck, terminal);
        seen = now;
    }
}

fn empty_hint(query: &ListQuery, namespace: &Name) -> String {
    let everywhere = query.all_namespaces || matches!(query.kind, Kind::Node | Kind::Namespace | Kind::Member);
    let labels = if query.selector.is_some() { " with these labels" } else { "" };
    let within = if everywhere { String::new() } else { format!(" in namespace {namespace}") };
    format!("no {}s{labels}{within}", query.kind.singular())
}

/// Prints the first reason of each app that is not healthy, and the counted errors of the other apps. Does not wait for slow workers.
async fn print_errors(listing: &Listing, query: &ListQuery, session: &Session) {
    let mut apps = BTreeMap::new();
    for (object, (app, created)) in listing.objects.iter().filter_map(|object| Some((object, app_and_creation(object)?))) {
        match first_reason(object) {
            Some(reason) => {
                let next = format!("next: shoal why {}{}", app.name, session.namespace_flag(&app.namespace));
                session.terminal.hint(crate::output::sanitize::sanitize_line(&format!("{}: {reason}; {next}", app.name)));
            }
            None => drop(apps.insert(app, created)),
        }
    }
    let Ok(client) = session.client().await else { return };
    let question = TopQuery::new(TopKind::Apps, (!query.all_namespaces).then(|| session.namespace()));
    let Ok(Ok(used)) = timeout(USAGE_TIMEOUT, client.top(&question)).await else { return };
    for line in error_lines(&used, &apps, |app| session.namespace_flag(&app.namespace)) {
        session.terminal.hint(line);
    }
    if let Some(coverage) = &used.coverage {
        session.terminal.hint(format!("errors were counted on {coverage}; `shoal why APP` asks the nodes of an app"));
    }
}

fn first_reason(app: &Value) -> Option<String> {
    let health: Health = serde_json::from_value(app.pointer("/status/health")?.clone()).ok()?;
    health.reasons.into_iter().next().filter(|_| health.level >= HealthLevel::Warning).map(|reason| reason.message)
}

fn app_and_creation(object: &Value) -> Option<(AppId, Option<Time>)> {
    let text = |field: &str| object.pointer(field).and_then(Value::as_str);
    let namespace = text("/metadata/namespace").unwrap_or(Name::default_namespace().as_str()).parse().ok()?;
    Some((AppId { namespace, name: text("/metadata/name")?.parse().ok()? }, text("/status/createdAt").and_then(|time| time.parse().ok())))
}

/// One line for each component of `apps` with recent errors. `within` is the `-n` option
/// for the next command.
fn error_lines(used: &TopView, apps: &BTreeMap<AppId, Option<Time>>, within: impl Fn(&AppId) -> String) -> Vec<String> {
    let line = |usage: ComponentUsage| {
        let ComponentId { app, component } = &usage.component;
        let (created, trouble) = (*apps.get(app)?, top_views::error_summary(&usage.counts)?);
        let since = age::age(created.map_or(usage.since, |created| created.max(usage.since)).0, used.at.0);
        Some(format!("{}/{component}: {trouble} in {since}; next: shoal why {}{}", app.name, app.name, within(app)))
    };
    let recent = |usage: &ComponentUsage| match usage.recent {
        Some(RecentCounts { since, counts }) => ComponentUsage { since, counts, ..usage.clone() },
        None => usage.clone(),
    };
    usage::sum_over_nodes(&used.components.iter().map(recent).collect::<Vec<_>>()).into_iter().filter_map(line).collect()
}

/// Prints deletions that wait for a silent node, the number of silent nodes and the faults of nodes, unless `previous` has the same line.
fn print_stuck(listing: &Listing, format: &Format, previous: &mut Vec<String>, terminal: &Terminal) {
    if !matches!(format, Format::Table | Format::Wide) {
        return;
    }
    let stuck: Vec<String> = stuck_deletions(listing).into_iter().chain(silent_together(listing)).chain(node_faults(listing)).collect();
    stuck.iter().filter(|line| !previous.contains(line)).for_each(|line| terminal.hint(line));
    *previous = stuck;
}

/// Only apps have conditions.
fn stuck_deletions(listing: &Listing) -> Vec<String> {
    let of = |(name, object): (&String, &Value)| {
        let conditions: Vec<Condition> = serde_json::from_value(object.pointer("/status/conditions")?.clone()).ok()?;
        verdict::stuck_deletion(&conditions).map(|words| format!("{name} {words}"))
    };
    listing.names.iter().zip(&listing.objects).filter_map(of).collect()
}

/// Only nodes have a fault.
fn node_faults(listing: &Listing) -> impl Iterator<Item = String> {
    listing.objects.iter().filter_map(|node| {
        let [name, message, help] = [&node["name"], &node["fault"]["message"], &node["fault"]["help"]].map(Value::as_str);
        Some(crate::output::sanitize::sanitize_line(&format!("{}: {}; {}", name?, message?, help?)))
    })
}

/// The server sets `silentTogether` when too many nodes are silent at once to move their instances.
fn silent_together(listing: &Listing) -> Option<String> {
    let count = listing.objects.iter().filter(|object| object["silentTogether"] == true).count();
    let stay = "their instances are not moved for 30 s, unless a component needs them; `shoal node remove NAME --lost` for each lost node";
    (count > 1).then(|| format!("{count} nodes are silent at the same time: {stay}"))
}

/// Starts a watch of the objects that lists of `kind` depend on.
async fn start_watch(kind: Kind, session: &Session) -> Result<Watch, Failure> {
    let question = ObjectQuery { kind: watched_kinds(kind), ..ObjectQuery::default() };
    let mut watch = session.client().await?.watch(question);
    // The first message is the start position.
    watch.next().await?;
    Ok(watch)
}

/// None watches all kinds.
fn watched_kinds(kind: Kind) -> Option<String> {
    match kind {
        Kind::App | Kind::Job | Kind::Component | Kind::Instance | Kind::Revision | Kind::Route => {
            Some([Kind::App, Kind::Revision, Kind::Instance, Kind::Node].map(Kind::name).join(","))
        }
        Kind::Node | Kind::Member => Some(Kind::Node.to_string()),
        Kind::Config | Kind::Secret | Kind::Store | Kind::Queue | Kind::Volume => Some(kind.to_string()),
        Kind::Namespace | Kind::Event | Kind::Cluster => None,
    }
}

/// The objects of `query` and of each further name.
async fn list_all(query: &ListQuery, more: &[String], session: &Session) -> Result<Listing, Failure> {
    let mut listing = listing::list(query, session).await?;
    for name in more {
        let other = ListQuery { name: Some(name.clone()), ..query.clone() };
        listing = listing.merge(listing::list(&other, session).await?);
    }
    Ok(listing)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::{samples, views};

    #[test]
    fn reports_ready_apps_with_errors() {
        let usage = |component: &str, errors: u64| json!({"component": component, "node": "one", "since": "2026-01-01T00:00:00.000Z", "requests": 9, "errors": errors});
        let used = json!({"at": "2026-01-01T00:03:12.000Z", "components": [usage("hello/web", 4), usage("team/shop/web", 0), usage("team/cart/api", 1)]});
        let used: TopView = serde_json::from_value(used).expect("valid API JSON");
        let apps = |objects: Value| objects.as_array().expect("a list").iter().filter_map(app_and_creation).collect::<BTreeMap<_, _>>();
        let all = apps(json!([{"metadata": {"name": "hello"}}, {"metadata": {"name": "shop", "namespace": "team"}},
                              {"metadata": {"name": "cart", "namespace": "team"}}]));
        let lines = error_lines(&used, &all, |app| format!(" -n {}", app.namespace));
        let expected = [
            "hello/web: 4 failed requests in 3m12s; next: shoal why hello -n default",
            "cart/api: 1 failed request in 3m12s; next: shoal why cart -n team",
        ];
        assert_eq!(lines, expected);
        let one = apps(json!([{"metadata": {"name": "shop", "namespace": "team"}}]));
        assert!(error_lines(&used, &one, |_| String::new()).is_empty(), "other apps were not requested");
    }

    #[test]
    fn reports_only_recent_errors_and_no_time_before_the_app() {
        let check = |recent_traps: u64, created: &str, expected: &[&str]| {
            let recent = json!({"since": "2026-01-01T00:05:00.000Z", "traps": recent_traps});
            let usage =
                json!({"component": "hello/web", "node": "one", "since": "2026-01-01T00:00:00.000Z", "traps": 563, "recent": recent});
            let used = serde_json::from_value(json!({"at": "2026-01-01T00:06:18.000Z", "components": [usage]})).expect("valid API JSON");
            let app = json!({"metadata": {"name": "hello"}, "status": {"createdAt": format!("2026-01-01T00:{created}.000Z")}});
            assert_eq!(error_lines(&used, &app_and_creation(&app).into_iter().collect(), |_| String::new()), expected);
        };
        check(0, "00:00", &[]);
        check(8, "00:00", &["hello/web: 8 traps in 1m18s; next: shoal why hello"]);
        check(8, "06:10", &["hello/web: 8 traps in 8s; next: shoal why hello"]);
    }

    #[test]
    fn empty_list_mentions_the_selector() {
        let shape = TableShape::plain(age::now());
        let all = ListQuery { kind: Kind::App, name: None, all_namespaces: false, selector: None, shape };
        let selected = ListQuery { selector: "a=b".parse().ok(), ..all.clone() };
        let hint = |query| empty_hint(query, &Name::default_namespace());
        assert_eq!(hint(&all), "no apps in namespace default");
        assert_eq!(hint(&selected), "no apps with these labels in namespace default");
    }

    #[test]
    fn reports_number_of_silent_nodes() {
        let listing = |objects: &[Value]| {
            let table = views::nodes(&[], TableShape::plain(age::now()));
            Listing { table, objects: objects.to_vec(), names: Vec::new(), single: false }
        };
        let silent = json!({"name": "b", "silentTogether": true});
        let ready = json!({"name": "a"});
        let line = silent_together(&listing(&[ready.clone(), silent.clone(), silent])).expect("two are silent at the same time");
        assert!(line.starts_with("2 nodes are silent at the same time: their instances are not moved"), "{line}");
        assert_eq!(silent_together(&listing(&[ready])), None);
    }

    #[test]
    fn reports_deletion_that_waits_for_silent_node() {
        let condition = |reason: &str| json!([{"type": "Deleting", "status": true, "reason": reason, "message": "waits for b"}]);
        let apps = [("stuck", "NodeSilent"), ("going", "Deleted")]
            .map(|(name, reason)| samples::app(name, json!({"deleting": true, "conditions": condition(reason)})));
        let names = apps.iter().map(|app| format!("app/{}", app.metadata.name)).collect();
        let objects = apps.iter().map(crate::output::objects::app_object).collect();
        let listing = Listing { table: views::apps(&apps, TableShape::plain(age::now())), objects, names, single: false };
        assert_eq!(stuck_deletions(&listing), ["app/stuck waits for b"]);
    }
}
