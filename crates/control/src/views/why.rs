//! `shoal why`: the reasons why an app or a request does not work, as steps with their state.

pub mod capacity;
pub mod data;
pub mod edge;
pub mod links;
pub mod logged_limits;
pub mod nodes;
pub mod preload;
pub mod recent_requests;
pub mod regions;
pub mod upstreams;

use std::collections::BTreeMap;

use api::{
    node::Wanted,
    v1::{
        AccessLine, AppView, ComponentStatus, ErrorDetail, HealthLevel, HealthSubject, InstancePhase, LogEntry, ReleaseStage, RolloutPhase,
        Waiting, WhyAnswer, WhyState, WhyStep,
    },
};
use model::{
    Code,
    frozen::ScaleV1,
    id::{AppId, ComponentId, InstanceId, Name},
    scale::Scale,
};

use crate::views::{
    health::is_rolled_back,
    jobs,
    limits::{LOG_LINES_SCANNED_MAX, REQUEST_ID_BYTES_MAX},
    state_view::{self, StateView},
};

/// An app, a component or one instance.
#[derive(Debug)]
pub struct WhySubject {
    pub app: AppId,
    pub component: Option<Name>,
    ordinal: Option<u32>,
}

impl From<ComponentId> for WhySubject {
    fn from(ComponentId { app, component }: ComponentId) -> Self {
        Self { app, component: Some(component), ordinal: None }
    }
}

impl WhySubject {
    /// The log query for recent requests, with the log lines in between.
    pub fn log_query(&self) -> String {
        let component = self.component.as_ref().map(|name| format!("&component={name}")).unwrap_or_default();
        format!("app={}{component}&access=true&tail={LOG_LINES_SCANNED_MAX}", self.app)
    }
}

/// Explains the status of `subject` (`hello`, `hello/web`, `hello/web.1`). `may` checks access to its namespace.
///
/// # Errors
/// E0402 or E0408 if it does not exist, or the error of `may`.
pub fn of_app(
    state_view: &StateView,
    subject: &str,
    may: impl Fn(&Name) -> Result<(), ErrorDetail>,
) -> Result<(WhyAnswer, WhySubject), ErrorDetail> {
    let (mut app, parsed) = find_app(state_view, subject, may)?;
    if let Some(component) = parsed.component.as_ref().filter(|name| app.status.components.iter().all(|known| known.name != **name)) {
        return Err(ErrorDetail::not_found(&format!("component `{component}` of app `{}`", parsed.app)));
    }
    if let Some(answer) = jobs::explain(subject, &app) {
        return Ok((answer, parsed));
    }
    if let (Some(record), Some(_)) = (state_view.state.app(&parsed.app), &parsed.component) {
        let asked: Vec<ComponentStatus> = components(&app, &parsed).cloned().collect();
        app.status.rollout = state_view::rollout(record, &asked, &pending_instances(&app, &parsed));
    }
    let mut answer = walk(subject, &app, &parsed);
    answer.steps.extend(components(&app, &parsed).filter_map(|component| size(state_view, &parsed.app, component)));
    answer.steps.extend(state_view.state.is_drill().then(drill_step));
    Ok((answer, parsed))
}

/// Explains denied calls that the manifest allows.
fn drill_step() -> WhyStep {
    let text = "this cluster is a restore drill: all egress of components is denied".to_owned();
    WhyStep { help: Some("to use the backup for real, restore it without --drill".to_owned()), ..step("drill", WhyState::Warns, text) }
}

/// The number of instances and why the autoscaler chose it.
fn size(state_view: &StateView, app: &AppId, component: &ComponentStatus) -> Option<WhyStep> {
    let scale = state_view.state.app(app)?.scale.get(&component.name)?;
    let id = app.component(component.name.clone());
    let last = state_view.last_resize(&id).map(|event| format!("; {} at {}", event.message, event.at)).unwrap_or_default();
    if !state_view.state.may_grow(&id, if component.idle { 1 } else { component.wanted + 1 })
        && matches!(scale, ScaleV1::Auto { max, .. } if component.idle || component.wanted < *max)
    {
        let help = format!("raise its `quota`, or scale down other apps:   shoal describe namespace {}", app.namespace);
        let text = format!("{id} cannot grow: the quota of namespace `{}` is used up{last}", app.namespace);
        return Some(WhyStep { help: Some(help), ..step("scale", WhyState::Warns, text) });
    }
    if component.idle {
        let text = format!("{id} is idle: without requests it reserves no memory, and still answers the next request{last}");
        return Some(step("scale", WhyState::Passes, text));
    }
    let has_volume = state_view.state.revisions(app).next_back().is_some_and(|newest| newest.frozen.volume(&component.name).is_some());
    scale_step_for(&id, scale, component.wanted, has_volume, &last)
}

