//! Keeps the routing table of this node's gateway: the assigned routes and the instances that are ready here. It replaces the apps that
//! have changed, and reads no other. The gateway adds the instances of other nodes (`assignment/endpoints.rs`).

use std::{collections::BTreeSet, sync::Arc};

use api::node::{AssignedProgram, AssignedRoute};
use gateway::{Credentials, Endpoint, Instances, Policy, RouteRule, RoutingTable, TableBuilder};
use model::{
    app::Https,
    id::{AppId, ComponentId},
    policy::KeySource,
};

use crate::{
    assignment::{
        counts::Counts,
        next_step::PlacementState,
        secrets::SecretStore,
        state::{AppAssignment, AssignmentState, ProgramKey},
    },
    requests::issuers::Issuers,
    settings::PrivacyExceptions,
};

/// Makes each table from the one before.
pub struct GatewayFeed {
    issuers: Issuers,
    /// `--trusted-proxies` replaces the list of the Cluster.
    has_own_proxies: bool,
    exceptions: PrivacyExceptions,
    table: Arc<RoutingTable>,
    /// What `table` was made of.
    state: AssignmentState,
    key_sources: Counts<KeySource>,
    /// The components that programs of this node call. Their app may have no program here.
    linked: Counts<ComponentId>,
}

impl GatewayFeed {
    pub fn new(issuers: Issuers, has_own_proxies: bool, exceptions: PrivacyExceptions) -> Self {
        Self {
            issuers,
            has_own_proxies,
            exceptions,
            table: Arc::default(),
            state: AssignmentState::default(),
            key_sources: Counts::default(),
            linked: Counts::default(),
        }
    }

    pub fn set_trusted_proxies(&self, gateway: &gateway::Handle, state: &AssignmentState) {
        if !self.has_own_proxies {
            gateway.set_trusted_proxies(state.cluster().trusted_proxies.iter().filter_map(|text| model::cluster::network(text)).collect());
        }
    }

    /// The table for `state`, unless the last one still holds.
    pub fn next_table(&mut self, state: &AssignmentState, secrets: &SecretStore) -> Option<Arc<RoutingTable>> {
        let mut changed = state.apps_changed_since(&self.state);
        if changed.is_empty() && state.cluster() == self.state.cluster() {
            return None;
        }
        let earlier = std::mem::replace(&mut self.state, state.clone());
        self.follow_issuers(&changed, &earlier);
        let relinked = self.linked.replace(parts(&earlier, &changed).flat_map(callees), parts(state, &changed).flat_map(callees));
        changed.extend(relinked.into_iter().map(|component| component.app));
        let mut builder = TableBuilder::changing(self.table.clone());
        builder.acme_account(state.cluster().acme_thumbprint.clone());
        for app in &changed {
            builder.clear(app);
            state.apps().get(app).inspect(|part| self.add_app(&mut builder, app, part, secrets));
        }
        self.table = builder.build();
        Some(self.table.clone())
    }

    fn follow_issuers(&mut self, changed: &BTreeSet<AppId>, earlier: &AssignmentState) {
        let [before, now] =
            [earlier, &self.state].map(|state| parts(state, changed).flat_map(AppAssignment::all_routes).filter_map(issuer));
        if !self.key_sources.replace(before, now).is_empty() {
            self.issuers.set(&self.key_sources.keys().cloned().collect());
        }
    }

