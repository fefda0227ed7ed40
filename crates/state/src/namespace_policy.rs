//! Checks the spec of an app against the hosts, egress and interfaces that its namespace allows.

use std::fmt;

use model::{frozen::AppSpecV1, id::Name};

use crate::command::NamespacePolicy;

/// Allowed values listed in an error message.
const ALLOWED_SHOWN_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyViolation {
    /// The host of a route is not allowed.
    Host {
        host: String,
        /// The allowed hosts as text.
        allowed: String,
    },
    /// The policy does not cover an egress rule.
    Egress {
        rule: String,
        /// The allowed destinations as text.
        allowed: String,
    },
    /// An import is not allowed.
    Interface {
        name: String,
        /// The allowed interfaces as text.
        allowed: String,
    },
    /// All apps of the namespace together exceed the quota.
    Quota {
        unit: &'static str,
        /// The new total, in the units of a manifest.
        found: String,
        limit: String,
    },
}

impl fmt::Display for PolicyViolation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host { host, allowed } => write!(out, "the host `{host}` is not among those it may use: {allowed}"),
            Self::Egress { rule, allowed } => write!(out, "the destination `{rule}` is not within what it may reach: {allowed}"),
            Self::Interface { name, allowed } => write!(out, "the interface `{name}` is not among those it may import: {allowed}"),
            Self::Quota { unit, found, limit } => write!(out, "with it there are {found} {unit}, and its quota is {limit}"),
        }
    }
}

/// The first component that violates the policy, without the quota.
pub fn find_violation(policy: &NamespacePolicy, spec: &AppSpecV1) -> Option<(Name, PolicyViolation)> {
    spec.components.iter().find_map(|component| {
        let host = component.routes.iter().find(|route| !is_listed(&policy.hosts, |allowed| covers_host(allowed, &route.host)));
        let host =
            host.map(|route| PolicyViolation::Host { host: route.host.clone(), allowed: join_allowed(policy.hosts.iter().flatten()) });
        let rule = component
            .egress
            .iter()
            .find(|rule| policy.egress.as_ref().is_some_and(|wide| !wide.iter().any(|wider| rule.is_covered_by(wider))));
        let rule =
            rule.map(|rule| PolicyViolation::Egress { rule: rule.to_string(), allowed: join_allowed(policy.egress.iter().flatten()) });
        let import = component.imports.iter().find(|import| !is_listed(&policy.interfaces, |allowed| covers_interface(allowed, import)));
        let import = import
            .filter(|_| !crate::replay::has_site_marker(component))
            .map(|import| PolicyViolation::Interface { name: import.clone(), allowed: join_allowed(policy.interfaces.iter().flatten()) });
        host.or(rule).or(import).map(|violation| (component.name.clone(), violation))
    })
}

/// Lists the first values and the number of the others.
fn join_allowed(allowed: impl Iterator<Item = impl fmt::Display>) -> String {
    let mut all: Vec<String> = allowed.map(|one| one.to_string()).collect();
    let more = all.len().saturating_sub(ALLOWED_SHOWN_MAX);
    all.truncate(ALLOWED_SHOWN_MAX);
    match (all.is_empty(), more) {
        (true, _) => "none".to_owned(),
        (false, 0) => all.join(", "),
        (false, more) => format!("{} and {more} more", all.join(", ")),
    }
}

fn is_listed(list: &Option<Vec<String>>, covers: impl Fn(&str) -> bool) -> bool {
    list.as_ref().is_none_or(|allowed| allowed.iter().any(|allowed| covers(allowed)))
}

/// `*.a.test` covers `x.a.test`, `*.x.a.test` and itself, but not `a.test`.
pub(crate) fn covers_host(allowed: &str, host: &str) -> bool {
    let below = |suffix: &str| host.strip_suffix(suffix).and_then(|rest| rest.strip_suffix('.')).is_some_and(|rest| !rest.is_empty());
    allowed == host || allowed.strip_prefix("*.").is_some_and(below)
}

/// `wasi:keyvalue` covers every interface of the package, `wasi:keyvalue/store` every version of the interface.
fn covers_interface(allowed: &str, import: &str) -> bool {
    let (unversioned, _) = import.split_once('@').unwrap_or((import, ""));
    let package = unversioned.split('/').next().unwrap_or_default();
    allowed == import || allowed == unversioned || allowed == package
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_at_most_five_allowed_values() {
        for (count, expected) in [(0, "none"), (1, "h0"), (5, "h0, h1, h2, h3, h4"), (7, "h0, h1, h2, h3, h4 and 2 more")] {
            assert_eq!(join_allowed((0..count).map(|number| format!("h{number}"))), expected);
        }
    }

    #[test]
    fn wildcards_and_packages_cover_hosts_and_interfaces() {
        for (allowed, host, expected) in [
            ("a.test", "a.test", true),
            ("a.test", "x.a.test", false),
            ("*.a.test", "x.a.test", true),
            ("*.a.test", "*.a.test", true),
            ("*.a.test", "*.x.a.test", true),
            ("*.a.test", "a.test", false),
            ("*.a.test", "xa.test", false),
            ("x.a.test", "*.a.test", false),
        ] {
            assert_eq!(covers_host(allowed, host), expected, "{allowed} and {host}");
        }
        for (allowed, import, expected) in [
            ("wasi:keyvalue", "wasi:keyvalue/store@0.2.0-draft", true),
            ("wasi:keyvalue/store", "wasi:keyvalue/store@0.2.0-draft", true),
            ("wasi:keyvalue/store@0.2.0-draft", "wasi:keyvalue/store@0.2.0-draft", true),
            ("wasi:keyvalue/atomics", "wasi:keyvalue/store@0.2.0-draft", false),
            ("wasi:key", "wasi:keyvalue/store", false),
        ] {
            assert_eq!(covers_interface(allowed, import), expected, "{allowed} and {import}");
        }
    }
}
