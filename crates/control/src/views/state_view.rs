//! Apps, instances and nodes as the API shows them, from the state and the last reports.

pub mod instances;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::{
    node::{Phase, Wanted},
    v1::{
        API_VERSION, AppStatus, AppView, CertificateView, ComponentStatus, Condition, EventView, InstancePhase, InstanceView,
        NodeAvailability, NodeState, NodeView, RolloutPhase, RolloutView, WaitCause, Waiting,
    },
};
use model::{
    app::{App, Https, Route},
    id::{AppId, ComponentId, Generation, InstanceId, Name, NodeId, Timestamp},
    object::Limits,
    quantity::{Bytes, CpuMillis},
    scale::Scale,
};
use scheduler::{
    ObservedState,
    pending::{PendingCause, PendingReason},
};
use state::{AppRecord, Event, EventKind, NodeRecord, Placement, Rollout, SecretRecord, State, command::Availability};

use crate::views::{
    app_cache::AppCache,
    deletion,
    failed_auth::FailedAuth,
    health::{self, messages::TopicLookup, requests::ReportedFailures},
    jobs, release,
    reports::WorkerReports,
    targets,
};

/// The certificate of a `tls` Secret, if it can be opened.
pub type CertificateLookup = dyn Fn(&SecretRecord) -> Option<CertificateView> + Send + Sync;

/// The input of all views, read at one moment.
pub struct StateView {
    pub state: State,
    pub observed: ObservedState,
    pub reports: WorkerReports,
    /// What the sandboxes of each node hold, in bytes.
    pub used_memory: std::collections::BTreeMap<model::id::NodeId, u64>,
    pub now: Timestamp,
    pub apps: Arc<AppCache>,
    /// For URLs.
    pub gateway_port: u16,
    /// For `https://` URLs. `None` if the gateway has no TLS.
    pub https_port: Option<u16>,
    pub certificate: Arc<CertificateLookup>,
    pub topics: Arc<TopicLookup>,
}

impl StateView {
    /// `None` if the app does not exist or this version cannot read it.
    pub fn app(&self, id: &AppId) -> Option<AppView> {
        self.view(self.state.app(id)?, &ReportedFailures::of(&self.state, &self.reports, self.now))
    }

    /// As [`Self::app`] for a list: the reports of all nodes are read once.
    pub fn app_viewer(&self) -> impl Fn(&AppRecord) -> Option<AppView> {
        let failing = ReportedFailures::of(&self.state, &self.reports, self.now);
        move |record| self.view(record, &failing)
    }

    fn view(&self, record: &AppRecord, failing: &ReportedFailures<'_>) -> Option<AppView> {
        let mut app = App::clone(self.parsed(record)?.as_ref());
        let (mut scale, is_job) = (BTreeMap::new(), app.spec.job.is_some());
        for (name, component) in &mut app.spec.components {
            let shown = record.scale.get(name).map_or(Scale::PerNode, |scale| scale.shown(component.resources.max_in_flight));
            // An idle component has an instance that answers. A size of 0 would stop it when this output is applied.
            let size = record.scaled_replicas(name.as_str()).filter(|size| *size != 1 && !record.is_idle(name) && !is_job);
            component.scale = size.map_or(Scale::Unset, |instances| Scale::Fixed { instances });
            scale.insert(name.clone(), shown);
        }
        app.metadata.protected = record.protected;
        app.metadata.resource_version = Some(record.version);
        let spec = serde_json::to_value(&app.spec).expect("a spec has string keys only");
        let api_version = API_VERSION.to_owned();
        let kind = app.kind().to_string();
        let limits = self.state.namespace(&record.id.namespace).map(|namespace| Limits::of_text(&namespace.limits)).unwrap_or_default();
        Some(AppView { api_version, kind, spec, scale, limits, status: self.status(record, &app, failing), metadata: app.metadata })
    }