    /// Routes without a ready instance here are in the table too: their requests go to other nodes or wait.
    fn add_app(&self, builder: &mut TableBuilder, app: &AppId, part: &AppAssignment, secrets: &SecretStore) {
        part.release.iter().for_each(|release| builder.release(app, release.rule.clone()));
        part.programs.iter().for_each(|program| builder.instances(instances(&self.state, program)));
        let credentials = |route: &AssignedRoute| match (issuer(route), &route.api_keys) {
            (Some(issuer), _) => self.issuers.keys(&issuer).map(Credentials::Issuer),
            (None, keys) => secrets.api_keys(app, keys.as_ref()?).map(Credentials::ApiKeys),
        };
        for route in part.all_routes() {
            if let Err(error) = builder.route(rule(route, self.exceptions, |route| credentials(route).unwrap_or_default())) {
                tracing::error!(error = %error, "cannot publish a route");
            }
            if route.acme {
                builder.acme_host(app, route.host.clone());
            }
        }
        if !part.middleware.is_empty() {
            builder.middleware_changes(app, part.middleware.clone());
        }
        for link in &part.pinned_links {
            let is_upstream = part.upstreams.contains(&(link.to.clone(), link.revision));
            builder.pinned_link(link.from, &app.component(link.to.clone()), link.revision, is_upstream);
        }
        let first = ProgramKey::first_of(app).component;
        let mut linked: BTreeSet<ComponentId> = self.linked.keys_from(&first).take_while(|one| one.app == *app).cloned().collect();
        let renamed = part.middleware.renamed.iter().filter(|(earlier, _)| linked.contains(&app.component((*earlier).clone())));
        linked.extend(renamed.map(|(_, now)| app.component(now.clone())).collect::<Vec<_>>());
        for component in &linked {
            let link = |revision| {
                if part.upstreams.contains(&(component.component.clone(), revision)) {
                    builder.upstream_link(component, revision);
                } else {
                    builder.link(component, revision);
                }
            };
            match &part.release {
                Some(release) => [release.rule.old, release.rule.new].into_iter().for_each(link),
                None => part.serving.into_iter().for_each(link),
            }
        }
    }
}

fn parts<'a>(state: &'a AssignmentState, apps: &'a BTreeSet<AppId>) -> impl Iterator<Item = &'a AppAssignment> {
    apps.iter().filter_map(|app| state.apps().get(app)).map(Arc::as_ref)
}

/// Messages and cron triggers reach their components like calls over a link.
fn callees(part: &AppAssignment) -> impl Iterator<Item = ComponentId> {
    let triggered = part.programs.iter().filter(|program| program.trigger.is_some() || program.has_cron).map(|program| &program.component);
    part.programs.iter().flat_map(|program| program.links.values()).chain(triggered).cloned()
}

fn issuer(route: &AssignedRoute) -> Option<KeySource> {
    Some(route.policy.auth.as_ref()?.jwt.as_ref()?.key_source())
}

fn instances(state: &AssignmentState, program: &AssignedProgram) -> Instances {
    let key = ProgramKey::of(program);
    let placements = state.placements_of_program(&key).into_iter().filter_map(|id| state.placements().get(&id));
    let ready = placements.filter(|local| local.state == PlacementState::Ready);
    let endpoints = ready.map(|local| Endpoint { ordinal: local.ordinal, capacity: program.resources.max_in_flight });
    Instances {
        endpoints: endpoints.collect(),
        component: key.component,
        revision: key.revision,
        queue_length: program.resources.queue_length,
        queue_wait: program.resources.queue_wait.duration(),
    }
}

fn rule(route: &AssignedRoute, exceptions: PrivacyExceptions, credentials: impl Fn(&AssignedRoute) -> Credentials) -> RouteRule {
    let mut privacy = route.privacy.clone();
    privacy.is_local &= !exceptions.public_localhost;
    privacy.is_tls_only &= !exceptions.plain_http;
    let policy = || {
        let name = serde_json::json!([route.component.app, route.host, route.path, route.exact, route.methods, route.headers]);
        Policy::new(&route.policy, &name.to_string(), credentials(route))
    };
    RouteRule {
        component: route.component.clone(),
        revision: route.revision,
        host: route.host.clone(),
        path: route.path.clone(),
        exact: route.exact,
        parameters: route.parameters,
        methods: route.methods.clone(),
        headers: route.headers.iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
        rewrite: route.rewrite.clone(),
        timeout: route.timeout.duration(),
        idle_timeout: route.idle_timeout.duration(),
        max_body_bytes: route.max_body.0,
        https: if privacy.is_tls_only { Https::Redirect } else { route.https },
        privacy,
        policy: if route.policy.is_empty() { None } else { policy() },
        site: route.site.clone(),
        is_upstream: route.upstream,
        listens: route.listens,
        behind: route.behind.clone(),
        targets: route.targets.clone(),
    }
}

