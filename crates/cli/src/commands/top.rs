//! `shoal top`: current resource usage of nodes, apps and instances, from two readings.

use std::{collections::BTreeSet, time::Duration};

use api::v1::{NodeState, NodeUsage, TopKind, TopQuery, TopView};
use clap::Args;
use model::{id::AppId, kinds::Kind, selector::Selector};

use super::top_views::{self, SortBy};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::{self, Target},
    output::{
        age,
        format::{Format, Listing, values},
        usage::{self, NodeRates, WithRates},
        views::TableShape,
    },
    session::Session,
};

/// The system counts CPU time in hundredths of a second.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  shoal top apps --sort cpu     highest CPU usage first
  shoal top nodes -w            every second, until Ctrl-C

Rates refer to the time between two readings.")]
pub struct TopArgs {
    /// What to show: apps have one row per component.
    #[arg(value_name = "nodes|apps|instances")]
    kind: String,
    /// All namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only apps with these labels, and instances of matching apps: KEY=VALUE, KEY!=VALUE, KEY, !KEY.
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<Selector>,
    /// Only this app, and its instances.
    #[arg(long, value_name = "APP", conflicts_with = "all_namespaces")]
    app: Option<String>,
    /// Only the usage on this node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Ask all nodes, which takes seconds. Above 200 workers the default is the busiest 200, or the nodes of --app.
    #[arg(long, conflicts_with = "node")]
    all_nodes: bool,
    /// Sort by this column, largest first.
    #[arg(long, value_enum)]
    sort: Option<SortBy>,
    /// The time between two readings.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = age::parse_span)]
    interval: Duration,
    /// wide, json, yaml, name or custom-columns=TITLE:.path,…
    #[arg(short, long, value_name = "FORM")]
    output: Option<Format>,
    /// Keep reading.
    #[arg(short, long)]
    watch: bool,
}

impl TopArgs {
    pub fn watches(&self) -> bool {
        self.watch
    }
}

pub async fn run(args: TopArgs, session: &Session) -> Outcome {
    let kind = kind_of(&args.kind)?;
    let format = args.output.clone().unwrap_or_default();
    let terminal = &session.terminal;
    let rewrites = args.watch && terminal.out_color && matches!(format, Format::Table | Format::Wide);
    let mut before = read(kind, &args, session).await?;
    let mut is_first = true;
    loop {
        tokio::time::sleep(args.interval.max(INTERVAL_MIN)).await;
        let now = match read(kind, &args, session).await {
            Ok(now) => now,
            // The next reading has the actual interval.
            Err(failure) if args.watch && failure.exit == Exit::Unreachable => {
                terminal.hint("the server does not answer; retrying");
                continue;
            }
            Err(failure) => return Err(failure),
        };
        let listing = listing(kind, &args, &format, &before, &comparable(&before, &now, &format));
        let over = format!("rates over {}", age::brief(usage::window(&before, &now)));
        let text = listing.text(&format, terminal.width);
        match (rewrites, args.watch, &format) {
            // Moves the cursor home and clears the screen.
            (true, _, _) => terminal.print(format!("\x1b[H\x1b[2J{over}\n{text}")),
            (_, true, Format::Json) => listing.objects.iter().for_each(|object| terminal.print(object)),
            _ if text.is_empty() => terminal.hint(format!("no usage of {} to show", args.kind)),
            _ => {
                terminal.hint(over);
                terminal.print(text);
            }
        }
        if let Some(coverage) = now.coverage.as_ref().filter(|_| rewrites || std::mem::take(&mut is_first)) {
            terminal.eprint(format!("these figures cover {coverage}; for other nodes: --app APP, --node NAME or --all-nodes"));
        }
        if !args.watch {
            return Ok(Exit::Done);
        }
        before = now;
    }
}

/// `now` without the nodes that a large cluster did not ask for `before`: all they ever counted would pass for one interval's.
/// A table has no rows for ready nodes without figures.
fn comparable(before: &TopView, now: &TopView, format: &Format) -> TopView {
    let mut now = now.clone();
    if let Some(coverage) = &before.coverage {
        let asked: BTreeSet<&String> = coverage.nodes.iter().collect();
        now.components.retain(|usage| asked.contains(&usage.node));
        now.instances.retain(|usage| asked.contains(&usage.node));
        now.nodes.iter_mut().filter(|usage| !asked.contains(&usage.node)).for_each(|usage| usage.serving = None);
    }
    if now.coverage.is_some() && matches!(format, Format::Table | Format::Wide) {
        now.nodes.retain(|usage| usage.serving.is_some() || usage.control_plane.is_some() || usage.state != NodeState::Ready);
    }
    now
}

fn kind_of(text: &str) -> Result<TopKind, Failure> {
    match target::parse_kind(text)? {
        Kind::Node => Ok(TopKind::Nodes),
        Kind::App | Kind::Component => Ok(TopKind::Apps),
        Kind::Instance => Ok(TopKind::Instances),
        _ => Err(Failure::usage(format!("there is no usage data for {text}"), "one of nodes, apps, instances".to_owned())),
    }
}

async fn read(kind: TopKind, args: &TopArgs, session: &Session) -> Result<TopView, Failure> {
    let app = args.app.as_deref().map(|app| Target::app(app, &session.namespace())).transpose()?;
    let namespace = app.as_ref().map_or_else(|| session.namespace(), |app| app.namespace.clone());
    let namespace = (!args.all_namespaces && kind != TopKind::Nodes).then_some(namespace);
    let client = session.client().await?;
    let mut view =
        client.top(&TopQuery { kind, namespace: namespace.clone(), app, node: args.node.clone(), all_nodes: args.all_nodes }).await?;
    if let Some(selector) = &args.selector {
        let apps = client.workloads(namespace.as_ref()).await?;
        let wanted: BTreeSet<AppId> = apps.iter().filter(|app| selector.matches(&app.metadata.labels)).map(|app| app.id()).collect();
        view.components.retain(|usage| wanted.contains(&usage.component.app));
        view.instances.retain(|usage| wanted.contains(&usage.instance.component.app));
    }
    Ok(view)
}