    /// The desired revision of `record`, if this version can read it.
    pub fn parsed(&self, record: &AppRecord) -> Option<Arc<App>> {
        self.apps.get(self.state.revision(&record.id, record.wanted)?)
    }

    fn status(&self, record: &AppRecord, app: &App, failing: &ReportedFailures<'_>) -> AppStatus {
        let placements: Vec<_> = self.state.placements_of(&record.id).collect();
        let instances = self.instances(placements.iter().copied().filter(|one| !record.is_standby(one)));
        let mut components = components(record, app, &instances, |name| self.desired_instances(record, name));
        let mut failed_targets = targets::failures(&self.state, &self.reports, record, self.now);
        for component in &mut components {
            component.failed_targets = failed_targets.remove(&component.name).unwrap_or_default();
            component.failing = failing.failing_nodes(&record.id.component(component.name.clone()), record.created_at, self.now);
        }
        let waits: Vec<_> = self.pending_instances(&record.id, &placements);
        let urls = self.urls(app);
        let release = release::view(&self.state, &self.observed, record, urls.first().map(String::as_str));
        let mut rollout = rollout(record, &components, &waits);
        rollout.message.extend(FailedAuth::of(&self.state, record, |revision| self.apps.get(revision)).map(FailedAuth::describe));
        if let Some(release) = release.as_ref().filter(|release| record.is_switching() && (waits.is_empty() || release.paused)) {
            rollout.message.clone_from(&release.message);
        }
        let mut conditions = conditions(record, &rollout, &instances);
        conditions.extend(record.is_deleting.then(|| deletion::condition(&self.state, &self.reports, self.now, &record.id)));
        let mut status = AppStatus {
            health: None,
            job: jobs::status(&self.state, record, &waits, self.now),
            created_at: record.created_at.into(),
            wanted: record.wanted,
            serving: record.serving,
            observed_generation: self.observed_generation(&placements),
            routed: self.is_routed(record, &placements),
            conditions,
            rollout,
            release,
            components,
            instances,
            omitted_instances: None,
            waits,
            urls,
            still_calls: self.earlier_callees(record),
            deleting: record.is_deleting,
        };
        if app.spec.job.is_none() {
            let observed = [failing.reasons(&record.id, &status), health::messages::reasons(&self.state, app, &*self.topics)].concat();
            status.health = Some(health::assess(app, &status, observed, self.now));
        }
        status
    }

    fn earlier_callees(&self, record: &AppRecord) -> Vec<AppId> {
        let earlier = record.reachable_revisions().filter(|number| *number != record.wanted);
        let revisions = earlier.filter_map(|number| self.state.revision(&record.id, number));
        let mut callees = BTreeSet::new();
        for app in revisions.filter(|revision| revision.frozen.has_links()).filter_map(|revision| self.apps.get(revision)) {
            let links = app.spec.components.values().flat_map(|component| component.links.http.values());
            callees.extend(links.map(|link| link.to.of(&record.id).app).filter(|to| *to != record.id));
        }
        callees.into_iter().collect()
    }

    fn desired_instances(&self, record: &AppRecord, component: &Name) -> usize {
        let revision = self.state.revision(&record.id, record.wanted);
        revision.map_or(0, |revision| scheduler::desired_instances(&self.state, &self.observed, record, revision, component))
    }

    /// The pending instances of `app`. A reason from the worker replaces that of the scheduler.
    fn pending_instances(&self, app: &AppId, placements: &[&Placement]) -> Vec<Waiting> {
        let named = placements.iter().filter_map(|placement| match self.live_phase(placement) {
            Some(Phase::Waiting { message }) => Some((&placement.instance, message)),
            _ => None,
        });
        let named: BTreeMap<_, _> = named.collect();
        let blocked: BTreeMap<_, _> = placements.iter().filter_map(|one| Some((&one.instance, self.wait_for_faulty_node(one)?))).collect();
        let waits = scheduler::pending_reasons(&self.state, &self.observed, app).into_iter().map(|(instance, reason)| {
            if let Some(wait) = blocked.get(&instance) {
                return wait.clone();
            }
            let named = named.get(&instance).filter(|_| matches!(reason, PendingReason::Preparing { .. }));
            let wait = waiting(instance, &reason);
            Waiting { reason: named.map_or(wait.reason, |message| (*message).clone()), ..wait }
        });
        waits.collect()
    }

