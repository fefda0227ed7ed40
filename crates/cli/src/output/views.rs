//! Tables of apps, components, instances, revisions, nodes, events and routes. Pure.

use std::collections::BTreeMap;

use std::sync::Arc;

use api::{
    node::Wanted,
    v1::{
        AppView, ComponentStatus, EventView, InstancePhase, InstanceView, NodeAvailability, NodeState, NodeView, RevisionView,
        RolloutPhase, Unserved, Waiting,
    },
};
use model::{
    app::AppSpec,
    id::{AppId, Digest, RevisionNumber, Timestamp},
    upstream::UPSTREAM_DIGEST,
};

use super::{age::age, release, table::Table, urls};

#[derive(Debug, Clone, Copy)]
pub struct TableShape {
    /// Adds the columns of `-o wide`.
    pub wide: bool,
    /// Adds a namespace column.
    pub namespaces: bool,
    /// The time that ages refer to.
    pub now: Timestamp,
}

impl TableShape {
    pub fn plain(now: Timestamp) -> Self {
        Self { wide: false, namespaces: false, now }
    }

    pub fn table(self, usual: &[&str], wide: &[&str]) -> Table {
        let first = self.namespaces.then_some("namespace");
        let more = if self.wide { wide } else { &[] };
        Table::new(first.iter().chain(usual).chain(more))
    }

    pub fn row<const W: usize>(self, table: &mut Table, app: Option<&AppId>, usual: impl IntoIterator<Item = String>, wide: [String; W]) {
        let first = self.namespaces.then(|| app.map(|app| app.namespace.to_string()).unwrap_or_default());
        let more = wide.into_iter().take(if self.wide { W } else { 0 });
        table.row(first.into_iter().chain(usual).chain(more));
    }
}

/// A server of 0.5 decides no health, so only the rollout of its apps is known.
pub fn app_status(app: &AppView) -> &str {
    match (&app.status.health, app.status.rollout.phase) {
        (Some(health), _) => &health.status,
        (None, RolloutPhase::Progressing) => "progressing",
        (None, RolloutPhase::Done) => "deployed",
        (None, RolloutPhase::Failed) => "failed",
    }
}

/// The serving revision when it is not the desired one, because the rollout failed or is in progress.
fn other_serving_revision(app: &AppView) -> Option<RevisionNumber> {
    let status = &app.status;
    status.serving.filter(|serving| *serving != status.wanted)
}

/// Ready and desired instances of the serving revision.
fn ready_count(app: &AppView) -> String {
    let status = &app.status;
    let Some(serving) = other_serving_revision(app) else {
        let ready: u32 = status.components.iter().map(|component| component.ready).sum();
        let wanted: u32 = status.components.iter().map(|component| component.wanted).sum();
        return format!("{ready}/{wanted}");
    };
    ready_among(app, serving, |_| true)
}

/// Ready and desired instances of `revision` among those that `filter` accepts.
fn ready_among(app: &AppView, revision: RevisionNumber, those: impl Fn(&InstanceView) -> bool) -> String {
    let of_it = || app.status.instances.iter().filter(|one| one.revision == revision && one.wanted == Wanted::Run && those(one));
    format!("{}/{}", of_it().filter(|instance| instance.phase == InstancePhase::Ready).count(), of_it().count())
}

/// Ready and desired instances of `component`; also of the serving revision when it is another one.
pub fn component_ready_count(app: &AppView, component: &ComponentStatus) -> String {
    let desired = format!("{}/{}", component.ready, component.wanted);
    let Some(serving) = other_serving_revision(app) else { return desired };
    let ready = ready_among(app, serving, |one| one.instance.component.component == component.name);
    format!("{desired} of {}; {serving} serves with {ready}", app.status.wanted)
}

pub fn apps(apps: &[AppView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "status", "ready", "revision", "url", "age"], &["components", "serving", "version", "release"]);
    for app in apps {
        let status = &app.status;
        let components: Vec<&str> = status.components.iter().map(|component| component.name.as_str()).collect();
        let usual = [
            app.metadata.name.to_string(),
            app_status(app).to_owned(),
            ready_count(app),
            other_serving_revision(app)
                .map_or_else(|| status.wanted.to_string(), |serving| format!("{} ({serving} serves)", status.wanted)),
            status.urls.first().cloned().unwrap_or_default(),
            age(status.created_at.0, shape.now),
        ];
        let serving = status.serving.map(|revision| revision.to_string()).unwrap_or_default();
        let version = app.metadata.resource_version.map(|version| version.to_string()).unwrap_or_default();
        shape.row(&mut table, Some(&app.id()), usual, [components.join(","), serving, version, release::stage_word(status)]);
    }
    table
}

