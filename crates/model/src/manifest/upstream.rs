//! The rules and defaults of a component with `upstream`, which has no guest.

use std::collections::BTreeSet;

use super::{
    field_path::component_path,
    finding::{Check, Finding},
    places::Places,
};
use crate::{
    Code,
    app::{App, Component, Resources, Source},
    egress::{EgressRule, Scheme},
    object::Limits,
    problem::Problem,
    quantity::Bytes,
    syntax::tree::{Node, Value},
    upstream::{TARGETS_MAX, Upstream, UpstreamTarget, UpstreamTls},
};

/// The default of `maxBody`. Bodies are streamed, and the server has its own limit.
const MAX_BODY_DEFAULT: Bytes = Bytes(1 << 30);

/// The default of `maxInFlight`. A request holds no sandbox, and many requests are long streams.
const MAX_IN_FLIGHT_DEFAULT: u32 = 1024;

/// What an instance counts against `quota.memory`.
const INSTANCE_MEMORY: Bytes = Bytes(16 << 20);

/// Enough for about 30 certificates. Every revision stores the text.
const CA_BYTES_MAX: usize = 64 << 10;

const RUNS_ELSEWHERE: &str = "remove it: Shoal forwards requests to the server, and does not run it";

type IsSet = fn(&Component) -> bool;

/// The fields that only a guest uses.
const GUEST_FIELDS: [(&str, IsSet); 19] = [
    ("next", |component| component.next.is_some()),
    ("uses", |component| !component.uses.is_empty()),
    ("listen", |component| component.listen.is_some()),
    ("build", |component| component.build.is_some()),
    ("env", |component| !component.env.is_empty()),
    ("config", |component| !component.config.is_empty() || component.config_from.is_some()),
    ("secrets", |component| !component.secrets.is_empty()),
    ("args", |component| !component.args.is_empty()),
    ("files", |component| !component.files.is_empty()),
    ("volume", |component| component.volume.is_some()),
    ("reuse", |component| component.reuse.is_some()),
    ("links", |component| !component.links.is_empty()),
    ("egress", |component| !component.egress.is_empty()),
    ("spin", |component| component.spin.is_some()),
    ("resources.memory", |component| component.resources.memory != INSTANCE_MEMORY),
    ("resources.instanceMemory", |component| component.resources.instance_memory != INSTANCE_MEMORY),
    ("resources.reserve", |component| component.resources.reserve.is_some()),
    ("resources.cpu", |component| component.resources.cpu != Resources::default().cpu),
    ("resources.cpuTime", |component| component.resources.cpu_time != Resources::default().cpu_time),
];

/// Gives every route that ends at an upstream the default of an upstream. `written` has the components as the manifest writes them.
pub(super) fn fill_in_max_body(app: &mut App, written: &serde_json::Value) {
    let names: Vec<_> =
        app.spec.components.iter().filter(|(_, one)| app.behind(one).upstream.is_some()).map(|(name, _)| name.clone()).collect();
    for (name, component) in app.spec.components.iter_mut().filter(|(name, _)| names.contains(name)) {
        let is_omitted = |index: usize| written[name.as_str()]["routes"][index].get("maxBody").is_none();
        component
            .routes
            .iter_mut()
            .enumerate()
            .filter(|(index, _)| is_omitted(*index))
            .for_each(|(_, route)| route.max_body = MAX_BODY_DEFAULT);
    }
}

/// `limits` as they apply to an upstream: only the limits of requests can be chosen.
pub(super) fn limits(limits: &Limits) -> Limits {
    Limits {
        memory: Some(INSTANCE_MEMORY),
        instance_memory: Some(INSTANCE_MEMORY),
        max_in_flight: limits.max_in_flight.or(Some(MAX_IN_FLIGHT_DEFAULT)),
        queue_length: limits.queue_length,
        queue_wait: limits.queue_wait,
        timeout: limits.timeout,
        ..Limits::default()
    }
}

/// Removes from a copy of `spec.defaults` the fields that are meant for the guests of the app.
pub(super) fn remove_guest_defaults(defaults: &mut Node) {
    for path in GUEST_FIELDS.map(|(path, _)| path).into_iter().chain(["source"]) {
        let (parent, key) = match path.split_once('.') {
            Some((parent, key)) => (defaults.get_mut(parent), key),
            None => (Some(&mut *defaults), path),
        };
        if let Some(Node { value: Value::Map(entries), .. }) = parent {
            entries.retain(|entry| entry.key != key);
        }
    }
}

