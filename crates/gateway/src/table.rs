//! The routing table: which component serves which request. Owns matching and its precedence; pure. Must never know
//! requests in flight or how a request is forwarded.
//!
//! Precedence: exact host, longest wildcard, `*`; then exact path, longest path prefix by whole elements; then a route
//! with methods over one without; then most headers. A path without a route for the headers is skipped; a path whose
//! routes match the headers but not the method ends the search with 405.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, uri::PathAndQuery};
use model::{
    app::Https,
    id::{AppId, ComponentId, RevisionNumber},
    path,
    release::ReleaseRule,
    rollout::Split,
};

use crate::{
    host,
    limits::{LINK_TIMEOUT, UNLISTED_QUEUE_LENGTH, UNLISTED_QUEUE_WAIT},
    policy::Policy,
};

/// One route of a component. Host in lower case, path starting with `/`, as the model produces them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteRule {
    /// The component that serves it.
    pub component: ComponentId,
    /// Its revision.
    pub revision: RevisionNumber,
    /// `example.com`, `*.example.com` for all subdomains, or `*` for any host, even none.
    pub host: String,
    /// A prefix by whole path elements, or the whole path when `exact`.
    pub path: String,
    /// Match the whole path only.
    pub exact: bool,
    /// Accepted methods; `GET` includes `HEAD`, and an empty list means all.
    pub methods: Vec<String>,
    /// Required header names and values.
    pub headers: Vec<(String, String)>,
    /// Replaces the matched path or prefix.
    pub rewrite: Option<String>,
    /// From the end of the request head to the response head, including the time in the queue.
    pub timeout: Duration,
    /// Between two frames of a request or response body.
    pub idle_timeout: Duration,
    /// Largest request body in bytes.
    pub max_body_bytes: u64,
    /// Whether requests without TLS are redirected.
    pub https: Https,
    /// What the gateway does beside routing.
    pub policy: Option<Arc<Policy>>,
}

/// The local instances of one component at one revision, and its queue settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instances {
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// Maximum length of the queue.
    pub queue_length: u32,
    /// Maximum time in the queue.
    pub queue_wait: Duration,
    /// The ready instances of this process. [`crate::Handle::set_remote_endpoints`] sets those of other nodes.
    pub endpoints: Vec<Endpoint>,
}

/// A ready instance of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    /// The ordinal of the instance.
    pub ordinal: u32,
    /// Concurrent requests (`maxInFlight`).
    pub capacity: u32,
}

/// Why a route rule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// The host has none of the three forms.
    #[error("route of `{component}`: `{host}` is not a host, `*.suffix` or `*`")]
    Host {
        /// The component of the route.
        component: ComponentId,
        /// The invalid text.
        host: String,
    },
    /// The path or the rewrite is not in normal form.
    #[error("route of `{component}`: `{path}` is not a path in its normal form")]
    Path {
        /// The component of the route.
        component: ComponentId,
        /// The invalid text.
        path: String,
    },
    /// The method is not valid in HTTP.
    #[error("route of `{component}`: `{method}` is not a method")]
    Method {
        /// The component of the route.
        component: ComponentId,
        /// The invalid text.
        method: String,
    },
    /// The header name or value is not valid in HTTP.
    #[error("route of `{component}`: `{header}` is not a header to match on")]
    Header {
        /// The component of the route.
        component: ComponentId,
        /// The name of the header.
        header: String,
    },
}

/// All routes of a gateway. Immutable; a change is a new table.
#[derive(Debug, Default)]
pub struct RoutingTable {
    exact: HashMap<Box<str>, HostRoutes>,
    /// By suffix without the `*.`.
    wildcard: HashMap<Box<str>, HostRoutes>,
    any: HostRoutes,
    pub(crate) instances: Vec<Instances>,
    /// Components that others on this node may call.
    links: HashMap<ComponentId, Arc<Route>>,
    /// Some route redirects to HTTPS.
    pub(crate) requires_tls: bool,
    pub(crate) releases: HashMap<AppId, TableRelease>,
    /// The apps by their preview tokens.
    pub(crate) previews: HashMap<String, AppId>,
    /// The hosts whose challenges are answered, with the thumbprint of the account.
    pub(crate) acme_hosts: HashSet<String>,
    pub(crate) acme_thumbprint: Option<String>,
}

/// The release of an app.
#[derive(Debug)]
pub(crate) struct TableRelease {
    pub(crate) rule: ReleaseRule,
    /// The routes and links of the revision that does not serve. Their instances are in the outer table.
    pub(crate) second: RoutingTable,
}