#[cfg(test)]
mod tests {
    use api::node::{Assignment, Wanted};
    use model::id::PlacementId;

    use super::*;
    use crate::fixtures::{assignment, history, place, route};

    fn feed() -> GatewayFeed {
        GatewayFeed::new(Issuers::new("no issuers".into(), Arc::new(|_| Ok(()))), false, PrivacyExceptions::default())
    }

    fn whole_table(state: &AssignmentState) -> Arc<RoutingTable> {
        feed().next_table(state, &SecretStore::default()).unwrap_or_default()
    }

    fn endpoints(table: &RoutingTable, apps: &[&str]) -> Vec<String> {
        let instances = apps.iter().flat_map(|app| table.instances(&app.parse().unwrap()));
        instances.flat_map(|of| of.endpoints.iter().map(move |one| format!("{}.{}@{}", of.component, one.ordinal, of.revision))).collect()
    }

    proptest::proptest! {
        #[test]
        fn an_updated_table_equals_one_that_is_built_whole(history in history()) {
            let (mut feed, mut state) = (feed(), AssignmentState::default());
            for step in history {
                step.apply(&mut state);
                if step.is_seen {
                    feed.next_table(&state, &SecretStore::default());
                    assert_eq!(feed.table, whole_table(&state));
                }
            }
        }
    }

    #[test]
    fn a_change_leaves_other_apps_as_they_are() {
        let (mut feed, mut state) = (feed(), AssignmentState::default());
        state.accept(assignment(1, vec![place("hello/web", 1, 1, Wanted::Run), place("other/web", 1, 2, Wanted::Run)]).into()).unwrap();
        let first = feed.next_table(&state, &SecretStore::default()).unwrap();
        state.set_state(PlacementId(1), PlacementState::Starting);
        assert_eq!(feed.next_table(&state, &SecretStore::default()), None);
        state.set_state(PlacementId(1), PlacementState::Ready);
        let second = feed.next_table(&state, &SecretStore::default()).unwrap();
        let is_shared = |app: &str| std::ptr::eq(first.instances(&app.parse().unwrap()), second.instances(&app.parse().unwrap()));
        assert!(is_shared("other") && !is_shared("hello"));
    }

    #[test]
    fn routes_only_to_ready_instances_and_keeps_all_routes() {
        let mut state = AssignmentState::default();
        let programs = vec![
            place("hello/web", 1, 1, Wanted::Run),
            place("hello/web", 2, 2, Wanted::Run),
            place("other/web", 1, 3, Wanted::Run),
            place("gone/web", 1, 4, Wanted::Stop),
            place("ill/web", 1, 5, Wanted::Run),
        ];
        let routes = vec![
            route("hello.localhost", "hello/web", 1),
            route("other.localhost", "other/web", 1),
            route("elsewhere.localhost", "elsewhere/web", 1),
        ];
        state.accept(Assignment { routes, ..assignment(1, programs) }.into()).unwrap();
        state.set_state(PlacementId(1), PlacementState::Ready);
        state.set_state(PlacementId(2), PlacementState::Ready);
        state.set_state(PlacementId(3), PlacementState::Started);
        state.set_state(PlacementId(4), PlacementState::Draining);
        state.set_state(PlacementId(5), PlacementState::Unhealthy { message: "waits".into() });
        let table = whole_table(&state);
        assert_eq!(endpoints(&table, &["hello", "other", "gone", "ill"]), ["hello/web.1@r1", "hello/web.2@r2"]);
        let knows = |app: &str| table.has_host(&format!("{app}.localhost"));
        assert!(knows("hello") && knows("other") && knows("elsewhere") && !knows("gone"));
    }

    #[test]
    fn rejects_invalid_route_and_keeps_the_others() {
        let mut state = AssignmentState::default();
        let routes = vec![route("not a host", "hello/web", 1), route("hello.localhost", "hello/web", 1)];
        state.accept(Assignment { routes, ..assignment(1, vec![]) }.into()).unwrap();
        assert!(whole_table(&state).has_host("hello.localhost"));
    }
}