/// The step for `wanted` instances under `scale`. A Volume rules out a higher maximum. `last` describes the last resize.
fn scale_step_for(id: &ComponentId, scale: &ScaleV1, wanted: u32, has_volume: bool, last: &str) -> Option<WhyStep> {
    let instances = if wanted == 1 { "instance" } else { "instances" };
    Some(match scale {
        ScaleV1::PerNode => return None,
        _ if wanted == 0 => {
            let found = step("scale", WhyState::Warns, format!("{id} is scaled to 0: no request is answered"));
            WhyStep { help: Some(start_command(id)), ..found }
        }
        ScaleV1::Fixed { .. } => step("scale", WhyState::Passes, format!("{id} has {wanted} {instances}, a fixed number")),
        // At the maximum, more load adds no instances, and requests wait.
        ScaleV1::Auto { min, max, .. } if min < max && wanted >= *max && !has_volume => {
            let text = format!("{id} has {wanted} {instances}, the maximum that its scale allows{last}");
            let help = format!("when requests wait, raise `scale.max` of component `{}`", id.component);
            WhyStep { help: Some(help), ..step("scale", WhyState::Warns, text) }
        }
        ScaleV1::Auto { min, max, .. } => {
            step("scale", WhyState::Passes, format!("{id} has {wanted} {instances}, of {min} to {max}{last}"))
        }
    })
}

/// The command that starts a component scaled to 0.
fn start_command(id: &ComponentId) -> String {
    let ComponentId { app, component } = id;
    format!("`shoal scale {}/{component}=1{}` starts it", app.name, app.namespace.within())
}

/// `team/hello` can be an app in a namespace or a component of an app. Takes the one that exists.
fn find_app(
    state_view: &StateView,
    text: &str,
    may: impl Fn(&Name) -> Result<(), ErrorDetail>,
) -> Result<(AppView, WhySubject), ErrorDetail> {
    let mut readings = Vec::new();
    if let Ok(InstanceId { component, ordinal }) = text.parse() {
        readings.push(WhySubject { app: component.app, component: Some(component.component), ordinal: Some(ordinal) });
    }
    if let Ok(app) = text.parse::<AppId>() {
        readings.push(WhySubject { app, component: None, ordinal: None });
    }
    if let Ok(component) = text.parse::<model::id::ComponentId>() {
        readings.push(WhySubject { app: component.app, component: Some(component.component), ordinal: None });
    }
    if readings.is_empty() {
        return Err(ErrorDetail::new(
            Code::E0408,
            format!("`{text}` is not a valid app name"),
            "write APP, APP/COMPONENT or APP/COMPONENT.NUMBER",
        ));
    }
    // Checks access first: the answer must not reveal whether an app of another namespace exists.
    let first = readings.first().map_or(Ok(()), |subject| may(&subject.app.namespace));
    readings.retain(|subject| may(&subject.app.namespace).is_ok());
    if readings.is_empty() {
        first?;
    }
    let found = readings.into_iter().find_map(|subject| Some((state_view.app(&subject.app)?, subject)));
    found.ok_or_else(|| ErrorDetail::not_found(&format!("app `{text}`")))
}

