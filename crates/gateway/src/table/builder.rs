//! Builds a routing table, and refuses rules that no request can match.

use std::{collections::HashMap, sync::Arc, time::Duration};

use http::{HeaderName, HeaderValue, Method, uri::PathAndQuery};
use model::{
    app::Https,
    id::{AppId, ComponentId, RevisionNumber},
    path,
    release::ReleaseRule,
};

use super::{HostRoutes, Instances, Route, RouteRule, RoutingTable, TableError, TableRelease, issuer_of};
use crate::{
    host,
    limits::{LINK_TIMEOUT, UNLISTED_QUEUE_LENGTH, UNLISTED_QUEUE_WAIT},
};

/// Builds a [`RoutingTable`].
#[derive(Debug, Default)]
pub struct TableBuilder {
    table: RoutingTable,
    targets: HashMap<(ComponentId, RevisionNumber), usize>,
}

impl TableBuilder {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or replaces the instances of a component at a revision.
    pub fn instances(&mut self, instances: Instances) {
        let target = self.target(&instances.component, instances.revision);
        self.table.instances[target] = instances;
    }

    /// Adds a route. A component without [`Instances`] is served by other nodes, with the queue settings of
    /// [`crate::RemoteEndpoints`]; until those arrive its requests wait in a queue of the default size.
    ///
    /// Fails when host, path, method or header cannot occur in a request; the table then stays unchanged.
    pub fn route(&mut self, mut rule: RouteRule) -> Result<(), TableError> {
        let component = || rule.component.clone();
        let is_uri = |path: &str| PathAndQuery::try_from(path).is_ok_and(|parsed| parsed.as_str() == path && parsed.query().is_none());
        let is_path = |path: &str| path::is_normal(path) && is_uri(path);
        for path in std::iter::once(&rule.path).chain(&rule.rewrite) {
            if !is_path(path) {
                return Err(TableError::Path { component: component(), path: path.clone() });
            }
        }
        let method = |text: &String| {
            Method::from_bytes(text.as_bytes()).map_err(|_| TableError::Method { component: component(), method: text.clone() })
        };
        let mut methods = rule.methods.iter().map(method).collect::<Result<Vec<_>, _>>()?;
        // RFC 9110, section 9.3.2.
        if methods.contains(&Method::GET) && !methods.contains(&Method::HEAD) {
            methods.push(Method::HEAD);
        }
        let header = |(name, value): &(String, String)| {
            let wrong = || TableError::Header { component: component(), header: name.clone() };
            Ok((HeaderName::from_bytes(name.as_bytes()).map_err(|_| wrong())?, HeaderValue::from_str(value).map_err(|_| wrong())?))
        };
        let headers = rule.headers.iter().map(header).collect::<Result<Vec<_>, _>>()?;
        rule.host.make_ascii_lowercase();
        if !host::is_pattern(&rule.host) {
            return Err(TableError::Host { component: rule.component, host: rule.host });
        }
        let target = self.target(&rule.component, rule.revision);
        if let Some(release) = issuer_of(&rule).and_then(|_| self.table.releases.get_mut(&rule.component.app)) {
            release.with_tokens.push(rule.clone());
        }
        self.table.requires_tls |= rule.https == Https::Redirect;
        let table = self.table_of(&rule.component, rule.revision);
        let routes = match rule.host.as_str() {
            "*" => &mut table.any,
            host => match host.strip_prefix("*.") {
                Some(suffix) => HostRoutes::of(&mut table.wildcard, suffix),
                None => HostRoutes::of(&mut table.exact, host),
            },
        };
        routes.add(Route { rule, target, methods, headers });
        Ok(())
    }

    /// Allows other components of this node to call `component` at `revision`.
    pub fn link(&mut self, component: &ComponentId, revision: RevisionNumber) {
        let rule = RouteRule {
            component: component.clone(),
            revision,
            host: String::new(),
            path: "/".to_owned(),
            exact: false,
            parameters: false,
            methods: Vec::new(),
            headers: Vec::new(),
            rewrite: None,
            // The limits of the two components apply instead.
            timeout: LINK_TIMEOUT,
            idle_timeout: Duration::MAX,
            max_body_bytes: u64::MAX,
            https: Https::Both,
            policy: None,
        };
        let target = self.target(component, revision);
        let route = Route { rule, target, methods: Vec::new(), headers: Vec::new() };
        self.table_of(component, revision).links.insert(component.clone(), Arc::new(route));
    }

    /// Answers the challenges of an issuer for `hosts`, as the account with `thumbprint`.
    pub fn acme(&mut self, thumbprint: &str, hosts: impl Iterator<Item = String>) {
        self.table.acme_hosts.extend(hosts);
        self.table.acme_thumbprint = (!self.table.acme_hosts.is_empty()).then(|| thumbprint.to_owned());
    }

    /// Adds the release of `app`. Routes and links of both its revisions must follow.
    pub fn release(&mut self, app: &AppId, rule: ReleaseRule) {
        self.table.previews.extend(rule.preview.clone().map(|token| (token, app.clone())));
        self.table.releases.insert(app.clone(), TableRelease { rule, second: RoutingTable::default(), with_tokens: Vec::new() });
    }

    fn table_of(&mut self, component: &ComponentId, revision: RevisionNumber) -> &mut RoutingTable {
        if self.table.releases.get(&component.app).is_none_or(|release| release.second_revision() != revision) {
            return &mut self.table;
        }
        &mut self.table.releases.get_mut(&component.app).expect("it was just found").second
    }

    /// The table.
    pub fn build(self) -> Arc<RoutingTable> {
        Arc::new(self.table)
    }

    fn target(&mut self, component: &ComponentId, revision: RevisionNumber) -> usize {
        let instances = &mut self.table.instances;
        *self.targets.entry((component.clone(), revision)).or_insert_with(|| {
            let component = component.clone();
            let (queue_length, queue_wait) = (UNLISTED_QUEUE_LENGTH, UNLISTED_QUEUE_WAIT);
            instances.push(Instances { component, revision, queue_length, queue_wait, endpoints: Vec::new() });
            instances.len() - 1
        })
    }
}
