//! The commands and objects that admission refuses with E0414 while an older program is in the cluster. The page of that error is
//! generated from this table and from the requirements of components.

use state::{
    NodeRecord, State,
    command::{
        EDGE_SCHEMA, JOB_SCHEMA, LEDGER_SCHEMA, LIMITS_SCHEMA, LINKS_SCHEMA, LOGIN_SCHEMA, LONE_ROLLBACK_SCHEMA, PROVIDER_SCHEMA,
        REGIONS_SCHEMA, RELEASE_SCHEMA, SCALE_SCHEMA, SCHEDULING_SCHEMA, SOURCES_SCHEMA, STORAGE_LIMIT_SCHEMA, STORE_SCHEMA, VOLUME_SCHEMA,
    },
};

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
    CLUSTER: Nodes, EDGE_SCHEMA, "the Cluster";
    SIGNATURES: Nodes, SOURCES_SCHEMA, "`signatures` of the Cluster";
    LOGINS: Servers, LOGIN_SCHEMA, "`logins` of the Cluster";
    NAMESPACE_CPU: Nodes, SCHEDULING_SCHEMA, "`limits.cpu` of a Namespace";
    JOB: Nodes, JOB_SCHEMA, "Jobs";
    PROVIDER: Nodes, PROVIDER_SCHEMA, "`provider` of a Store or a Queue";
    DATABASE_URL: Servers, LEDGER_SCHEMA, "several hosts, `verify-ca` and parameters other than `sslmode` in `provider.url`";
    UNKNOWN_DATA: Servers, LEDGER_SCHEMA, "`shoal store discard`, and `adopt` of unknown data";
    VOTES: Servers, REGIONS_SCHEMA, "`shoal member demote` and `spread`";
    VOLUME: Nodes, VOLUME_SCHEMA, "Volumes";
    STORAGE_LIMIT: Servers, STORAGE_LIMIT_SCHEMA, "`storage` of the Cluster";
    LONE_ROLLBACK: Nodes, LONE_ROLLBACK_SCHEMA, "`reuse.keepRunning` without `rollout.autoRollback: false`";
}

impl VersionGate {
    /// The first node that is too old.
    pub fn older_node(self, state: &State) -> Option<&NodeRecord> {
        match self.scope {
            Scope::Servers => state.servers().find(|server| server.schema < self.schema),
            Scope::Nodes => state.node_below(self.schema),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use state::{
        command::{ROUTE_OPTIONS_SCHEMA, SCHEMA},
        older_nodes::requirements,
    };

    use super::*;

    #[test]
    fn the_page_of_the_error_lists_every_gate() {
        let mut gates: Vec<_> = DESCRIBED.iter().map(|(gate, what)| (gate.scope, gate.schema, (*what).to_owned())).collect();
        gates.push((Scope::Nodes, EDGE_SCHEMA, "policies, `websocket` and `tls: auto` of a route".to_owned()));
        let options = "`parameters` of a route, and `cookie`, `jwksUri` and `otherAudiences` of `auth.jwt`";
        gates.push((Scope::Nodes, ROUTE_OPTIONS_SCHEMA, options.to_owned()));
        for (field, schema) in requirements::fields().collect::<BTreeSet<_>>() {
            let what = match field {
                "egress.allow" => "`tcp://` rules in `egress.allow`".to_owned(),
                "files" => "`files` of a site that are given by digest".to_owned(),
                "reuse" => "`reuse` with the mode `serial` for JavaScript of WASI 0.3".to_owned(),
                "source" => "a site".to_owned(),
                field => format!("`{field}`"),
            };
            gates.push((Scope::Nodes, schema, what));
        }
        let mut table = "| release | on every | field or command |\n|---|---|---|\n".to_owned();
        let releases = [("0.1", 1..=9), ("0.2", 10..=15), ("0.3", 16..=16), ("0.4", 17..=17), ("0.5", 18..=18), ("0.6", 19..=SCHEMA)];
        for (release, schemas) in releases {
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