fn walk(subject: &str, app: &AppView, asked: &WhySubject) -> WhyAnswer {
    let status = &app.status;
    let mut steps = Vec::new();
    steps.push(match status.conditions.iter().find(|condition| condition.kind == "Deleting") {
        Some(deletion) => step("app", WhyState::Blocks, format!("is being deleted: {}", deletion.message)),
        None => step("app", WhyState::Passes, format!("exists, desired revision {}", status.wanted)),
    });
    steps.push(revision(app));
    let state = match status.rollout.phase {
        RolloutPhase::Done => WhyState::Passes,
        RolloutPhase::Progressing => WhyState::Warns,
        RolloutPhase::Failed if is_rolled_back(&app.status) => WhyState::Warns,
        RolloutPhase::Failed => WhyState::Blocks,
    };
    let rollout = step("rollout", state, status.rollout.message.clone());
    steps.push(WhyStep { code: status.rollout.code.clone(), ..rollout });
    steps.extend(release(app).into_iter().chain(refusals(app)));
    steps.extend(instances(app, asked));
    steps.extend(pending_instances(app, asked).iter().map(|wait| step("waiting", WhyState::Blocks, wait.sentence())));
    steps.extend(failed_requests(app, asked));
    let worst = steps.iter().find(|step| step.state == WhyState::Blocks);
    let warning = status.release.iter().flat_map(|release| &release.warning).map(|text| format!("; {text}")).collect::<String>();
    let errors = steps.iter().filter(|step| step.name == "requests").map(|step| format!("; {}", step.text)).collect::<String>();
    let verdict = worst.map_or_else(|| running_verdict(subject, app, asked) + &warning + &errors, |step| step.text.clone());
    WhyAnswer { subject: subject.to_owned(), works: worst.is_none(), verdict, steps, component: None }
}

fn refusals(app: &AppView) -> Option<WhyStep> {
    let text = app.status.release.as_ref()?.warning.clone()?;
    let help = format!("if that is not intended:   shoal rollout abort {}{}", app.metadata.name, app.metadata.namespace.within());
    Some(WhyStep { help: Some(help), ..step("release", WhyState::Warns, text) })
}

/// The stage of a release under way. It blocks while a revision that failed its gate still gets requests.
fn release(app: &AppView) -> Option<WhyStep> {
    let release = app.status.release.as_ref().filter(|one| !matches!(one.stage, ReleaseStage::Stable | ReleaseStage::RolledBack))?;
    let state = match &release.failure {
        _ if release.gate_failed => WhyState::Blocks,
        None if !release.stalled => WhyState::Passes,
        _ => WhyState::Warns,
    };
    let (name, within) = (&app.metadata.name, app.metadata.namespace.within());
    let help = release.failure.as_ref().map(|failure| {
        let logs = format!("`shoal logs {name}{within} --request {}` shows the log lines of {}", failure.request_id, failure.request);
        format!("{logs}; `shoal rollout abort {name}{within}` rolls back")
    });
    Some(WhyStep { help, ..step("release", state, release.message.clone()) })
}

/// What the health of the app says about its requests.
fn failed_requests<'a>(app: &'a AppView, asked: &'a WhySubject) -> impl Iterator<Item = WhyStep> {
    let reasons = app.status.health.iter().flat_map(|health| &health.reasons).filter(|reason| reason.subject == HealthSubject::Requests);
    reasons.filter(|reason| asked.component.is_none() || asked.component == reason.component).filter_map(|reason| {
        let state = if reason.level == HealthLevel::Critical { WhyState::Blocks } else { WhyState::Warns };
        let (name, within) = (format!("{}/{}", app.metadata.name, reason.component.as_ref()?), app.metadata.namespace.within());
        let help = format!("`shoal logs {name}{within} --access` lists its requests, and `--status failed` only the failed requests");
        Some(WhyStep { help: Some(help), ..step("requests", state, reason.message.clone()) })
    })
}

fn components<'a>(app: &'a AppView, asked: &WhySubject) -> impl Iterator<Item = &'a ComponentStatus> {
    app.status.components.iter().filter(|component| asked.component.as_ref().is_none_or(|name| *name == component.name))
}

/// The verdict without problems. Names components scaled to 0, because that is easily forgotten.
fn running_verdict(subject: &str, app: &AppView, asked: &WhySubject) -> String {
    // A component that runs on every node has 0 instances while there are no nodes.
    let is_sized = |name: &Name| app.scale.get(name).is_some_and(|scale| *scale != Scale::PerNode);
    let (stopped, running): (Vec<_>, Vec<_>) =
        components(app, asked).partition(|component| component.wanted == 0 && is_sized(&component.name));
    let runs = (!running.is_empty() || stopped.is_empty()).then(|| match app.status.serving.filter(|_| is_rolled_back(&app.status)) {
        Some(serving) => format!("{subject} runs {serving}; {} was rolled back: {}", app.status.wanted, app.status.rollout.message),
        None => format!("{subject} runs: {}", app.status.rollout.message),
    });
    let stopped = stopped.into_iter().map(|component| {
        let id = app.id().component(component.name.clone());
        format!("{id} is scaled to 0: {}", start_command(&id))
    });
    runs.into_iter().chain(stopped).collect::<Vec<_>>().join("; ")
}

