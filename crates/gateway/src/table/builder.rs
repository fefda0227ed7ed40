//! Builds a routing table, and refuses rules that no request can match.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use http::{HeaderName, HeaderValue, Method, uri::PathAndQuery};
use model::{
    app::Https,
    id::{AppId, ComponentId, RevisionNumber},
    release::ReleaseRule,
    routing::path,
};

use super::{AppTable, Instances, Route, RouteRule, RoutingTable, TableError};
use crate::{
    host,
    limits::{LINK_TIMEOUT, UNLISTED_QUEUE_LENGTH, UNLISTED_QUEUE_WAIT},
};

/// Builds a [`RoutingTable`]. An app that it is given anything of has only that in the new table.
#[derive(Debug, Default)]
pub struct TableBuilder {
    base: Arc<RoutingTable>,
    apps: BTreeMap<AppId, AppTable>,
    acme_thumbprint: Option<String>,
}

impl TableBuilder {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// A table that keeps the other apps of `base`. Building it, and publishing it after `base`, reads none of them.
    pub fn changing(base: Arc<RoutingTable>) -> Self {
        Self { acme_thumbprint: base.acme_thumbprint.clone(), base, apps: BTreeMap::new() }
    }

    /// Removes all of `app`.
    pub fn clear(&mut self, app: &AppId) {
        *self.part(app) = AppTable::default();
    }

    /// Adds or replaces the instances of a component at a revision.
    pub fn instances(&mut self, instances: Instances) {
        let target = self.target(&instances.component, instances.revision);
        let part = self.part(&instances.component.app);
        part.instances[target] = instances;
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
            Ok((
                HeaderName::from_bytes(name.as_bytes()).map_err(|_| wrong())?,
                HeaderValue::from_bytes(value.as_bytes()).map_err(|_| wrong())?,
            ))
        };
        let headers = rule.headers.iter().map(header).collect::<Result<Vec<_>, _>>()?;
        rule.host.make_ascii_lowercase();
        if !host::is_pattern(&rule.host) {
            return Err(TableError::Host { component: rule.component, host: rule.host });
        }
        let target = self.target(&rule.component, rule.revision);
        let route = Arc::new(Route { rule, target, methods, headers, caller: None });
        let part = self.part(&route.rule.component.app);
        part.guarded.extend(route.guard().map(|_| route.clone()));
        part.with_middleware.extend(route.rule.behind.as_ref().map(|_| route.clone()));
        part.routes.push(route);
        Ok(())
    }

    /// Allows other components of this node to call `component` at `revision`.
    pub fn link(&mut self, component: &ComponentId, revision: RevisionNumber) {
        let link = self.link_route(component, revision, false);
        self.part(&component.app).links.push(Arc::new(link));
    }

    /// The same for a component that is an upstream at `revision`.
    pub fn upstream_link(&mut self, component: &ComponentId, revision: RevisionNumber) {
        let link = self.link_route(component, revision, true);
        self.part(&component.app).links.push(Arc::new(link));
    }

    /// Sends the calls of the revision `from` of the same app to `component` at `revision`, whatever serves or is released.
    pub fn pinned_link(&mut self, from: RevisionNumber, component: &ComponentId, revision: RevisionNumber, is_upstream: bool) {
        let link = Route { caller: Some(from), ..self.link_route(component, revision, is_upstream) };
        self.part(&component.app).pinned_links.push(Arc::new(link));
    }

    fn link_route(&mut self, component: &ComponentId, revision: RevisionNumber, is_upstream: bool) -> Route {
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
            privacy: Default::default(),
            policy: None,
            site: None,
            is_upstream,
            listens: false,
            behind: None,
            targets: Vec::new(),
        };
        let target = self.target(component, revision);
        Route { rule, target, methods: Vec::new(), headers: Vec::new(), caller: None }
    }

    /// Sets how the middleware of the other revisions of `app` differs.
    pub fn middleware_changes(&mut self, app: &AppId, changes: model::release::MiddlewareChanges) {
        self.part(app).middleware = changes;
    }

    /// Answers the challenges of an issuer for `host`, which `app` has a route of.
    pub fn acme_host(&mut self, app: &AppId, host: String) {
        self.part(app).acme_hosts.push(host);
    }

    /// Sets the account as which challenges are answered; without one none is.
    pub fn acme_account(&mut self, thumbprint: Option<String>) {
        self.acme_thumbprint = thumbprint;
    }

    /// Adds the release of `app`, which needs the routes and links of both its revisions.
    pub fn release(&mut self, app: &AppId, rule: ReleaseRule) {
        self.part(app).release = Some(rule);
    }

    /// The table.
    pub fn build(self) -> Arc<RoutingTable> {
        let origin = (Arc::downgrade(&self.base), self.apps.keys().cloned().collect());
        let mut table = RoutingTable { origin, acme_thumbprint: self.acme_thumbprint, ..RoutingTable::clone(&self.base) };
        for (app, part) in self.apps {
            table.replace_app(&app, part);
        }
        Arc::new(table)
    }

    fn part(&mut self, app: &AppId) -> &mut AppTable {
        self.apps.entry(app.clone()).or_default()
    }

    fn target(&mut self, component: &ComponentId, revision: RevisionNumber) -> usize {
        let instances = &mut self.part(&component.app).instances;
        instances.iter().position(|known| known.component == *component && known.revision == revision).unwrap_or_else(|| {
            let component = component.clone();
            let (queue_length, queue_wait) = (UNLISTED_QUEUE_LENGTH, UNLISTED_QUEUE_WAIT);
            instances.reserve_exact(1);
            instances.push(Instances { component, revision, queue_length, queue_wait, endpoints: Vec::new() });
            instances.len() - 1
        })
    }
}