fn listing(kind: TopKind, args: &TopArgs, format: &Format, before: &TopView, now: &TopView) -> Listing {
    let shape = TableShape { wide: *format == Format::Wide, namespaces: args.all_namespaces, now: now.at.0 };
    match kind {
        TopKind::Nodes => {
            let mut rows = usage::nodes(before, now);
            rows.iter_mut().for_each(|row| clear_unknown_rates(row, before));
            let table = top_views::nodes(&mut rows, args.sort, shape);
            let names = rows.iter().map(|row| format!("node/{}", row.usage.node)).collect();
            Listing { table, objects: values(&rows), names, single: false }
        }
        TopKind::Apps => {
            let mut rows = usage::apps(before, now);
            let table = top_views::components(&mut rows, args.sort, shape);
            let names = rows.iter().map(|row| format!("component/{}", row.usage.component)).collect();
            // JSON has one object per component and node.
            let mut of_nodes = usage::components(before, now);
            top_views::sort_components(&mut of_nodes, args.sort);
            Listing { table, objects: values(&of_nodes), names, single: false }
        }
        TopKind::Instances => {
            let mut rows = usage::instances(before, now);
            let table = top_views::instances(&mut rows, args.sort, shape);
            let names = rows.iter().map(|row| format!("instance/{}", row.usage.instance)).collect();
            Listing { table, objects: values(&rows), names, single: false }
        }
    }
}

/// Clears CPU rates that have no previous reading because the server did not answer then. Otherwise the time since the
/// start of the process would count. An unknown rate is an empty cell, and `null` in JSON.
fn clear_unknown_rates(row: &mut WithRates<NodeUsage, NodeRates>, before: &TopView) {
    let Some(earlier) = before.nodes.iter().find(|earlier| earlier.node == row.usage.node) else { return };
    let has_started = row.usage.serving.is_some_and(|serving| serving.since > before.at);
    if row.usage.worker.is_some() && earlier.worker.is_none() && !has_started {
        row.rates.worker_cpu_cores = f64::NAN;
    }
    if row.usage.control_plane.is_some() && earlier.control_plane.is_none() {
        row.rates.control_plane_cpu_cores = f64::NAN;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn compares_only_nodes_of_both_readings() {
        let reading = |nodes: &[&str], is_partial: bool| -> TopView {
            let usage = |node: &&str| json!({"component": "hello/web", "node": node, "since": "2026-01-01T00:00:00.000Z", "requests": 9});
            let coverage = is_partial.then(|| json!({"nodes": nodes, "total": 5_000, "silent": 0}));
            let components: Vec<_> = nodes.iter().map(usage).collect();
            serde_json::from_value(json!({"at": "2026-01-01T00:00:01.000Z", "components": components, "coverage": coverage}))
                .expect("valid")
        };
        let check = |is_partial: bool, expected: &[&str]| {
            let now = comparable(&reading(&["a", "b"], is_partial), &reading(&["b", "c"], is_partial), &Format::Table);
            assert_eq!(now.components.iter().map(|usage| usage.node.as_str()).collect::<Vec<_>>(), expected);
        };
        check(true, &["b"]);
        check(false, &["b", "c"]);
    }

    /// A server that answers only the second reading must not show a thousand cores. The process has used one hour of
    /// CPU time.
    #[test]
    fn cpu_rates_need_two_readings() {
        let process = json!({"pid": 7, "cpuMicros": 3_600_000_000_u64, "residentBytes": 20 << 20, "anonymousBytes": 1});
        let serving = |since: &str| {
            json!({"since": since, "sandboxes": 0, "sandboxSlots": 9, "programsLoaded": 0, "connections": 0, "requests": 0, "inFlight": 0,
                   "waiting": 0, "logLinesDropped": 0, "accessLinesDropped": 0})
        };
        let reading = |second: u32, node: Value| -> TopView {
            serde_json::from_value(json!({"at": format!("2026-01-01T00:00:{second:02}.000Z"), "nodes": [node]})).expect("valid API JSON")
        };
        let before = reading(10, json!({"node": "two", "state": "ready"}));
        let now = |since: &str| {
            reading(11, json!({"node": "two", "state": "ready", "controlPlane": process, "worker": process, "serving": serving(since)}))
        };
        let rates = |since: &str| {
            let mut row = usage::nodes(&before, &now(since)).remove(0);
            clear_unknown_rates(&mut row, &before);
            let rates = json!(row)["rates"].clone();
            (rates["workerCpuCores"].as_f64(), rates["controlPlaneCpuCores"].as_f64())
        };
        assert_eq!(rates("2026-01-01T00:00:00.000Z"), (None, None));
        assert_eq!(rates("2026-01-01T00:00:10.500Z"), (Some(3_600.0), None), "a new worker used all its time within the window");
        let mut rows = [usage::nodes(&before, &now("2026-01-01T00:00:00.000Z")).remove(0)];
        clear_unknown_rates(&mut rows[0], &before);
        let table =
            top_views::nodes(&mut rows, None, TableShape { wide: false, namespaces: false, now: now("2026-01-01T00:00:00.000Z").at.0 });
        assert_eq!(table.render(None).lines().nth(1), Some("two    ready    -     40Mi     0/9         0.0     0           0"));
    }
}