/// The pending instances of the subject. Groups instances of a component with the same reason.
fn pending_instances(app: &AppView, asked: &WhySubject) -> Vec<Waiting> {
    let is_placed = app.status.instances.iter().any(|instance| matches(&instance.instance, asked));
    // Instances without a node are reported as one, with the first instance.
    let is_asked = |wait: &&Waiting| {
        let of_component = asked.component.as_ref().is_none_or(|name| *name == wait.instance.component.component);
        matches(&wait.instance, asked) || (of_component && wait.missing.is_some() && !is_placed)
    };
    let (counted, single): (Vec<&Waiting>, Vec<&Waiting>) =
        app.status.waits.iter().filter(is_asked).partition(|wait| wait.missing.is_some());
    let mut alike: BTreeMap<(&ComponentId, &str), Vec<&Waiting>> = BTreeMap::new();
    for wait in single {
        alike.entry((&wait.instance.component, &wait.reason)).or_default().push(wait);
    }
    let together = alike.into_values().filter_map(|waits| {
        let first = (*waits.first()?).clone();
        let count = u32::try_from(waits.len()).unwrap_or(u32::MAX);
        let wanted = components(app, asked).find(|component| component.name == first.instance.component.component);
        let size = wanted.map_or(count, |component| component.wanted.max(count));
        Some(if count == 1 { first } else { Waiting { missing: Some(count), size: Some(size), ..first } })
    });
    counted.into_iter().cloned().chain(together).collect()
}

/// Which revision has the traffic, and whether it has ready instances.
fn revision(app: &AppView) -> WhyStep {
    let status = &app.status;
    let Some(serving) = status.serving else { return step("revision", WhyState::Blocks, "no revision has the traffic yet".to_owned()) };
    let of_it = || status.instances.iter().filter(|instance| instance.revision == serving && instance.wanted == Wanted::Run);
    let is_idle = of_it().next().is_none() && status.components.iter().all(|component| component.wanted == 0);
    let is_ready = is_idle || of_it().any(|instance| matches!(instance.phase, InstancePhase::Ready | InstancePhase::Unknown));
    let text = match (serving == status.wanted, is_ready) {
        (true, true) => return step("revision", WhyState::Passes, format!("{serving} has the traffic")),
        (true, false) => format!("{serving} has the traffic, but no instance that is ready"),
        (false, true) if is_rolled_back(&app.status) => return step("revision", WhyState::Passes, format!("{serving} has the traffic")),
        (false, true) => format!("{serving} still has the traffic, {} does not yet", status.wanted),
        (false, false) => {
            format!("the traffic still goes to {serving}, which has no instance that is ready; {} does not have it yet", status.wanted)
        }
    };
    step("revision", WhyState::Warns, text)
}

fn instances(app: &AppView, asked: &WhySubject) -> Vec<WhyStep> {
    let asked = app.status.instances.iter().filter(|instance| matches(&instance.instance, asked));
    let steps = asked.map(|instance| {
        let state = match instance.phase {
            InstancePhase::Ready | InstancePhase::Stopped => WhyState::Passes,
            InstancePhase::Failed => WhyState::Blocks,
            // A message means that the start waits for something and needs intervention.
            InstancePhase::Starting if !instance.message.is_empty() => WhyState::Blocks,
            _ => WhyState::Warns,
        };
        let phase = format!("{:?}", instance.phase).to_lowercase();
        let why = if instance.message.is_empty() { String::new() } else { format!(": {}", instance.message) };
        let text = format!("{} of {} on {} is {phase}{why}", instance.instance, instance.revision, instance.node);
        WhyStep { code: instance.code.clone(), ..step("instance", state, text) }
    });
    steps.collect()
}