impl TableRelease {
    pub(crate) fn second_revision(&self) -> RevisionNumber {
        if self.rule.split == Split::Watch { self.rule.old } else { self.rule.new }
    }
}

/// A rule in the form that requests are matched against.
#[derive(Debug)]
pub struct Route {
    /// The rule.
    pub rule: RouteRule,
    /// Index of its [`Instances`] in the table.
    pub(crate) target: usize,
    methods: Vec<Method>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

#[derive(Debug, Default)]
struct HostRoutes {
    exact: HashMap<Box<str>, Vec<Arc<Route>>>,
    /// By prefix without a final `/`, so the root is the empty string.
    prefix: HashMap<Box<str>, Vec<Arc<Route>>>,
    /// Path elements of the longest prefix: no lookup goes deeper.
    depth_max: usize,
}

/// The parts of a request that routes match.
#[derive(Debug, Clone, Copy)]
pub struct RouteQuery<'a> {
    /// Lower case, without port; empty when the request has none.
    pub host: &'a str,
    /// In normal form.
    pub path: &'a str,
    /// The method.
    pub method: &'a Method,
    /// All headers.
    pub headers: &'a HeaderMap,
}

/// The result of routing a request.
#[derive(Debug, Clone)]
pub enum RouteMatch<'t> {
    /// This route matches.
    Route(&'t Arc<Route>),
    /// Routes of the path match other methods only, which are these.
    MethodNotAllowed(Vec<Method>),
    /// No route matches.
    NotFound,
}

impl RoutingTable {
    /// Finds the route for `query`.
    pub fn find(&self, query: RouteQuery<'_>) -> RouteMatch<'_> {
        for routes in self.hosts(query.host) {
            match routes.find(query) {
                RouteMatch::NotFound => {}
                found => return found,
            }
        }
        RouteMatch::NotFound
    }

    /// Whether any route has `host`, exactly or by a wildcard.
    pub fn has_host(&self, host: &str) -> bool {
        self.hosts(host).any(|routes| !routes.exact.is_empty() || !routes.prefix.is_empty())
    }

    /// The hosts of all routes, as written in them.
    pub(crate) fn host_patterns(&self) -> BTreeSet<&str> {
        let hosts = self.exact.values().chain(self.wildcard.values()).chain(std::iter::once(&self.any));
        hosts.flat_map(HostRoutes::routes).map(|route| route.rule.host.as_str()).collect()
    }

    /// The paths of the routes that have `host`, exactly or by a wildcard.
    pub(crate) fn paths(&self, host: &str) -> BTreeSet<&str> {
        self.hosts(host).flat_map(HostRoutes::routes).map(|route| route.rule.path.as_str()).collect()
    }

    /// The route of requests from other components to `component`.
    pub(crate) fn find_link(&self, component: &ComponentId) -> Option<&Arc<Route>> {
        self.links.get(component)
    }

    /// The instances of the table, in the order they were added.
    pub fn instances(&self) -> &[Instances] {
        &self.instances
    }

    /// The routes of all host patterns that match `host`, most specific first.
    fn hosts<'t, 'h>(&'t self, host: &'h str) -> impl Iterator<Item = &'t HostRoutes> + use<'t, 'h> {
        let wildcards = (!self.wildcard.is_empty()).then(|| host::parent_domains(host)).into_iter().flatten();
        let exact = self.exact.get(host);
        exact.into_iter().chain(wildcards.filter_map(|suffix| self.wildcard.get(suffix))).chain(std::iter::once(&self.any))
    }
}

impl HostRoutes {
    fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.exact.values().chain(self.prefix.values()).flatten()
    }

    fn find(&self, query: RouteQuery<'_>) -> RouteMatch<'_> {
        if let Some(routes) = self.exact.get(query.path) {
            match best_route(routes, query) {
                RouteMatch::NotFound => {}
                found => return found,
            }
        }
        if self.prefix.is_empty() {
            return RouteMatch::NotFound;
        }
        for prefix in prefixes(query.path, self.depth_max) {
            match self.prefix.get(prefix).map(|routes| best_route(routes, query)) {
                None | Some(RouteMatch::NotFound) => {}
                Some(found) => return found,
            }
        }
        RouteMatch::NotFound
    }

    fn of<'t>(by_host: &'t mut HashMap<Box<str>, HostRoutes>, host: &str) -> &'t mut HostRoutes {
        by_host.entry(host.into()).or_default()
    }

    fn add(&mut self, route: Route) {
        let path = route.rule.path.clone();
        if route.rule.exact {
            self.exact.entry(path.into()).or_default().push(Arc::new(route));
        } else {
            let prefix = path.trim_end_matches('/');
            self.depth_max = self.depth_max.max(prefix.matches('/').count());
            self.prefix.entry(prefix.into()).or_default().push(Arc::new(route));
        }
    }
}