/// The groups of `inherit`.
pub fn inherited(dependency: &model::app::Dependency) -> String {
    dependency
        .inherit
        .iter()
        .map(ToString::to_string)
        .reduce(|list, group| format!("{list}, {group}"))
        .unwrap_or_else(|| "nothing".to_owned())
}

/// The digest of a component in `format`, or `upstream`.
pub fn artifact(digest: &Digest, format: fn(&Digest) -> String) -> String {
    if *digest == UPSTREAM_DIGEST { "upstream".to_owned() } else { format(digest) }
}

pub fn components(apps: &[AppView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "ready", "revision", "artifact", "age"], &["digest"]);
    for app in apps {
        for component in &app.status.components {
            let usual = [
                format!("{}/{}", app.metadata.name, component.name),
                format!("{}/{}", component.ready, component.wanted),
                app.status.wanted.to_string(),
                artifact(&component.digest, Digest::short),
                age(app.status.created_at.0, shape.now),
            ];
            shape.row(&mut table, Some(&app.id()), usual, [artifact(&component.digest, Digest::to_string)]);
        }
    }
    table
}

/// Instances, and those that wait for a node.
pub fn instances(instances: &[InstanceView], waits: &[Waiting], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "status", "revision", "node", "age"], &["message"]);
    for view in instances {
        let component = &view.instance.component;
        let usual = [
            format!("{}/{}.{}", component.app.name, component.component, view.instance.ordinal),
            phase_word(view.phase).to_owned(),
            view.revision.to_string(),
            view.node.clone(),
            age(view.since.0, shape.now),
        ];
        let message = if view.message.is_empty() { &view.placed } else { &view.message };
        shape.row(&mut table, Some(&component.app), usual, [message.clone()]);
    }
    for wait in waits {
        let component = &wait.instance.component;
        let name = format!("{}/{}.{}", component.app.name, component.component, wait.instance.ordinal);
        let state =
            wait.missing.filter(|missing| *missing > 1).map_or_else(|| "waiting".to_owned(), |missing| format!("{missing} waiting"));
        let usual = [name, state, String::new(), String::new(), String::new()];
        let reason = if wait.missing.is_some() { wait.sentence() } else { wait.reason.clone() };
        shape.row(&mut table, Some(&component.app), usual, [reason]);
    }
    table
}

pub fn phase_word(phase: InstancePhase) -> &'static str {
    match phase {
        InstancePhase::Assigned => "assigned",
        InstancePhase::Fetching => "fetching",
        InstancePhase::Compiling => "compiling",
        InstancePhase::Starting => "starting",
        InstancePhase::Ready => "ready",
        InstancePhase::Draining => "draining",
        InstancePhase::Stopped => "stopped",
        InstancePhase::Failed => "failed",
        InstancePhase::Unknown => "unknown",
    }
}

/// Newest first. With the `app` they show their part in its release.
pub fn revisions(revisions: &[RevisionView], app: Option<&AppView>, shape: TableShape) -> Table {
    let mut table = shape.table(&["app", "revision", "status", "by", "what", "age"], &["components"]);
    for view in revisions {
        let components: Vec<String> =
            view.components.iter().map(|component| format!("{}@{}", component.name, artifact(&component.digest, Digest::short))).collect();
        let usual = [
            view.app.name.to_string(),
            view.number.to_string(),
            app.and_then(|app| release::revision_role(&app.status, view.number)).unwrap_or_else(|| revision_status(view)).to_owned(),
            view.by.clone(),
            change_summary(view),
            age(view.at.0, shape.now),
        ];
        shape.row(&mut table, Some(&view.app), usual, [components.join(",")]);
    }
    table
}

