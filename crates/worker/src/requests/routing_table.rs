//! Builds the routing table of this node's gateway: the assigned routes and the instances that are ready here. The
//! gateway adds the instances of other nodes (`assignment/endpoints.rs`).

use std::{collections::BTreeSet, sync::Arc};

use api::node::{AssignedProgram, AssignedRoute};
use gateway::{Credentials, Endpoint, Instances, Policy, RouteRule, RoutingTable, TableBuilder, TableError};
use model::{id::ComponentId, policy::KeySource};

use crate::{
    assignment::{
        next_step::PlacementState,
        secrets::SecretStore,
        state::{AssignmentState, ProgramKey},
    },
    requests::issuers::Issuers,
};

/// What the gateway needs beside the assignment.
pub struct GatewayFeed {
    pub issuers: Issuers,
    /// `--trusted-proxies` replaces the list of the Cluster.
    pub has_own_proxies: bool,
}

impl GatewayFeed {
    /// Gives `gateway` the trusted proxies of `state`, and returns its table.
    pub fn table(&mut self, gateway: &gateway::Handle, state: &AssignmentState, secrets: &SecretStore) -> Arc<RoutingTable> {
        if !self.has_own_proxies {
            gateway.set_trusted_proxies(state.cluster().trusted_proxies.iter().filter_map(|text| model::cluster::network(text)).collect());
        }
        self.issuers.set(&state.apps().values().flat_map(|part| part.all_routes()).filter_map(issuer).collect());
        let credentials = |route: &AssignedRoute| match (issuer(route), &route.api_keys) {
            (Some(issuer), _) => self.issuers.keys(&issuer).map(Credentials::Issuer),
            (None, keys) => secrets.api_keys(&route.component.app, keys.as_ref()?).map(Credentials::ApiKeys),
        };
        let (table, rejected) = build_table(state, |route| credentials(route).unwrap_or_default());
        for error in rejected {
            tracing::error!(error = %error, "cannot publish a route");
        }
        table
    }
}

fn issuer(route: &AssignedRoute) -> Option<KeySource> {
    Some(route.policy.auth.as_ref()?.jwt.as_ref()?.key_source())
}

/// The table for `state`, and the invalid routes. Routes without a ready instance here stay in it: their requests go to
/// other nodes or wait.
fn build_table(state: &AssignmentState, credentials: impl Fn(&AssignedRoute) -> Credentials) -> (Arc<RoutingTable>, Vec<TableError>) {
    let mut builder = TableBuilder::new();
    let mut rejected = Vec::new();
    for (app, part) in state.apps() {
        part.release.iter().for_each(|release| builder.release(app, release.rule.clone()));
        part.programs.iter().for_each(|program| builder.instances(instances(state, program)));
        rejected.extend(part.all_routes().filter_map(|route| builder.route(rule(route, &credentials)).err()));
    }
    if let Some(thumbprint) = &state.cluster().acme_thumbprint {
        let routes = state.apps().values().flat_map(|part| part.all_routes());
        builder.acme(thumbprint, routes.filter(|route| route.acme).map(|route| route.host.clone()));
    }
    // The app behind a link may have no program on this node.
    let programs = || state.apps().values().flat_map(|part| &part.programs);
    // Messages and cron triggers reach their components like calls over a link.
    let consumers = programs().filter(|program| program.trigger.is_some() || program.has_cron).map(|program| &program.component);
    let linked: BTreeSet<&ComponentId> = programs().flat_map(|program| program.links.values()).chain(consumers).collect();
    for component in linked {
        let Some(part) = state.apps().get(&component.app) else { continue };
        match &part.release {
            Some(release) => [release.rule.old, release.rule.new].into_iter().for_each(|revision| builder.link(component, revision)),
            None => part.serving.into_iter().for_each(|revision| builder.link(component, revision)),
        }
    }
    (builder.build(), rejected)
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

fn rule(route: &AssignedRoute, credentials: impl Fn(&AssignedRoute) -> Credentials) -> RouteRule {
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
        https: route.https,
        policy: if route.policy.is_empty() { None } else { policy() },
    }
}

#[cfg(test)]
mod tests {
    use api::node::{Assignment, Wanted};
    use model::id::PlacementId;

    use super::*;
    use crate::fixtures::{assignment, place, route};

    fn endpoints(table: &RoutingTable) -> Vec<String> {
        let each = |instances: &Instances| {
            instances
                .endpoints
                .iter()
                .map(|endpoint| format!("{}.{}@{}", instances.component, endpoint.ordinal, instances.revision))
                .collect()
        };
        table.instances().iter().flat_map(|instances| -> Vec<String> { each(instances) }).collect()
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
        let (table, rejected) = build_table(&state, |_| Credentials::Missing);
        assert_eq!(rejected, []);
        assert_eq!(endpoints(&table), ["hello/web.1@r1", "hello/web.2@r2"]);
        let knows = |app: &str| table.has_host(&format!("{app}.localhost"));
        assert!(knows("hello") && knows("other") && knows("elsewhere") && !knows("gone"));
    }

    #[test]
    fn rejects_invalid_route_and_keeps_the_others() {
        let mut state = AssignmentState::default();
        let routes = vec![route("not a host", "hello/web", 1), route("hello.localhost", "hello/web", 1)];
        state.accept(Assignment { routes, ..assignment(1, vec![]) }.into()).unwrap();
        let (table, rejected) = build_table(&state, |_| Credentials::Missing);
        assert_eq!(rejected.len(), 1);
        assert!(table.has_host("hello.localhost"));
    }

    #[test]
    fn table_is_empty_before_first_assignment() {
        assert_eq!(build_table(&AssignmentState::default(), |_| Credentials::Missing).0.instances().len(), 0);
    }
}