/// The route with the highest precedence among those of one path.
fn best_route<'t>(routes: &'t [Arc<Route>], query: RouteQuery<'_>) -> RouteMatch<'t> {
    let mut best: Option<&Arc<Route>> = None;
    let mut allowed = Vec::new();
    for route in routes.iter().filter(|route| route.matches_headers(query.headers)) {
        if !route.matches_method(query.method) {
            allowed.extend(route.methods.iter().cloned());
        } else if best.is_none_or(|best| route.rank(query.method) > best.rank(query.method)) {
            best = Some(route);
        }
    }
    match best {
        Some(route) => RouteMatch::Route(route),
        None if allowed.is_empty() => RouteMatch::NotFound,
        None => {
            allowed.sort_by(|one, two| one.as_str().cmp(two.as_str()));
            allowed.dedup();
            RouteMatch::MethodNotAllowed(allowed)
        }
    }
}

impl Route {
    fn matches_method(&self, method: &Method) -> bool {
        self.methods.is_empty() || self.methods.contains(method)
    }

    fn matches_headers(&self, headers: &HeaderMap) -> bool {
        self.headers.iter().all(|(name, value)| headers.get_all(name).iter().any(|given| given == value))
    }

    /// Compared from left to right, the highest wins. Equal ranks on one path are a conflict that apply refuses; here
    /// the first route wins. One route may have `GET` and another `HEAD`.
    fn rank(&self, method: &Method) -> (bool, usize, bool) {
        (!self.methods.is_empty(), self.headers.len(), self.rule.methods.iter().any(|name| name == method.as_str()))
    }

    /// Orders routes of different tables that match one request, by host and path.
    pub(crate) fn specificity(&self) -> (bool, usize, bool, usize) {
        let RouteRule { host, path, exact, .. } = &self.rule;
        (!host.starts_with('*'), host.len(), *exact, path.trim_end_matches('/').len())
    }

    /// The path for the component, when the rule rewrites it. `path` is as sent: the part after the match stays
    /// unchanged.
    pub fn rewritten(&self, path: &str) -> Option<String> {
        self.rule.rewrite.as_deref().map(|rewrite| self.replace_match(path, rewrite))
    }

    /// Where `redirect: target` sends a request for `uri`.
    pub(crate) fn redirected(&self, target: &str, uri: &Uri) -> String {
        let host_begins = target.find("://").map_or(0, |at| at + 3);
        let (origin, base) = target.split_at(target[host_begins..].find('/').map_or(target.len(), |at| host_begins + at));
        let path = self.replace_match(uri.path(), base);
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        // Browsers read `//name` and `/\name` as another host.
        format!("{origin}/{}{query}", path.trim_start_matches(['/', '\\']))
    }

    fn replace_match(&self, path: &str, replacement: &str) -> String {
        if self.rule.exact {
            return replacement.to_owned();
        }
        let rest = skip_elements(path, self.rule.path.trim_end_matches('/').matches('/').count());
        let base = if rest.is_empty() { replacement } else { replacement.trim_end_matches('/') };
        if base.is_empty() && rest.is_empty() { "/".to_owned() } else { format!("{base}{rest}") }
    }

    /// Whether it has `websocket`.
    pub(crate) fn takes_sockets(&self) -> bool {
        self.rule.policy.as_ref().is_some_and(|policy| policy.spec.websocket)
    }
}

/// The rest of a path after its first `count` elements. A path as sent has the elements of its normal form, which is
/// used for matching, but may have more slashes between them.
fn skip_elements(path: &str, count: usize) -> &str {
    (0..count).fold(path, |rest, _| {
        let element = rest.trim_start_matches('/');
        element.find('/').map_or("", |end| &element[end..])
    })
}

/// The prefixes of `path` by whole elements, longest first, down to the empty root, none deeper than `depth_max`
/// elements.
fn prefixes(path: &str, depth_max: usize) -> impl Iterator<Item = &str> {
    let cut = path.match_indices('/').nth(depth_max + 1).map_or(path.len(), |(at, _)| at);
    let mut next = Some(&path[..cut]);
    std::iter::from_fn(move || {
        let prefix = next?;
        next = prefix.rfind('/').map(|at| &prefix[..at]);
        Some(prefix)
    })
}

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
        self.table.releases.insert(app.clone(), TableRelease { rule, second: RoutingTable::default() });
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

#[cfg(test)]
mod tests;
