//! The schema that a node needs for a component. Admission and placement both ask [`requirements`].

use std::borrow::Cow;

use model::{
    app::{Component, RouteTls},
    frozen::{ComponentSpecV1, Frozen},
    limits::CPU_UNBOOKED_MAX,
    reuse::ReuseMode,
};

use crate::{
    State,
    command::{
        ALLOW_HEADERS_SCHEMA, BOOKING_SCHEMA, CONTENT_ENCODING_SCHEMA, CRON_SCHEMA, EDGE_SCHEMA, EGRESS_LIMIT_SCHEMA, KEEP_RUNNING_SCHEMA,
        LINKS_SCHEMA, PLACEMENT_SCHEMA, REBALANCE_SCHEMA, REGIONS_SCHEMA, ROUTE_OPTIONS_SCHEMA, SCHEDULING_SCHEMA, SITE_FILES_SCHEMA,
        SOURCES_SCHEMA, STORE_SCHEMA, UPSTREAM_SCHEMA, VOLUME_SCHEMA,
    },
};

/// How far a requirement is enforced. Each level includes the levels before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Enforcement {
    /// The app is refused while the cluster has an older node.
    Admission,
    /// An older node that joins later, or is downgraded, gets no instance.
    Placement,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    /// The path within the component.
    pub field: Cow<'static, str>,
    pub schema: u32,
    pub enforcement: Enforcement,
}

/// What only admission knows about a component.
#[derive(Debug, Clone, Copy)]
pub struct Submitted<'a> {
    pub component: &'a Component,
    pub is_site: bool,
    pub is_javascript_of_wasi_03: bool,
}

/// A field, its schema, and whether it is used.
type StoredFeature = (&'static str, u32, Enforcement, fn(&Frozen, &ComponentSpecV1) -> bool);
type SubmittedFeature = (&'static str, u32, fn(&Submitted<'_>) -> bool);

const STORED: [StoredFeature; 4] = [
    ("volume", VOLUME_SCHEMA, Enforcement::Placement, |frozen, spec| frozen.volume(&spec.name).is_some()),
    ("upstream", UPSTREAM_SCHEMA, Enforcement::Placement, |_, spec| spec.is_upstream()),
    ("reuse.keepRunning", KEEP_RUNNING_SCHEMA, Enforcement::Placement, |frozen, spec| frozen.keeps_running(&spec.name)),
    ("files", SITE_FILES_SCHEMA, Enforcement::Placement, |_, spec| spec.has_site_files()),
];

const SUBMITTED: &[SubmittedFeature] = &[
    ("links", LINKS_SCHEMA, |one| !one.component.links.is_empty()),
    ("health", PLACEMENT_SCHEMA, |one| one.component.health.is_some()),
    ("placement", PLACEMENT_SCHEMA, |one| !one.component.placement.node_selector.is_empty()),
    ("placement.rebalance", REBALANCE_SCHEMA, |one| one.component.placement.rebalance.is_some()),
    ("placement.spread", SCHEDULING_SCHEMA, |one| one.component.placement.spread.is_some()),
    ("placement.affinity", SCHEDULING_SCHEMA, |one| !one.component.placement.affinity.is_empty()),
    ("placement.antiAffinity", SCHEDULING_SCHEMA, |one| !one.component.placement.anti_affinity.is_empty()),
    ("placement.tolerations", SCHEDULING_SCHEMA, |one| !one.component.placement.tolerations.is_empty()),
    ("placement.priority", SCHEDULING_SCHEMA, |one| one.component.placement.priority > 0),
    ("resources.cpu", SCHEDULING_SCHEMA, |one| one.component.resources.cpu != CPU_UNBOOKED_MAX),
    ("spin", SOURCES_SCHEMA, |one| one.component.spin.is_some()),
    ("links.store", STORE_SCHEMA, |one| !one.component.links.store.is_empty()),
    ("links.queue", STORE_SCHEMA, |one| !one.component.links.queue.is_empty()),
    ("triggers.cron", CRON_SCHEMA, |one| !one.component.cron_triggers().is_empty()),
    ("triggers", STORE_SCHEMA, |one| one.component.triggers.is_some()),
    ("egress.allow", STORE_SCHEMA, |one| one.component.egress.allows_tcp()),
    ("egress.maxInFlight", EGRESS_LIMIT_SCHEMA, |one| one.component.egress.max_in_flight.is_some()),
    ("resources.reserve", BOOKING_SCHEMA, |one| one.component.resources.reserve.is_some()),
    ("placement.regions", REGIONS_SCHEMA, |one| one.component.placement.regions.is_some()),
    ("links.store.reads", REGIONS_SCHEMA, |one| one.component.links.store.values().any(|link| link.reads.is_some())),
    // An older node refuses the field even if it is false.
    ("reuse.keepRunning", KEEP_RUNNING_SCHEMA, |one| one.component.reuse.as_ref().is_some_and(|reuse| reuse.keep_running.is_some())),
    ("routes.allowHeaders", ALLOW_HEADERS_SCHEMA, |one| one.component.routes.iter().any(|route| !route.allow_headers.is_empty())),
    ("routes.responseHeaders.content-encoding", CONTENT_ENCODING_SCHEMA, |one| {
        one.component.routes.iter().any(|route| route.response_headers.contains_key("content-encoding"))
    }),
    ("source", EDGE_SCHEMA, |one| one.is_site),
    // An older node would keep each sandbox busy after its response.
    ("reuse", BOOKING_SCHEMA, |one| {
        one.is_javascript_of_wasi_03 && one.component.reuse.as_ref().is_some_and(|reuse| reuse.mode == Some(ReuseMode::Serial))
    }),
];