fn matches(instance: &InstanceId, asked: &WhySubject) -> bool {
    let component = asked.component.as_ref().is_none_or(|name| *name == instance.component.component);
    component && asked.ordinal.is_none_or(|ordinal| ordinal == instance.ordinal)
}

fn step(name: &str, state: WhyState, text: String) -> WhyStep {
    WhyStep { name: name.to_owned(), state, text, code: None, help: None }
}

/// The error code in the response, and the more precise one from the log, if any.
fn codes(line: &AccessLine) -> (Option<String>, String) {
    let exact = line.code.as_deref().filter(|code| Code::parse(code).is_some_and(Code::is_of_guest));
    let shown = match (exact, line.status) {
        (Some(_), 500) => Code::E0510,
        (Some(_), 504) => Code::E0505,
        _ => return (line.code.clone(), String::new()),
    };
    (Some(shown.into()), format!(", details: {}", exact.unwrap_or_default()))
}

/// The log query for `request`.
///
/// # Errors
/// E0408 for an invalid request id.
pub fn log_query(request: &str) -> Result<String, ErrorDetail> {
    let plain = request.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    if request.is_empty() || request.len() > REQUEST_ID_BYTES_MAX || !plain {
        return Err(ErrorDetail::new(Code::E0408, "this is not a request id", "take it from the `X-Request-Id` header of the response"));
    }
    Ok(format!("request={request}&access=true"))
}

pub fn of_request(request: &str, entries: &[LogEntry]) -> WhyAnswer {
    let mut steps = Vec::new();
    let (mut verdict, mut works) =
        (format!("no log lines for request {request}: it did not reach this cluster, or they were deleted"), false);
    for entry in entries {
        match entry {
            LogEntry::Access(line) => {
                let to = line.component.as_ref().map_or_else(|| "no component".to_owned(), ToString::to_string);
                let text = format!("{} {}{} to {to} was answered {}", line.method, line.host, line.path, line.status);
                works = line.outcome().cause().is_none() && line.code.is_none();
                let why = line.outcome().cause().map(|cause| format!("; it failed because {}", cause.clause())).unwrap_or_default();
                verdict = format!("{text} after {} ms{why}", line.duration_micros / 1_000);
                let state = if works { WhyState::Passes } else { WhyState::Blocks };
                let (code, details) = codes(line);
                steps.push(WhyStep { code, ..step("answer", state, text + &details) });
            }
            LogEntry::Line(line) => steps.push(step("log", WhyState::Warns, format!("{}: {}", line.component, line.text))),
            LogEntry::Absent { node, reason } => {
                steps.push(step("log", WhyState::Warns, format!("the log lines of {node} are missing: {reason}")))
            }
            LogEntry::Dropped { lines, .. } => steps.push(step("log", WhyState::Warns, format!("{lines} lines are missing"))),
        }
    }
    WhyAnswer { subject: format!("request {request}"), verdict, works, steps, component: None }
}

#[cfg(test)]
mod tests {
    use api::v1::{AppStatus, Condition, RolloutView};
    use model::id::Digest;
    use serde_json::{Value, json};

    use super::*;
    use crate::views::fixture::{deploy, state_view};

    fn app(serving: u64, instances: &Value, waits: &Value) -> (AppView, WhySubject) {
        let app = json!({"apiVersion": "shoal.dev/v1", "kind": "App", "spec": {},
            "metadata": {"name": "hello", "namespace": "default", "labels": {}, "annotations": {}, "protected": false},
            "status": {"createdAt": "2026-01-01T00:00:00.000Z", "wanted": 1, "serving": serving, "observedGeneration": 1, "conditions": [],
                "rollout": {"phase": "failed", "code": "E0309", "message": "the sandbox did not start"}, "components": [],
                "instances": instances, "waits": waits, "urls": [], "deleting": false}});
        let app: AppView = serde_json::from_value(app).expect("the shape of the API");
        let asked = WhySubject { app: app.id(), component: None, ordinal: None };
        (app, asked)
    }

    fn steps_text(serving: u64, instances: &Value, waits: &Value) -> String {
        let (app, asked) = app(serving, instances, waits);
        let answer = walk("hello", &app, &asked);
        answer.steps.iter().map(|step| format!("{} {:?} {}\n", step.name, step.state, step.text)).collect::<String>() + &answer.verdict
    }

