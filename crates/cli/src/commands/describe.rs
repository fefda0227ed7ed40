//! `shoal describe`: everything about one object, for people. Programs use `get -o json`.

use std::fmt::Write as _;

use api::v1::HealthSubject;
use api::v1::{AppView, EventQuery, EventView, InstanceView, TopKind, TopQuery, TopView};
use clap::Args;
use model::{
    Code,
    app::{AppSpec, Component, Part, Source, part_name},
    kinds::Kind,
    quantity::Millis,
    remote::ORIGIN_ANNOTATION,
};

use super::{
    cluster::{node_details, resources},
    list_query::ListQuery,
    listing, top_views,
};
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::{self, Target},
    output::{
        age,
        format::Format,
        pending, release,
        sanitize::sanitize_line,
        table::indented,
        usage,
        views::{self, TableShape, app_status, bytes, phase_word},
    },
    session::Session,
};

/// The latest ones only; `shoal events` has the history.
const EVENTS_SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub struct DescribeArgs {
    /// app, job, component, instance, node, config, secret or member; KIND/NAME works too.
    #[arg(value_name = "KIND")]
    kind: String,
    /// The name.
    #[arg(value_name = "NAME")]
    name: Option<String>,
}

pub async fn run(args: DescribeArgs, session: &Session) -> Outcome {
    let (kind, name) = target::kind_and_name(&args.kind, args.name.as_deref())?;
    let Some(name) = name.or_else(|| (kind == Kind::Cluster).then(|| model::cluster::CLUSTER_NAME.to_owned())) else {
        return Err(Failure::usage(format!("which {}?", kind.singular()), format!("shoal describe {} NAME", kind.singular())));
    };
    let now = age::now();
    let text = match kind {
        Kind::App | Kind::Job | Kind::Component | Kind::Instance => {
            let target = Target::parse(&name, &session.namespace())?;
            let client = session.client().await?;
            let app = if kind == Kind::Job { client.job(&target.app).await? } else { client.app(&target.app).await? };
            let events = client.events(&EventQuery { app: Some(target.app.to_string()), ..EventQuery::default() }).await?.items;
            let events = &events[events.len().saturating_sub(EVENTS_SHOWN_MAX)..];
            // The usage is optional: the worker may not answer.
            let question = TopQuery { app: Some(target.app.clone()), ..TopQuery::new(TopKind::Apps, Some(target.app.namespace.clone())) };
            let used = client.top(&question).await.ok();
            let (shape, within) = (TableShape::plain(now), session.namespace_flag(&target.app.namespace));
            if let Some(coverage) = used.as_ref().and_then(|used| used.coverage.as_ref()) {
                let all = format!("shoal top apps --app {}{within} --all-nodes", target.app.name);
                session.terminal.hint(format!("the usage covers {coverage}, chosen by instances and load; for all nodes: {all}"));
            }
            let runs = app.status.job.as_ref().map(|job| format!("\n\n{}", super::job::tables::details(job, shape))).unwrap_or_default();
            target_text(&app, &target, events, used.as_ref(), shape, &within)?.trim_end().to_owned() + &runs
        }
        Kind::Config | Kind::Secret => resources::describe(kind, &name, session, now).await?,
        Kind::Store => super::data::store_objects::describe(&name, session, now).await?,
        Kind::Queue => super::data::queue_objects::describe(&name, session, now).await?,
        Kind::Volume => super::data::volume_objects::describe(&name, session, now).await?,
        Kind::Node | Kind::Member => node_details::describe(kind, &name, session, now).await?,
        _ => {
            let query = ListQuery {
                kind,
                name: Some(name),
                all_namespaces: false,
                selector: None,
                shape: TableShape { wide: true, ..TableShape::plain(now) },
            };
            listing::list(&query, session).await?.text(&Format::Yaml, None)
        }
    };
    session.terminal.print(text);
    Ok(Exit::Done)
}