/// Everything in the component `spec` that needs a schema. Requirements that only admission enforces need `submitted`.
pub fn requirements<'a>(
    frozen: &'a Frozen,
    spec: &'a ComponentSpecV1,
    submitted: Option<Submitted<'a>>,
) -> impl Iterator<Item = Requirement> + 'a {
    let stored = STORED.iter().filter(|(.., is_used)| is_used(frozen, spec));
    let stored = stored.map(|&(field, schema, enforcement, _)| Requirement { field: field.into(), schema, enforcement });
    let submitted = submitted.into_iter().flat_map(|one| {
        let fields = SUBMITTED.iter().filter(move |(.., is_used)| is_used(&one)).map(|&(field, schema, _)| (field.into(), schema));
        route_fields(one.component).chain(fields)
    });
    stored.chain(submitted.map(|(field, schema)| Requirement { field, schema, enforcement: Enforcement::Admission }))
}

/// The highest schema that the component `spec` of a stored revision needs at the level `enforcement`.
pub fn required_schema(frozen: &Frozen, spec: &ComponentSpecV1, enforcement: Enforcement) -> u32 {
    requirements(frozen, spec, None).filter(|one| one.enforcement >= enforcement).map(|one| one.schema).max().unwrap_or(0)
}

/// Whether a node is too old for an instance of any app.
pub fn excludes_any_node(state: &State) -> bool {
    if STORED.iter().all(|(_, schema, ..)| state.node_below(*schema).is_none()) {
        return false;
    }
    let mut revisions = state.apps().flat_map(|app| app.reachable_revisions().filter_map(|number| state.revision(&app.id, number)));
    revisions.any(|revision| {
        let mut schemas =
            revision.frozen.spec.components.iter().map(|spec| required_schema(&revision.frozen, spec, Enforcement::Placement));
        schemas.any(|schema| state.node_below(schema).is_some())
    })
}

/// All fields outside of routes with their schemas, for the manual.
pub fn fields() -> impl Iterator<Item = (&'static str, u32)> {
    SUBMITTED.iter().map(|&(field, schema, _)| (field, schema)).chain(STORED.iter().map(|&(field, schema, ..)| (field, schema)))
}

fn route_fields(component: &Component) -> impl Iterator<Item = (Cow<'static, str>, u32)> {
    component.routes.iter().enumerate().flat_map(|(index, route)| {
        let policy = route.policy().fields().chain((route.tls == Some(RouteTls::Auto)).then_some("tls")).next().map(str::to_owned);
        let fields =
            policy.map(|field| (field, EDGE_SCHEMA)).into_iter().chain(route.newer_field().map(|field| (field, ROUTE_OPTIONS_SCHEMA)));
        fields.map(move |(field, schema)| (format!("routes[{index}].{field}").into(), schema))
    })
}