    /// With the cause of a silent node: clients of all releases know that a rollout does not wait for that.
    fn wait_for_faulty_node(&self, placement: &Placement) -> Option<Waiting> {
        let is_blocked = placement.should_run() && scheduler::faults::is_blocked(&self.state, &self.observed, placement);
        let reason = format!("waits for {}", self.describe_fault(placement).filter(|_| is_blocked)?);
        let node = self.state.node(placement.node)?.name.clone();
        Some(Waiting { reason, node_has_fault: Some(true), ..waiting(placement.instance.clone(), &PendingReason::SilentNode { node }) })
    }

    /// `NODE: REASON`, if a fault of its node keeps `placement` from serving.
    pub(crate) fn describe_fault(&self, placement: &Placement) -> Option<String> {
        scheduler::faults::affecting(&self.observed, placement)?;
        Some(format!("{}: {}", self.state.node(placement.node)?.name, self.observed.faults.get(&placement.node)?.message))
    }

    /// The phase in the last report.
    fn live_phase(&self, placement: &Placement) -> Option<&Phase> {
        self.reports.last.get(&placement.node)?.phases.get(&placement.id)
    }

    /// The last resize by the autoscaler, while its event is kept.
    pub fn last_resize(&self, component: &ComponentId) -> Option<EventView> {
        let object = component.to_string();
        let created_at = self.state.app(&component.app)?.created_at;
        let resized = |event: &&Event| event.at >= created_at && event.kind == EventKind::AppScaled && event.object == object;
        self.state.events_after(0).filter(resized).last().map(event)
    }

    /// The lowest generation among the workers of `placements`.
    fn observed_generation(&self, placements: &[&Placement]) -> Generation {
        let nodes = placements.iter().map(|placement| placement.node);
        let generations = nodes.map(|node| self.reports.last.get(&node).map_or(Generation(0), |seen| seen.generation));
        generations.min().unwrap_or(Generation(self.state.index().0))
    }

    /// Whether every worker with instances of the app routes to the serving revision and no longer serves an earlier
    /// one. Silent workers are skipped; those that have not reported yet are not.
    fn is_routed(&self, record: &AppRecord, placements: &[&Placement]) -> bool {
        let Some(serving) = record.serving else { return false };
        let mut speaking = placements.iter().filter(|placement| self.reports.node_state(placement.node, self.now) != NodeState::Silent);
        speaking.all(|placement| {
            let seen = self.reports.last.get(&placement.node).filter(|seen| seen.generation.0 >= record.serving_since.0);
            let is_kept = record.is_standby(placement) || self.state.serves_links(record, placement);
            let is_current = placement.revision >= serving || is_kept;
            seen.is_some_and(|seen| is_current || seen.phases.get(&placement.id) != Some(&Phase::Ready))
        })
    }

    /// The URLs of the desired revision of `id`.
    pub fn urls_of(&self, id: &AppId) -> Vec<String> {
        let parsed = self.state.app(id).and_then(|record| self.parsed(record));
        parsed.map(|app| self.urls(&app)).unwrap_or_default()
    }

    /// The URLs of `app`, its primary one first.
    fn urls(&self, app: &App) -> Vec<String> {
        let url = |route: &Route| {
            let redirects =
                route.is_tls_only() || route.https() == Https::Redirect && !crate::acme::serves_plain(&self.state, &app.id(), route);
            let (scheme, usual, port) = match self.https_port.filter(|_| redirects) {
                Some(port) => ("https", 443, port),
                None => ("http", 80, self.gateway_port),
            };
            let port = if port == usual { String::new() } else { format!(":{port}") };
            format!("{scheme}://{}{port}{}", route.host, route.path)
        };
        routes(app).into_iter().map(url).collect()
    }