/// Refuses the fields of a guest that the manifest has, but that leave no trace in the canonical form.
pub(super) fn written_guest_fields(app: &App, places: &Places) -> Vec<Finding> {
    let mut check = Check::default();
    for (name, component) in app.spec.components.iter().filter(|(_, component)| component.upstream.is_some()) {
        for (field, is_set) in GUEST_FIELDS {
            if !is_set(component) && places.is_written(&component_path(name.as_str(), field)) {
                check.guest_field(name.as_str(), field);
            }
        }
    }
    check.findings
}

impl Check {
    pub(super) fn upstream(&mut self, name: &str, component: &Component) {
        let Some(upstream) = &component.upstream else { return };
        if component.source != Source::Absent {
            let problem = Problem::new(Code::E0112, format!("`source` and `upstream` of component `{name}` are mutually exclusive"));
            return self.add_key(problem.help("keep one of them"), component_path(name, "upstream"));
        }
        for (field, _) in GUEST_FIELDS.iter().filter(|(_, is_set)| is_set(component)) {
            self.guest_field(name, field);
        }
        for (index, route) in component.routes.iter().enumerate() {
            if route.websocket {
                self.unused_field(name, &format!("routes[{index}].websocket"), "remove it: WebSockets always pass through to an upstream");
            }
            if route.hash_by.is_some() {
                let help = "remove it: it chooses an instance, and every instance uses all targets";
                self.unused_field(name, &format!("routes[{index}].hashBy"), help);
            }
        }
        self.targets(name, &upstream.targets);
        self.upstream_tls(name, upstream);
    }

    fn guest_field(&mut self, name: &str, field: &str) {
        let help = match field {
            "egress" => "remove it: an upstream may reach exactly its targets",
            "links" => "remove it: the server reaches components through their routes",
            _ => RUNS_ELSEWHERE,
        };
        self.unused_field(name, field, help);
    }

    fn unused_field(&mut self, name: &str, field: &str, help: &str) {
        let problem = Problem::new(Code::E0112, format!("component `{name}` is an upstream, so `{field}` would have no effect"));
        self.add_key(problem.label("not for an upstream").help(help), component_path(name, field));
    }

    fn targets(&mut self, name: &str, targets: &[UpstreamTarget]) {
        let path = component_path(name, "upstream.targets");
        if !(1..=TARGETS_MAX).contains(&targets.len()) {
            let problem = Problem::new(Code::E0106, format!("the upstream of component `{name}` has {} targets", targets.len()));
            self.add(problem.help(format!("list 1 to {TARGETS_MAX} targets; a name may resolve to several servers")), path.clone());
        }
        let mut seen = BTreeSet::new();
        if let Some(target) = targets.iter().find(|target| !seen.insert(*target)) {
            let problem = Problem::new(Code::E0104, format!("component `{name}` lists the target {target} twice"));
            self.add(problem.help("list it once: targets have no weights"), path);
        }
    }

    fn upstream_tls(&mut self, name: &str, Upstream { targets, tls, .. }: &Upstream) {
        let mut invalid = |field: &str, fault: &str, help: &str| {
            let problem = Problem::new(Code::E0106, format!("`{field}` of component `{name}` {fault}"));
            self.add_key(problem.label("invalid").help(help), component_path(name, field));
        };
        if *tls != UpstreamTls::default() && !targets.is_empty() && !targets.iter().any(UpstreamTarget::is_https) {
            invalid("upstream.tls", "would have no effect: no target uses TLS", "start the targets with https://, or remove it");
        }
        let ca_fault = tls.ca.as_deref().and_then(|ca| match ca {
            _ if ca.contains("PRIVATE KEY-----") => Some("contains a private key"),
            _ if !ca.contains("-----BEGIN CERTIFICATE-----") => Some("contains no certificate"),
            _ => (ca.len() > CA_BYTES_MAX).then_some("is larger than 64 KiB"),
        });
        if let Some(fault) = ca_fault {
            invalid("upstream.tls.ca", fault, "write   ca: |   and below it the PEM text of the CA's certificate");
        }
        if tls.server_name.as_deref().is_some_and(|host| host.contains('[') || EgressRule::allowing(Scheme::Https, host, 443).is_none()) {
            invalid("upstream.tls.serverName", "is not a host name", "write a name of the certificate, without scheme and port");
        }
    }
}