    #[test]
    fn warns_when_component_is_at_its_maximum_scale() {
        let id: ComponentId = "hello/web".parse().expect("an id");
        let described = |min: u32, max: u32, wanted: u32| {
            let scale = ScaleV1::Auto { min, max, slots: 70, down_millis: 1, idle_millis: 1 };
            scale_step_for(&id, &scale, wanted, false, "; 140 requests at once").map(|step| (step.state, step.text))
        };
        let most = "hello/web has 6 instances, the maximum that its scale allows; 140 requests at once".to_owned();
        assert_eq!(described(1, 6, 6), Some((WhyState::Warns, most)));
        assert_eq!(described(1, 6, 5), Some((WhyState::Passes, "hello/web has 5 instances, of 1 to 6; 140 requests at once".to_owned())));
        assert_eq!(described(2, 2, 2), Some((WhyState::Passes, "hello/web has 2 instances, of 2 to 2; 140 requests at once".to_owned())));
    }

    #[test]
    fn reports_revision_without_ready_instances() {
        let failed = json!([{"instance": "hello/web.1", "revision": 1, "placement": 1, "node": "one", "wanted": "run", "phase": "failed",
            "since": "2026-01-01T00:00:00.000Z", "message": "no"}]);
        let waits = json!([{"instance": "hello/web.2", "reason": "waits for memory: needs 1Gi"}]);
        let text = steps_text(1, &failed, &waits);
        assert!(text.contains("revision Warns r1 has the traffic, but no instance that is ready\n"), "{text}");
        assert!(text.contains("waiting Blocks hello/web.2 waits for memory: needs 1Gi\n"), "{text}");
        assert!(text.ends_with("\nthe sandbox did not start"), "{text}");

        let stopping = json!([{"instance": "hello/web.1", "revision": 1, "placement": 1, "node": "one", "wanted": "stop",
            "phase": "draining", "since": "2026-01-01T00:00:00.000Z", "message": "`web` is scaled to 0"}]);
        let text = steps_text(1, &stopping, &json!([]));
        assert!(text.contains("revision Passes r1 has the traffic\n"), "{text}");
    }

    #[test]
    fn names_the_missing_secret() {
        let waiting = json!([{"instance": "hello/web.1", "revision": 1, "placement": 1, "node": "one", "wanted": "run", "phase": "starting",
            "since": "2026-01-01T00:00:00.000Z", "message": "waits for the secret `db` from a server"}]);
        let (app, asked) = app(1, &waiting, &json!([]));
        let app = AppView { status: AppStatus { rollout: done(), ..app.status }, ..app };
        let answer = walk("hello", &app, &asked);
        assert!(!answer.works);
        assert_eq!(answer.verdict, "hello/web.1 of r1 on one is starting: waits for the secret `db` from a server");
    }

    #[test]
    fn reports_what_blocks_deletion() {
        let (mut app, asked) = app(1, &json!([]), &json!([]));
        let message = "waits for b, silent since yesterday".to_owned();
        app.status.conditions.push(Condition { kind: "Deleting".to_owned(), status: true, reason: "NodeSilent".to_owned(), message });
        let answer = walk("hello", &app, &asked);
        assert_eq!((answer.works, answer.verdict.as_str()), (false, "is being deleted: waits for b, silent since yesterday"));
    }

    #[test]
    fn counts_instances_of_requested_component() {
        let state_view = state_view(&[deploy("hello", &format!("env: {{}}}}, api: {{source: \"{}\"", Digest::of(b"api")))]);
        let check = |subject: &str, expected: &str| {
            let (answer, _) = of_app(&state_view, subject, |_| Ok(())).expect("it is there");
            let rollout = answer.steps.iter().find(|step| step.name == "rollout").expect("a step");
            assert!(rollout.text.starts_with(expected), "{subject}: {}", rollout.text);
        };
        check("hello", "0 of 2 instances of r1 are ready; hello/api.1 waits");
        check("hello/web", "0 of 1 instances of r1 are ready; hello/web.1 waits");
    }

    fn done() -> RolloutView {
        RolloutView { phase: RolloutPhase::Done, code: None, message: "r1 serves".to_owned() }
    }