    /// Whether `node` is quiet and not yet silent.
    fn is_quiet(&self, node: NodeId) -> bool {
        self.observed.quiet.contains(&node) && self.reports.node_state(node, self.now) == NodeState::Ready
    }

    pub fn node(&self, node: &NodeRecord) -> NodeView {
        self.node_with(node, self.state.placements_on(node.id).filter(|placement| self.state.is_standby(placement)).count())
    }

    /// As [`Self::node`] for a list: reads only the placements of apps with a standby.
    pub fn node_viewer(&self) -> impl Fn(&NodeRecord) -> NodeView {
        let mut standbys: BTreeMap<NodeId, usize> = BTreeMap::new();
        for app in self.state.apps().filter(|app| app.standby().is_some()) {
            self.state.placements_of(&app.id).filter(|one| app.is_standby(one)).for_each(|one| *standbys.entry(one.node).or_default() += 1);
        }
        move |node| self.node_with(node, standbys.get(&node.id).copied().unwrap_or_default())
    }

    fn node_fault(&self, node: &NodeRecord) -> Option<api::v1::NodeFaultView> {
        match crate::version_gate::unsupported_node(&self.state, &node.name, &node.release, node.schema) {
            Some(problem) => Some(api::v1::NodeFaultView { kind: "outdated".to_owned(), message: problem.message, help: problem.help }),
            None => self.observed.faults.get(&node.id).map(|fault| api::v1::NodeFaultView::new(fault.kind, fault.message.clone())),
        }
    }

    fn node_with(&self, node: &NodeRecord, standbys: usize) -> NodeView {
        let seen = self.reports.last.get(&node.id);
        NodeView {
            id: node.id,
            name: node.name.clone(),
            state: self.reports.worker_state(node, self.now),
            last_report_at: seen.map(|seen| seen.at.into()),
            worker_pid: seen.map(|seen| seen.pid),
            memory: Bytes(scheduler::capacity::offered_memory(&self.state, node)),
            memory_booked: Bytes(self.state.booked_memory(node.id)),
            memory_used: self.used_memory.get(&node.id).copied().map(Bytes),
            memory_limits: Some(Bytes(self.state.memory_limits(node.id))),
            cpu: CpuMillis(node.cpu_millis),
            cpu_booked: CpuMillis(u32::try_from(self.state.booked_cpu_millis(node.id)).unwrap_or(u32::MAX)),
            instances: self.state.placement_count(node.id) - standbys,
            availability: match node.availability {
                Availability::Active => NodeAvailability::Active,
                Availability::Cordoned => NodeAvailability::Cordoned,
                Availability::Drained => NodeAvailability::Drained,
            },
            leaving: seen.is_some_and(|seen| seen.leaving),
            version: node.release.clone(),
            labels: labels(node),
            fault: self.node_fault(node),
            quiet: self.is_quiet(node.id),
            silent_together: self.observed.mass_silence && self.observed.silent.contains(&node.id),
        }
    }
}

/// Zone and region are listed only if they are set.
fn labels(node: &NodeRecord) -> BTreeMap<String, String> {
    let places = ["zone", "region"].into_iter().filter_map(|key| Some((key.to_owned(), node.label(key)?.clone())));
    let mut labels: BTreeMap<_, _> = places.filter(|(_, value)| !value.is_empty()).collect();
    labels.extend(node.labels.clone());
    labels
}

/// Commands show the first route as the app's address: prefers the host or component with the app's name, and puts
/// wildcards and deeper paths last.
fn routes(app: &App) -> Vec<&Route> {
    let own = app.metadata.name.as_str();
    let components = app.spec.components.iter();
    let mut routes: Vec<_> = components.flat_map(|(name, component)| component.routes.iter().map(move |route| (name, route))).collect();
    routes.sort_by_key(|(name, route)| {
        let is_own = route.host.split('.').next() == Some(own) || name.as_str() == own;
        (route.host.starts_with('*'), !is_own, route.path != "/")
    });
    routes.into_iter().map(|(_, route)| route).collect()
}