/// Describes the part of `app` that `target` names. `within` is the `-n` option for the next command.
fn target_text(
    app: &AppView,
    target: &Target,
    events: &[EventView],
    used: Option<&TopView>,
    shape: TableShape,
    within: &str,
) -> Result<String, Failure> {
    let spec: AppSpec = serde_json::from_value(app.spec.clone())
        .map_err(|error| Failure::new(Exit::Error, format!("cannot parse the server's `{}`: {error}", app.id()), "use `get -o json`"))?;
    let missing = || {
        let problem = model::problem::Problem::new(Code::E0402, format!("`{}` has no such part", app.id()));
        Failure::from_problem(problem.help(format!("`shoal describe app {}{within}` lists its parts", app.metadata.name)))
    };
    match (&target.component, target.ordinal) {
        (None, _) => Ok(app_text(app, &spec, events, used, shape)),
        (Some(name), None) => {
            let component = spec.components.get(name).ok_or_else(missing)?;
            Ok(component_text(app, name.as_str(), component, used))
        }
        (Some(name), Some(ordinal)) => {
            let of = |view: &&InstanceView| view.instance.component.component == *name && view.instance.ordinal == ordinal;
            let found: Vec<String> = app.status.instances.iter().filter(of).map(|view| instance_text(view, shape)).collect();
            if found.is_empty() { Err(missing()) } else { Ok(found.join("\n\n")) }
        }
    }
}

fn app_text(app: &AppView, spec: &AppSpec, events: &[EventView], used: Option<&TopView>, shape: TableShape) -> String {
    let status = &app.status;
    let mut text = String::new();
    let mut field = |name: &str, value: String| {
        let _ = writeln!(text, "{name:<13}{}", sanitize_line(&value));
    };
    field("Name:", app.metadata.name.to_string());
    field("Namespace:", app.metadata.namespace.to_string());
    field("Labels:", pairs(&app.metadata.labels));
    if app.metadata.protected {
        field("Protected:", "yes".to_owned());
    }
    field(
        "Status:",
        [app_status(app).to_owned(), status.rollout.message.clone()]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join(": "),
    );
    let reasons = status.health.iter().flat_map(|health| &health.reasons);
    // The other reasons have their own fields and tables.
    for reason in reasons.filter(|reason| matches!(reason.subject, HealthSubject::Requests | HealthSubject::Messages)) {
        field("Problem:", reason.message.clone());
    }
    let serving = status.serving.map_or_else(|| "no revision is serving yet".to_owned(), |serving| format!("{serving} serves"));
    field("Revision:", format!("{} ({serving})", status.wanted));
    for (name, value) in status.release.iter().flat_map(|release| release::fields(release, shape.now)) {
        field(name, value);
    }
    field("Created:", format!("{} ({} ago)", status.created_at, age::age(status.created_at.0, shape.now)));
    status.urls.iter().for_each(|url| field("URL:", url.clone()));
    for condition in &status.conditions {
        let answer = if condition.status { "yes" } else { "no" };
        field(&format!("{}:", condition.kind), format!("{answer}, {}: {}", condition.reason, condition.message));
    }
    for (name, component) in &spec.components {
        let _ = write!(text, "\n{}\n", component_text(app, name.as_str(), component, used));
    }
    let _ = write!(
        text,
        "\nInstances:\n{}\n",
        indented(&views::instances(&status.instances, &[], TableShape { wide: true, ..shape }).render(None))
    );
    for wait in pending::unplaced(app) {
        let _ = writeln!(text, "  {}", pending::wait_text(wait));
    }
    if !events.is_empty() {
        let _ = write!(text, "\nEvents:\n{}\n", indented(&views::events(events, shape).render(None)));
    }
    text.truncate(text.trim_end().len());
    text
}