pub fn revision_status(view: &RevisionView) -> &'static str {
    match (view.unserved, view.serving, view.wanted) {
        (Some(Unserved::Failed), ..) => "failed",
        (_, true, true) => "serving",
        (_, true, false) => "serving, replaced",
        (_, false, true) => "wanted",
        (Some(Unserved::Unready), false, false) => "never promoted",
        (None, false, false) => "old",
    }
}

/// The note, or the first changed field.
pub fn change_summary(view: &RevisionView) -> String {
    match view.changes.as_slice() {
        _ if !view.note.is_empty() => view.note.clone(),
        _ if view.number.0 == 1 => "created".to_owned(),
        [] => String::new(),
        [one] => short_path(&one.path).to_owned(),
        [one, rest @ ..] => format!("{} and {} more", short_path(&one.path), rest.len()),
    }
}

/// `reported` is the time since the last report of the worker.
pub fn nodes(nodes: &[NodeView], shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape
        .table(&["name", "status", "instances", "memory", "cpu", "reported", "used", "limits"], &["id", "version", "worker", "labels"]);
    for node in nodes {
        let state = match node.state {
            NodeState::Ready => node.fault.as_ref().map_or("ready", |fault| &fault.kind),
            NodeState::Silent => node.fault.as_ref().map_or("silent", |fault| &fault.kind),
            NodeState::Unknown => "unknown",
            NodeState::Absent => "no worker",
        };
        let status = match node.availability {
            NodeAvailability::Drained => format!("{state}, drained"),
            NodeAvailability::Cordoned => format!("{state}, cordoned"),
            NodeAvailability::Active if node.leaving && node.state == NodeState::Ready => "stopping".to_owned(),
            NodeAvailability::Active if node.quiet => format!("{state}, quiet"),
            NodeAvailability::Active if model::placement::Taint::among(&node.labels).next().is_some() => format!("{state}, tainted"),
            NodeAvailability::Active => state.to_owned(),
        };
        let usual = [
            node.name.clone(),
            status,
            node.instances.to_string(),
            format!("{}/{}", bytes(node.memory_booked.0), bytes(node.memory.0)),
            format!("{}m/{}m", node.cpu_booked.0, node.cpu.0),
            node.last_report_at.map(|at| age(at.0, shape.now)).unwrap_or_default(),
            node.memory_used.map(|used| bytes(used.0)).unwrap_or_default(),
            node.memory_limits.map(|limits| bytes(limits.0)).unwrap_or_default(),
        ];
        let labels: Vec<_> = node.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let worker = node.worker_pid.map(|pid| format!("pid {pid}")).unwrap_or_default();
        shape.row(&mut table, None, usual, [node.id.to_string(), node.version.clone(), worker, labels.join(",")]);
    }
    table
}

/// Oldest first.
pub fn events(events: &[EventView], shape: TableShape) -> Table {
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape.table(&["age", "kind", "object", "message"], &["sequence", "at"]);
    for event in events {
        let usual = [age(event.at.0, shape.now), event.kind.clone(), event.object.clone(), event.message.clone()];
        shape.row(&mut table, None, usual, [event.sequence.to_string(), event.at.to_string()]);
    }
    table
}

/// A route and the component that answers it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteView {
    pub app: AppId,
    pub component: String,
    #[serde(flatten)]
    pub route: model::app::Route,
    pub url: String,
}

/// Sorted by host and path.
pub fn routes_of(apps: &[AppView]) -> Vec<RouteView> {
    let mut routes: Vec<RouteView> = apps
        .iter()
        .flat_map(|app| {
            let known: Arc<[_]> = app.status.urls.iter().filter_map(|url| urls::Url::parse(url)).collect();
            let spec = serde_json::from_value::<AppSpec>(app.spec.clone()).map(|spec| spec.components).unwrap_or_default();
            spec.into_iter().flat_map(move |(name, component)| {
                let app = app.id();
                let known = known.clone();
                component.routes.into_iter().map(move |route| RouteView {
                    app: app.clone(),
                    component: format!("{}/{name}", app.name),
                    url: urls::route_url(&route, &known).to_string(),
                    route,
                })
            })
        })
        .collect();
    routes.sort_by(|one, other| (&one.route.host, &one.route.path).cmp(&(&other.route.host, &other.route.path)));
    routes
}