pub fn event(event: &Event) -> EventView {
    EventView {
        sequence: event.sequence,
        at: event.at.into(),
        kind: event.kind.as_str().to_owned(),
        object: event.object.clone(),
        message: event.message.clone(),
    }
}

pub fn waiting(instance: InstanceId, reason: &PendingReason) -> Waiting {
    let mut node = None;
    let mut missing = None;
    let mut size = None;
    let cause = match reason {
        PendingReason::Node | PendingReason::AllCordoned | PendingReason::Labels { .. } | PendingReason::Rule(_) => WaitCause::Node,
        PendingReason::Priority(_) => WaitCause::Priority,
        PendingReason::Cpu { node: name, .. } => {
            node = Some(name.clone());
            WaitCause::Cpu
        }
        PendingReason::Memory { node: name, .. } => {
            node = Some(name.clone());
            WaitCause::Memory
        }
        PendingReason::InstanceLimit { node: name, .. } => {
            node = Some(name.clone());
            WaitCause::Places
        }
        PendingReason::SilentNode { node: name } => {
            node = Some(name.clone());
            WaitCause::SilentNode
        }
        PendingReason::Preparing { node: name } => {
            node = Some(name.clone());
            WaitCause::Preparation
        }
        PendingReason::Volume(_) => WaitCause::Preparation,
        PendingReason::Failed { .. } => WaitCause::Failure,
        PendingReason::Quota { .. } => WaitCause::Quota,
        PendingReason::Instances { missing: waiting, size: all, cause, .. } => {
            (missing, size) = (Some(*waiting), Some(*all));
            match cause {
                PendingCause::Node | PendingCause::AllCordoned | PendingCause::Labels { .. } | PendingCause::Rule(_) => WaitCause::Node,
                PendingCause::Cpu { .. } => WaitCause::Cpu,
                PendingCause::Priority(_) => WaitCause::Priority,
                PendingCause::Report { .. } => WaitCause::Preparation,
                PendingCause::Memory { .. } => WaitCause::Memory,
                PendingCause::InstanceLimit { .. } => WaitCause::Places,
            }
        }
    };
    let node_has_fault = (cause == WaitCause::SilentNode).then_some(false);
    Waiting { instance, reason: reason.to_string(), cause: Some(cause), node, node_has_fault, missing, size }
}

fn components(record: &AppRecord, app: &App, instances: &[InstanceView], desired: impl Fn(&Name) -> usize) -> Vec<ComponentStatus> {
    let mut ready: BTreeMap<&Name, u32> = BTreeMap::new();
    for instance in instances {
        if instance.phase == InstancePhase::Ready && instance.wanted == Wanted::Run && instance.revision == record.wanted {
            *ready.entry(&instance.instance.component.component).or_default() += 1;
        }
    }
    let components = app.spec.components.iter();
    let status = components.filter_map(|(name, component)| {
        let digest = component.digest()?;
        let idle = record.is_idle(name);
        let wanted = u32::try_from(desired(name)).unwrap_or(u32::MAX);
        // Instances on a node that no longer reports run beside their replacements.
        let ready = ready.get(name).copied().unwrap_or(0).min(wanted);
        Some(ComponentStatus { name: name.clone(), digest, wanted, ready, idle, failing: Vec::new(), failed_targets: Vec::new() })
    });
    status.collect()
}