    /// `api` and `web` with this many instances, all ready.
    fn sized(api: u32, web: u32) -> AppView {
        let (mut app, _) = app(1, &json!([]), &json!([]));
        app.status.rollout = done();
        for (name, wanted) in [("api", api), ("web", web)] {
            let name: Name = name.parse().expect("a name");
            app.scale.insert(name.clone(), Scale::Fixed { instances: wanted });
            app.status.components.push(ComponentStatus {
                name,
                digest: Digest([0; 32]),
                wanted,
                ready: wanted,
                idle: false,
                failing: Vec::new(),
                failed_targets: Vec::new(),
            });
        }
        app
    }

    pub(super) fn asked(component: &str, ordinal: Option<u32>) -> WhySubject {
        WhySubject { ordinal, ..component.parse::<ComponentId>().expect("a component").into() }
    }

    #[test]
    fn names_command_that_starts_component_scaled_to_zero() {
        let whole = |app: &AppView| WhySubject { app: app.id(), component: None, ordinal: None };
        let check = |app: &AppView, asked: &WhySubject, expected: &str| {
            let answer = walk("it", app, asked);
            assert_eq!((answer.works, answer.verdict.as_str()), (true, expected));
        };
        let web = "hello/web is scaled to 0: `shoal scale hello/web=1` starts it";
        check(&sized(2, 0), &asked("hello/web", None), web);
        check(&sized(2, 0), &asked("hello/api", None), "it runs: r1 serves");
        check(&sized(2, 0), &whole(&sized(2, 0)), &format!("it runs: r1 serves; {web}"));
        check(&sized(0, 0), &whole(&sized(0, 0)), &format!("hello/api is scaled to 0: `shoal scale hello/api=1` starts it; {web}"));
        // Not scaled to 0: no node has joined.
        let mut unscaled = sized(2, 0);
        unscaled.scale.values_mut().for_each(|scale| *scale = Scale::PerNode);
        check(&unscaled, &asked("hello/web", None), "it runs: r1 serves");

        let id = "team/hello/web".parse().expect("an id");
        let step = scale_step_for(&id, &ScaleV1::Fixed { instances: 0 }, 0, false, "").expect("it has a scale");
        assert_eq!(step.help.as_deref(), Some("`shoal scale hello/web=1 -n team` starts it"));
    }

    #[test]
    fn failed_requests_warn_or_block_as_the_health_says() {
        for (level, works) in [("warning", true), ("critical", false)] {
            let mut app = sized(1, 1);
            let reason = json!({"subject": "requests", "level": level, "component": "web", "message": "it traps"});
            app.status.health =
                serde_json::from_value(json!({"status": "failing", "level": level, "reasons": [reason]})).expect("a health");
            let answer = walk("hello", &app, &WhySubject { app: app.id(), component: None, ordinal: None });
            assert_eq!((answer.works, answer.verdict.ends_with("it traps")), (works, true), "{}", answer.verdict);
        }
    }

    #[test]
    fn groups_instances_with_equal_pending_reason() {
        let mut app = sized(2, 10);
        let wait = |instance: &str, reason: &str, missing: Option<u32>| {
            let size = missing.map(|_| 10);
            Waiting {
                instance: instance.parse().expect("an instance"),
                reason: reason.to_owned(),
                cause: None,
                node: None,
                node_has_fault: None,
                missing,
                size,
            }
        };
        app.status.waits = vec![
            wait("hello/web.1", "waits for a to prepare it", None),
            wait("hello/web.2", "waits for a to prepare it", None),
            wait("hello/web.3", "waits for b to prepare it", None),
            wait("hello/web.8", "waits for memory: no node has 1Gi", Some(3)),
        ];
        let sentences = |ordinal| pending_instances(&app, &asked("hello/web", ordinal)).iter().map(Waiting::sentence).collect::<Vec<_>>();
        let memory = "3 of 10 instances of hello/web wait for memory: no node has 1Gi";
        let prepared = ["2 of 10 instances of hello/web wait for a to prepare it", "hello/web.3 waits for b to prepare it"];
        assert_eq!(sentences(None), [memory, prepared[0], prepared[1]]);
        assert_eq!(sentences(Some(10)), [memory], "the first without a node stands for the last");
        assert!(pending_instances(&app, &asked("hello/api", None)).is_empty());
    }
}