pub fn routes(routes: &[RouteView], apps: &[AppView], shape: TableShape) -> Table {
    let mut table = shape.table(&["host", "path", "methods", "component", "age"], &["url", "timeout"]);
    let created_at: BTreeMap<_, _> = apps.iter().map(|app| (app.id(), app.status.created_at.0)).collect();
    for view in routes {
        let route = &view.route;
        let created = created_at.get(&view.app).map(|at| age(*at, shape.now));
        let usual = [
            route.host.clone(),
            if route.exact { format!("={}", route.path) } else { route.path.clone() },
            if route.methods.is_empty() { "any".to_owned() } else { route.methods.join(",") },
            view.component.clone(),
            created.unwrap_or_default(),
        ];
        shape.row(&mut table, Some(&view.app), usual, [view.url.clone(), route.timeout.to_string()]);
    }
    table
}

/// In the largest unit, with at most one decimal: `64Mi`, `1.5Gi`.
pub fn bytes(amount: u64) -> String {
    let units = [("Gi", 1_u64 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    match units.iter().find(|(_, size)| amount >= *size) {
        Some((unit, size)) if amount.is_multiple_of(*size) => format!("{}{unit}", amount / size),
        // Only one decimal is shown, so the precision lost above 2^53 does not matter.
        #[allow(clippy::cast_precision_loss)]
        Some((unit, size)) => format!("{:.1}{unit}", amount as f64 / *size as f64),
        None => amount.to_string(),
    }
}

/// As [`bytes`], for a sentence, where no column header says what a small number counts: `18B`.
pub fn file_size(amount: u64) -> String {
    if amount < 1 << 10 { format!("{amount}B") } else { bytes(amount) }
}

/// A field path without `spec.components.`.
pub fn short_path(path: &str) -> &str {
    path.strip_prefix("spec.components.").or_else(|| path.strip_prefix("spec.")).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;
    use crate::output::samples;

    fn shape(wide: bool, namespaces: bool) -> TableShape {
        // 192 s after the samples were created.
        let made: api::time::Time = "2026-01-01T00:00:00.000Z".parse().expect("a time");
        TableShape { wide, namespaces, now: Timestamp(made.millis() + 192_000) }
    }

    fn check(table: &Table, expected: Expect) {
        expected.assert_eq(&table.render(None));
    }

    #[test]
    fn app_table_shows_status() {
        let health = |status| json!({"status": status, "level": "warning"});
        let all = [
            samples::app("hello", json!({})),
            samples::app("late", json!({"health": health("degraded"), "components": [samples::component("web", 2, 1)]})),
            samples::app("new", json!({"rollout": {"phase": "progressing", "message": ""}, "serving": null, "urls": []})),
            samples::app("worse", json!({"health": health("failing")})),
        ];
        check(
            &apps(&all, shape(false, false)),
            expect![[r#"
            NAME    STATUS        READY   REVISION   URL                            AGE
            hello   ready         2/2     r2         http://hello.localhost:8080/   3m12s
            late    degraded      1/2     r2         http://late.localhost:8080/    3m12s
            new     progressing   2/2     r2         -                              3m12s
            worse   failing       2/2     r2         http://worse.localhost:8080/   3m12s"#]],
        );
        check(
            &apps(&all[..1], shape(true, true)),
            expect![[r#"
                NAMESPACE   NAME    STATUS   READY   REVISION   URL                            AGE     COMPONENTS   SERVING   VERSION   RELEASE
                default     hello   ready    2/2     r2         http://hello.localhost:8080/   3m12s   web          r2        7         -"#]],
        );
    }

    #[test]
    fn app_table_shows_serving_revision_during_rollout() {
        let compiling = json!({"rollout": {"phase": "progressing", "message": ""}, "serving": 1, "components": [samples::component("web", 1, 0)],
            "instances": [samples::instance("hello/web.1", 1, "ready"), samples::instance("hello/web.1", 2, "compiling")]});
        check(
            &apps(&[samples::app("hello", compiling)], shape(false, false)),
            expect![[r#"
            NAME    STATUS        READY   REVISION         URL                            AGE
            hello   progressing   1/1     r2 (r1 serves)   http://hello.localhost:8080/   3m12s"#]],
        );
        let failed = json!({"rollout": {"phase": "failed", "code": "E0309", "message": "the sandbox did not start"}, "serving": 1,
            "components": [samples::component("web", 1, 0)], "urls": [],
            "instances": [samples::instance("hello/web.1", 1, "ready"), samples::instance("hello/web.1", 2, "failed")]});
        check(
            &apps(&[samples::app("hello", failed)], shape(false, false)),
            expect![[r#"
            NAME    STATUS   READY   REVISION         URL   AGE
            hello   failed   1/1     r2 (r1 serves)   -     3m12s"#]],
        );
    }

    #[test]
    fn component_instance_and_route_tables() {
        let all = [samples::app("hello", json!({}))];
        check(
            &components(&all, shape(false, false)),
            expect![[r#"
            NAME        READY   REVISION   ARTIFACT       AGE
            hello/web   2/2     r2         0123456789ab   3m12s"#]],
        );
        check(
            &instances(&all[0].status.instances, &all[0].status.waits, shape(false, false)),
            expect![[r#"
            NAME          STATUS   REVISION   NODE   AGE
            hello/web.1   ready    r2         one    3m2s
            hello/web.2   ready    r2         one    3m2s"#]],
        );
        let waits = json!([{"instance": "hello/web.3", "reason": "waits for memory: needs 256Mi"}]);
        let waiting = samples::app("hello", json!({"instances": [samples::instance("hello/web.1", 2, "ready")], "waits": waits}));
        check(
            &instances(&waiting.status.instances, &waiting.status.waits, shape(true, false)),
            expect![[r#"
            NAME          STATUS    REVISION   NODE   AGE    MESSAGE
            hello/web.1   ready     r2         one    3m2s   -
            hello/web.3   waiting   -          -      -      waits for memory: needs 256Mi"#]],
        );
        let all =
            ["http://hello.localhost:8080/", "https://hello.localhost:8443/"].map(|url| samples::app("hello", json!({"urls": [url]})));
        check(
            &routes(&routes_of(&all), &all, shape(true, false)),
            expect![[r#"
            HOST              PATH   METHODS   COMPONENT   AGE     URL                             TIMEOUT
            hello.localhost   /      any       hello/web   3m12s   http://hello.localhost:8080/    30s
            hello.localhost   /      any       hello/web   3m12s   https://hello.localhost:8443/   30s"#]],
        );
    }

    /// The table distinguishes revisions that served from those that never did, for `rollout undo`.
    #[test]
    fn revision_table_shows_outcome() {
        let all = json!([
            {"number": 5, "serving": false, "wanted": true, "unserved": "failed"},
            {"number": 4, "serving": true, "wanted": false},
            {"number": 3, "serving": false, "wanted": false, "unserved": "unready"},
            {"number": 2, "serving": false, "wanted": false, "unserved": "failed"},
            {"number": 1, "serving": false, "wanted": false},
        ]);
        let revision = |fields: &Value| -> RevisionView {
            let mut whole =
                json!({"app": "hello", "at": "2026-01-01T00:00:00.000Z", "by": "ann", "note": "", "components": [], "changes": []});
            whole.as_object_mut().expect("an object").extend(fields.as_object().expect("fields").clone());
            serde_json::from_value(whole).expect("valid API JSON")
        };
        let all: Vec<RevisionView> = all.as_array().expect("a list").iter().map(revision).collect();
        check(
            &revisions(&all, None, shape(false, false)),
            expect![[r#"
            APP     REVISION   STATUS              BY    WHAT      AGE
            hello   r5         failed              ann   -         3m12s
            hello   r4         serving, replaced   ann   -         3m12s
            hello   r3         never promoted      ann   -         3m12s
            hello   r2         failed              ann   -         3m12s
            hello   r1         old                 ann   created   3m12s"#]],
        );
    }

    #[test]
    fn bytes_are_short() {
        for (amount, text) in [(0, "0"), (1023, "1023"), (1024, "1Ki"), (64 << 20, "64Mi"), (3 << 29, "1.5Gi"), (1_500, "1.5Ki")] {
            assert_eq!(bytes(amount), text);
        }
        assert_eq!([18, 1024].map(file_size), ["18B", "1Ki"]);
    }
}