pub(crate) fn rollout(record: &AppRecord, components: &[ComponentStatus], waits: &[Waiting]) -> RolloutView {
    let (ready, wanted) = totals(components);
    match &record.rollout {
        Rollout::Progressing => {
            let first = waits.first().map(|wait| format!("; {}", wait.sentence())).unwrap_or_default();
            let message = format!("{ready} of {wanted} instances of {} are ready{first}", record.wanted);
            RolloutView { phase: RolloutPhase::Progressing, code: None, message }
        }
        Rollout::Done => {
            let message = format!("{} serves, {ready} of {wanted} instances are ready", record.wanted);
            RolloutView { phase: RolloutPhase::Done, code: None, message }
        }
        Rollout::Failed { code, message } => {
            RolloutView { phase: RolloutPhase::Failed, code: Some(code.clone()), message: message.clone() }
        }
    }
}

fn totals(components: &[ComponentStatus]) -> (u32, u32) {
    components.iter().fold((0, 0), |(ready, wanted), component| {
        (u32::saturating_add(ready, component.ready), u32::saturating_add(wanted, component.wanted))
    })
}

fn conditions(record: &AppRecord, rollout: &RolloutView, instances: &[InstanceView]) -> Vec<Condition> {
    // The revision with the traffic counts, even during a rollout or after a failed one.
    let serves = |instance: &&InstanceView| record.routed_revision() == Some(instance.revision) && instance.wanted == Wanted::Run;
    let wanted = instances.iter().filter(serves).count();
    let ready = instances.iter().filter(serves).filter(|instance| instance.phase == InstancePhase::Ready).count();
    let condition =
        |kind: &str, status, reason: &str, message: String| Condition { kind: kind.to_owned(), status, reason: reason.to_owned(), message };
    let serving = record.routed_revision().map_or_else(|| "nothing serves".to_owned(), |serving| format!("{serving} serves"));
    let reason = if ready == wanted && ready > 0 { "AllReady" } else { "NotAllReady" };
    let mut conditions = vec![condition("Available", record.routed_revision().is_some() && ready > 0, reason, serving)];
    let (progressing, reason) = match rollout.phase {
        RolloutPhase::Progressing => (true, "Progressing"),
        RolloutPhase::Done => (false, "Done"),
        RolloutPhase::Failed => (false, "Failed"),
    };
    conditions.push(condition("Progressing", progressing, reason, rollout.message.clone()));
    conditions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::fixture;

    #[test]
    fn lists_own_url_first() {
        let first = |name: &str, components: &str| {
            let digest = model::id::Digest::of(b"code");
            let components = components.replace("SOURCE", &format!("source: \"{digest}\""));
            let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{{components}}}}}\n");
            let documents = model::manifest::parse(&text, "app.yaml", &BTreeMap::new()).expect("a manifest");
            let Some(model::manifest::Document::App(app)) = documents.into_iter().next() else { panic!("one app") };
            routes(&app).first().map(|route| format!("{}{}", route.host, route.path))
        };
        let two = "hello: {SOURCE, routes: [{host: hello.localhost}]}, orders: {SOURCE, routes: [{host: orders.localhost}]}";
        assert_eq!(first("orders", two).as_deref(), Some("orders.localhost/"));
        assert_eq!(first("shop", two).as_deref(), Some("hello.localhost/"));
        let paths = "api: {SOURCE, routes: [{host: a.test, path: /api}]}, web: {SOURCE, routes: [{host: '*.a.test'}, {host: a.test}]}";
        assert_eq!(first("shop", paths).as_deref(), Some("a.test/"));
    }

    #[test]
    fn ready_instances_do_not_exceed_desired_ones() {
        let view = fixture::state_view(&[fixture::deploy("hello", "env: {}")]);
        let record = view.state.apps().next().expect("one app");
        let app = view.parsed(record).expect("a manifest");
        let placement = view.state.placements_of(&record.id).next().expect("one instance");
        let ready = InstanceView { phase: InstancePhase::Ready, ..view.instance(placement) };
        let found = components(record, &app, &[ready.clone(), ready], |_| 1);
        assert_eq!((found[0].ready, found[0].wanted), (1, 1));
    }
}