fn component_text(app: &AppView, name: &str, component: &Component, used: Option<&TopView>) -> String {
    let mut text = format!("Component {}/{name}:\n", app.metadata.name);
    let mut field = |name: &str, value: String| {
        let _ = writeln!(text, "  {name:<15}{}", sanitize_line(&value));
    };
    if let Some(status) = app.status.components.iter().find(|status| status.name.as_str() == name) {
        field("ready:", views::component_ready_count(app, status));
        status.failed_targets.iter().for_each(|failure| field("failed target:", format!("[{}] {}", failure.code, failure.sentence())));
    }
    let source =
        |part: Part<'_>| match (part.source, app.metadata.annotations.get(&format!("{ORIGIN_ANNOTATION}{}", part_name(name, part.key)))) {
            (source, Some(origin)) => format!("{} from {origin}", source.written()),
            (Source::Digest { digest, from }, None) if *from != digest.to_string() => format!("{digest} from {from}"),
            (source, None) => source.written().to_owned(),
        };
    component.upstream.iter().flat_map(|upstream| &upstream.targets).for_each(|target| field("target:", target.to_string()));
    for part in component.parts().filter(|_| component.upstream.is_none()) {
        match part.key {
            Some(key) => field("uses:", format!("{key}, {}; inherits {}", source(part), views::inherited(&component.uses[key]))),
            None => field("source:", source(part)),
        }
    }
    component.next.iter().for_each(|next| field("next:", next.to_string()));
    for route in &component.routes {
        let methods = if route.methods.is_empty() { String::new() } else { format!(" [{}]", route.methods.join(", ")) };
        let exact = if route.exact { " exactly" } else { "" };
        field("route:", format!("{}{}{exact}{methods}", route.host, route.path));
    }
    if let Some(mount) = &component.volume {
        mount.paths.iter().for_each(|(directory, path)| field("volume:", format!("{}:/{directory} at {path}", mount.to)));
    }
    let limits = &component.resources;
    if component.upstream.is_none() {
        field("memory:", format!("{} per sandbox, {} per instance", bytes(limits.memory.0), bytes(limits.instance_memory.0)));
    }
    let waiting = match (limits.queue_length, component.effective_queue_wait()) {
        (0, _) | (_, Millis(0)) => "no queue".to_owned(),
        (length, wait) => format!("{length} may be queued for {wait}"),
    };
    field("requests:", format!("{} at once per instance, {waiting}", limits.max_in_flight));
    for (what, values) in [("env:", &component.env), ("config:", &component.config)] {
        if !values.is_empty() {
            field(what, pairs(values));
        }
    }
    if !component.args.is_empty() {
        field("args:", component.args.join(" "));
    }
    for (what, value) in used.map(|used| usage_fields(app, name, used)).unwrap_or_default() {
        field(what, value);
    }
    text.truncate(text.trim_end().len());
    text
}

/// Usage over all nodes, averaged since the first worker started to count or since the app exists.
fn usage_fields(app: &AppView, name: &str, used: &TopView) -> Vec<(&'static str, String)> {
    let id = app.id();
    let of_it = used.components.iter().filter(|usage| usage.component.app == id && usage.component.component.as_str() == name);
    let fields = usage::sum_over_nodes(of_it).into_iter().flat_map(|mut usage| {
        usage.since = usage.since.max(app.status.created_at);
        let since = ("counted:", format!("since {}, {}", usage.since, age::age(usage.since.0, used.at.0)));
        std::iter::once(since).chain(top_views::summary(&usage, &usage::average_rates(&usage, used)))
    });
    fields.collect()
}

fn instance_text(view: &InstanceView, shape: TableShape) -> String {
    let mut text = format!("{:<13}{}\n", "Name:", view.instance);
    let mut field = |name: &str, value: String| {
        let _ = writeln!(text, "{name:<13}{}", sanitize_line(&value));
    };
    field("Status:", phase_word(view.phase).to_owned());
    if !view.message.is_empty() {
        field("Why:", format!("{}{}", view.code.as_ref().map(|code| format!("[{code}] ")).unwrap_or_default(), view.message));
    }
    field("Revision:", view.revision.to_string());
    field("Node:", view.node.clone());
    field("Since:", format!("{} ({} ago)", view.since, age::age(view.since.0, shape.now)));
    text.truncate(text.trim_end().len());
    text
}

