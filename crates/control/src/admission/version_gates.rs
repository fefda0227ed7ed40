//! Everything that admission refuses with E0414 while an older program is in the cluster. The page of that error is
//! generated from these tables.

use model::{app::Component, limits::CPU_UNBOOKED_MAX};
use state::{
    NodeRecord, State,
    command::{
        BOOKING_SCHEMA, CRON_SCHEMA, EDGE_SCHEMA, JOB_SCHEMA, KEEP_RUNNING_SCHEMA, LEDGER_SCHEMA, LINKS_SCHEMA, LOGIN_SCHEMA,
        PLACEMENT_SCHEMA, PROVIDER_SCHEMA, REBALANCE_SCHEMA, REGIONS_SCHEMA, RELEASE_SCHEMA, ROUTE_OPTIONS_SCHEMA, SCALE_SCHEMA,
        SCHEDULING_SCHEMA, SITE_FILES_SCHEMA, SOURCES_SCHEMA, STORE_SCHEMA, UPSTREAM_SCHEMA,
    },
};

use crate::admission::objects::LIMITS_SCHEMA;

/// Which programs must read which schema.
#[derive(Debug, Clone, Copy)]
pub struct VersionGate {
    scope: Scope,
    schema: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Servers,
    Nodes,
}

macro_rules! gates {
    ($($name:ident: $scope:ident, $schema:ident, $what:literal;)+) => {
        $(#[doc = $what] pub const $name: VersionGate = VersionGate { scope: Scope::$scope, schema: $schema };)+
        #[cfg(test)]
        const DESCRIBED: &[(VersionGate, &str)] = &[$(($name, $what)),+];
    };
}

gates! {
    NAMESPACE_LIMITS: Servers, LIMITS_SCHEMA, "`limits` of a Namespace";
    AVAILABILITY: Servers, LINKS_SCHEMA, "`shoal node drain`, `cordon` and `uncordon`";
    DATA: Servers, STORE_SCHEMA, "Stores and Queues";
    STEERING: Servers, RELEASE_SCHEMA, "`shoal rollout promote`, `pause`, `resume` and `abort`";
    SCALE: Nodes, SCALE_SCHEMA, "`scale` and `shoal scale`";
    ROLLOUT: Nodes, RELEASE_SCHEMA, "`rollout` of an app";
    ROUTE_POLICY: Nodes, EDGE_SCHEMA, "policies, `websocket` and `tls: auto` of a route";
    SITE: Nodes, EDGE_SCHEMA, "a site";
    SITE_FILES: Nodes, SITE_FILES_SCHEMA, "`files` of a site that are given by digest";
    CLUSTER: Nodes, EDGE_SCHEMA, "the Cluster";
    SIGNATURES: Nodes, SOURCES_SCHEMA, "`signatures` of the Cluster";
    LOGINS: Servers, LOGIN_SCHEMA, "`logins` of the Cluster";
    NAMESPACE_CPU: Nodes, SCHEDULING_SCHEMA, "`limits.cpu` of a Namespace";
    JOB: Nodes, JOB_SCHEMA, "Jobs";
    PROVIDER: Nodes, PROVIDER_SCHEMA, "`provider` of a Store or a Queue";
    DATABASE_URL: Servers, LEDGER_SCHEMA, "several hosts, `verify-ca` and parameters other than `sslmode` in `provider.url`";
    ROUTE_OPTIONS: Nodes, ROUTE_OPTIONS_SCHEMA, "`parameters` of a route, and `cookie`, `jwksUri` and `otherAudiences` of `auth.jwt`";
    SERIAL_JAVASCRIPT: Nodes, BOOKING_SCHEMA, "`reuse` with the mode `serial` for JavaScript of WASI 0.3";
    UNKNOWN_DATA: Servers, LEDGER_SCHEMA, "`shoal store discard`, and `adopt` of unknown data";
    VOTES: Servers, REGIONS_SCHEMA, "`shoal member demote` and `spread`";
}

type IsSet = fn(&Component) -> bool;

/// Fields of a component that every node must read.
const COMPONENT_FIELDS: &[(&str, u32, IsSet)] = &[
    ("upstream", UPSTREAM_SCHEMA, |component| component.upstream.is_some()),
    ("links", LINKS_SCHEMA, |component| !component.links.is_empty()),
    ("health", PLACEMENT_SCHEMA, |component| component.health.is_some()),
    ("placement", PLACEMENT_SCHEMA, |component| !component.placement.node_selector.is_empty()),
    ("placement.rebalance", REBALANCE_SCHEMA, |component| component.placement.rebalance.is_some()),
    ("placement.spread", SCHEDULING_SCHEMA, |component| component.placement.spread.is_some()),
    ("placement.affinity", SCHEDULING_SCHEMA, |component| !component.placement.affinity.is_empty()),
    ("placement.antiAffinity", SCHEDULING_SCHEMA, |component| !component.placement.anti_affinity.is_empty()),
    ("placement.tolerations", SCHEDULING_SCHEMA, |component| !component.placement.tolerations.is_empty()),
    ("placement.priority", SCHEDULING_SCHEMA, |component| component.placement.priority > 0),
    ("resources.cpu", SCHEDULING_SCHEMA, |component| component.resources.cpu != CPU_UNBOOKED_MAX),
    ("spin", SOURCES_SCHEMA, |component| component.spin.is_some()),
    ("links.store", STORE_SCHEMA, |component| !component.links.store.is_empty()),
    ("links.queue", STORE_SCHEMA, |component| !component.links.queue.is_empty()),
    ("triggers.cron", CRON_SCHEMA, |component| !component.cron_triggers().is_empty()),
    ("triggers", STORE_SCHEMA, |component| component.triggers.is_some()),
    ("egress.allow", STORE_SCHEMA, |component| component.egress.allows_tcp()),
    ("resources.reserve", BOOKING_SCHEMA, |component| component.resources.reserve.is_some()),
    ("placement.regions", REGIONS_SCHEMA, |component| component.placement.regions.is_some()),
    ("links.store.reads", REGIONS_SCHEMA, |component| component.links.store.values().any(|link| link.reads.is_some())),
    ("reuse.keepRunning", KEEP_RUNNING_SCHEMA, |component| component.reuse.as_ref().is_some_and(|reuse| reuse.keep_running.is_some())),
];

impl VersionGate {
    /// The first node that is too old.
    pub fn older_node(self, state: &State) -> Option<&NodeRecord> {
        match self.scope {
            Scope::Servers => state.servers().find(|server| server.schema < self.schema),
            Scope::Nodes => state.node_below(self.schema),
        }
    }
}

/// The gated fields that `component` sets.
pub(crate) fn of_component(component: &Component) -> impl Iterator<Item = (&'static str, VersionGate)> {
    let set = COMPONENT_FIELDS.iter().filter(|(_, _, is_set)| is_set(component));
    set.map(|&(field, schema, _)| (field, VersionGate { scope: Scope::Nodes, schema }))
}

#[cfg(test)]
mod tests {
    use state::command::SCHEMA;

    use super::*;

    #[test]
    fn the_page_of_the_error_lists_every_gate() {
        let mut gates: Vec<_> = DESCRIBED.iter().map(|(gate, what)| (gate.scope, gate.schema, (*what).to_owned())).collect();
        for (field, schema, _) in COMPONENT_FIELDS {
            let part = if *field == "egress.allow" { "`tcp://` rules in " } else { "" };
            gates.push((Scope::Nodes, *schema, format!("{part}`{field}`")));
        }
        let mut table = "| release | on every | field or command |\n|---|---|---|\n".to_owned();
        for (release, schemas) in [("0.1", 1..=9), ("0.2", 10..=15), ("0.3", 16..=16), ("0.4", 17..=17), ("0.5", 18..=SCHEMA)] {
            for (scope, word) in [(Scope::Servers, "server"), (Scope::Nodes, "node")] {
                let row = gates.iter().filter(|(of, schema, _)| *of == scope && schemas.contains(schema));
                let row: Vec<&str> = row.map(|(.., what)| what.as_str()).collect();
                if !row.is_empty() {
                    table += &format!("| {release} | {word} | {} |\n", row.join("; "));
                }
            }
        }
        test_support::check_section("reference/errors/E0414.md", "What needs which release", &table);
    }
}