fn pairs(values: &std::collections::BTreeMap<String, String>) -> String {
    if values.is_empty() {
        "-".to_owned()
    } else {
        values.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use model::id::{Name, Timestamp};
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    #[test]
    fn describes_app_with_components_instances_and_events() {
        let app = samples::app(
            "hello",
            json!({"waits": [{"instance": "hello/web.3", "reason": "waits for memory: needs 256Mi"}],
                   "health": {"status": "waiting", "level": "warning"},
                   "conditions": [{"type": "Progressing", "status": false, "reason": "Done", "message": "r2 serves"}]}),
        );
        let made = app.status.created_at.millis();
        let event = json!({"sequence": 4, "at": "2026-01-01T00:00:05.000Z", "kind": "Deployed", "object": "hello", "message": "r2 by ana"});
        let event: EventView = serde_json::from_value(event).expect("valid API JSON");
        let counted =
            json!({"component": "hello/web", "node": "one", "since": "2025-12-31T00:00:00.000Z", "requests": 120, "cpuMicros": 600_000});
        let used = json!({"at": "2026-01-01T00:01:00.000Z", "components": [counted]});
        let used: TopView = serde_json::from_value(used).expect("valid API JSON");
        let target = Target::parse("hello", &Name::default_namespace()).expect("an app");
        let text =
            target_text(&app, &target, &[event], Some(&used), TableShape::plain(Timestamp(made + 60_000)), "").expect("a description");
        expect![[r#"
            Name:        hello
            Namespace:   default
            Labels:      team=fleet
            Status:      waiting
            Revision:    r2 (r2 serves)
            Created:     2026-01-01T00:00:00.000Z (1m ago)
            URL:         http://hello.localhost:8080/
            Progressing: no, Done: r2 serves

            Component hello/web:
              ready:         2/2
              source:        sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef from ./hello.wasm
              route:         hello.localhost/
              memory:        64Mi per sandbox, 256Mi per instance
              requests:      100 at once per instance, 1024 may be queued for 5s
              env:           COLOR=blue
              counted:       since 2026-01-01T00:00:00.000Z, 1m
              cpu:           10m on average
              memory in use: 0, peak per sandbox 0
              traffic:       120 requests, 2.0 req/s, 0 in flight, 0 waiting

            Instances:
              NAME          STATUS   REVISION   NODE   AGE   MESSAGE
              hello/web.1   ready    r2         one    50s   -
              hello/web.2   ready    r2         one    50s   -
              hello/web.3 waits for memory: needs 256Mi

            Events:
              AGE   KIND       OBJECT   MESSAGE
              55s   Deployed   hello    r2 by ana"#]]
        .assert_eq(&text);
        let target = Target::parse("hello/none", &Name::default_namespace()).expect("a component");
        let failure = target_text(&app, &target, &[], None, TableShape::plain(Timestamp(made)), " -n team").expect_err("no such part");
        assert_eq!(failure.exit, Exit::NotFound);
        assert!(failure.render(false).contains("`shoal describe app hello -n team`"), "{}", failure.render(false));
    }

    /// Text of a deployer must not control the reader's terminal.
    #[test]
    fn replaces_control_characters() {
        let mut app = samples::app("hello", json!({}));
        app.metadata.labels.insert("a".to_owned(), "\x1b[2J".to_owned());
        let web = &mut app.spec["components"]["web"];
        (web["env"], web["args"]) = (json!({"A": "\x1b[2J"}), json!(["\x1b[H\nargs:"]));
        let target = Target::parse("hello", &Name::default_namespace()).expect("an app");
        let text = target_text(&app, &target, &[], None, TableShape::plain(Timestamp(0)), "").expect("a description");
        assert!(!text.contains('\x1b'), "{text}");
        assert!(text.contains("args:          \u{fffd}[H\\nargs:\n"), "{text}");
    }

    #[test]
    fn shows_serving_revision_of_failed_rollout() {
        let instances = ["hello/web.1", "hello/web.2", "hello/db.1"].map(|id| samples::instance(id, 1, "ready"));
        let rollout = json!({"phase": "failed", "code": "E0301", "message": "no"});
        let components = [samples::component("web", 2, 0)];
        let app = samples::app("hello", json!({"serving": 1, "rollout": rollout, "components": components, "instances": instances}));
        let spec: AppSpec = serde_json::from_value(app.spec.clone()).expect("valid API JSON");
        let text = component_text(&app, "web", &spec.components["web"], None);
        assert!(text.contains("  ready:         0/2 of r2; r1 serves with 2/2\n"), "{text}");
    }

    #[test]
    fn shows_mounts_and_the_longer_wait_of_a_volume() {
        let mut app = samples::app("hello", json!({}));
        app.spec["components"]["web"]["volume"] = json!({"to": "notes", "paths": {"data": "/app/data", "media": "/media"}});
        let spec: AppSpec = serde_json::from_value(app.spec.clone()).expect("valid API JSON");
        let text = component_text(&app, "web", &spec.components["web"], None);
        assert!(text.contains("  volume:        notes:/data at /app/data\n  volume:        notes:/media at /media\n"), "{text}");
        assert!(text.contains("may be queued for 20s"), "{text}");
    }

    #[test]
    fn queue_needs_length_and_wait() {
        let app = samples::app("hello", json!({}));
        let is_off = |queue_length, queue_wait| {
            let mut spec: AppSpec = serde_json::from_value(app.spec.clone()).expect("valid API JSON");
            let web = spec.components.get_mut("web").expect("it is there");
            (web.resources.queue_length, web.resources.queue_wait) = (queue_length, Millis(queue_wait));
            component_text(&app, "web", web, None).contains("requests:      100 at once per instance, no queue\n")
        };
        assert_eq!([is_off(0, 5_000), is_off(10, 0), is_off(10, 5_000)], [true, true, false]);
    }
}
