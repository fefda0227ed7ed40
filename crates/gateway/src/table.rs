//! The routing table: which component serves which request. Owns matching and its precedence; pure. Must never know
//! requests in flight or how a request is forwarded.
//!
//! Precedence: exact host, longest wildcard, `*`; then exact path, longest path prefix by whole elements, where from the left a word
//! goes before a parameter; then a route with methods over one without; then most headers. A path without a route for the headers is skipped; a path whose
//! routes match the headers but not the method ends the search with 405.

pub(crate) mod builder;
mod instances;
mod update;
mod vary;

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header::CONNECTION};
use model::{
    app::Https,
    id::{AppId, ComponentId, RevisionNumber},
    release::{MiddlewareChanges, ReleaseRule},
    rollout::Split,
    routing::{
        header_name::{collides, is_ambiguous, is_hidden_from_routes, is_hop_by_hop},
        path_pattern as pattern,
        privacy::Privacy,
        route::SiteFacts,
    },
};
use rpds::{HashTrieMapSync, RedBlackTreeMapSync};

pub use self::instances::{Endpoint, Instances};
use crate::{
    headers::elements,
    host,
    policy::{
        Policy,
        cors::{self, Cors},
        issuer_keys::IssuerKeys,
        jwt::JwtAuth,
    },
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
    /// An element `:NAME` of the path matches any one element.
    pub parameters: bool,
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
    /// The requests that it does not pass on.
    pub privacy: Privacy,
    /// What the gateway does beside routing.
    pub policy: Option<Arc<Policy>>,
    /// Set if the component may be a site, and its app has `auth` or a middleware.
    pub site: Option<SiteFacts>,
    /// The component is an upstream in this revision.
    pub is_upstream: bool,
    /// The component has `listen` in this revision.
    pub listens: bool,
    /// For a middleware, the component at the end of its chain. `site` and `targets` describe that component.
    pub behind: Option<model::id::Name>,
    /// The targets of an upstream. A tunnel ends when its target is no longer listed.
    pub targets: Vec<String>,
}

impl RouteRule {
    /// Whether its requests end at the targets of an upstream, directly or behind middleware.
    pub(crate) fn reaches_upstream(&self) -> bool {
        self.is_upstream || self.behind.is_some() && !self.targets.is_empty()
    }

    /// The app and the name of the component at which its requests end.
    pub(crate) fn program(&self) -> (&AppId, &model::id::Name) {
        (&self.component.app, self.behind.as_ref().unwrap_or(&self.component.component))
    }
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

/// All routes of a gateway. Immutable; a change is a new table, which shares the routes of all other apps with this one.
#[derive(Debug, Clone, Default)]
pub struct RoutingTable {
    exact: HashTrieMapSync<Box<str>, HostRoutes>,
    /// By suffix without the `*.`.
    wildcard: HashTrieMapSync<Box<str>, HostRoutes>,
    any: HostRoutes,
    pub(crate) apps: HashTrieMapSync<AppId, Arc<AppTable>>,
    /// Components that others on this node may call.
    links: HashTrieMapSync<ComponentId, Arc<Route>>,
    pub(crate) releases: RedBlackTreeMapSync<AppId, TableRelease>,
    /// The apps by their preview tokens.
    pub(crate) previews: HashTrieMapSync<String, AppId>,
    /// The hosts whose challenges are answered, each with the number of its routes, and the thumbprint of the account.
    pub(crate) acme_hosts: HashTrieMapSync<String, u32>,
    pub(crate) acme_thumbprint: Option<String>,
    /// How many routes match on headers, in all revisions.
    routes_with_headers: usize,
    /// The table that it was made from, and the apps in which it may differ from that.
    origin: (Weak<RoutingTable>, Arc<[AppId]>),
}

/// All that one app adds to a table.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct AppTable {
    pub(crate) instances: Vec<Instances>,
    /// Of both revisions of a release, as are the links.
    pub(crate) routes: Vec<Arc<Route>>,
    /// The routes with `auth`.
    pub(crate) guarded: Vec<Arc<Route>>,
    /// The routes that lead to a middleware.
    pub(crate) with_middleware: Vec<Arc<Route>>,
    pub(crate) middleware: MiddlewareChanges,
    links: Vec<Arc<Route>>,
    pinned_links: Vec<Arc<Route>>,
    release: Option<ReleaseRule>,
    acme_hosts: Vec<String>,
}

impl AppTable {
    /// Whether a route redirects to HTTPS.
    pub(crate) fn requires_tls(&self) -> bool {
        self.routes.iter().any(|route| route.rule.https == Https::Redirect)
    }
}

/// The release of an app.
#[derive(Debug, PartialEq)]
pub(crate) struct TableRelease {
    pub(crate) rule: ReleaseRule,
    /// The routes and links of the revision that does not serve. Their instances are in the outer table.
    pub(crate) second: RoutingTable,
    /// The routes of both revisions that take tokens.
    with_tokens: Vec<RouteRule>,
}

impl TableRelease {
    /// The outage of an issuer that the old revision has too is no fault of the release.
    pub(crate) fn new_issuers(&self, component: &ComponentId) -> Vec<(String, Arc<IssuerKeys>)> {
        let of = |revision| self.with_tokens.iter().filter(move |rule| rule.revision == revision);
        let is_old = |keys| of(self.rule.old).filter_map(issuer_of).any(|old| Arc::ptr_eq(&old.keys, keys));
        let own = of(self.rule.new).filter(|rule| rule.component == *component).filter_map(issuer_of);
        own.filter(|jwt| !is_old(&jwt.keys)).map(|jwt| (jwt.spec.issuer.clone(), jwt.keys.clone())).collect()
    }

    pub(crate) fn second_revision(&self) -> RevisionNumber {
        if self.rule.split == Split::Watch { self.rule.old } else { self.rule.new }
    }
}

fn issuer_of(rule: &RouteRule) -> Option<&JwtAuth> {
    rule.policy.as_ref()?.auth.as_ref()?.jwt()
}

/// A rule in the form that requests are matched against.
#[derive(Debug, PartialEq)]
pub struct Route {
    /// The rule.
    pub rule: RouteRule,
    /// Index of its [`Instances`] among those of its app.
    pub(crate) target: usize,
    pub(crate) methods: Vec<Method>,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    /// The only revision that may use it, if it is a pinned link.
    pub(crate) caller: Option<RevisionNumber>,
}

/// The routes of one path are in the order of their apps, and those of one app in the order in which they were added.
#[derive(Debug, Clone, Default)]
struct HostRoutes {
    exact: RedBlackTreeMapSync<Box<str>, Vec<Arc<Route>>>,
    /// By prefix without a final `/`, so the root is the empty string.
    prefix: RedBlackTreeMapSync<Box<str>, Vec<Arc<Route>>>,
    /// The routes with `parameters` by their path, the most specific first.
    patterns: Vec<Vec<Arc<Route>>>,
    /// The routes that match on headers.
    with_headers: Vec<Arc<Route>>,
    /// The routes with `auth` or a middleware.
    guarded: Vec<Arc<Route>>,
    /// Path elements of the longest prefix that it has had: no lookup goes deeper.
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
    /// The headers, except for `hidden`.
    pub headers: &'a HeaderMap,
    /// The headers with an underscore in their names, which normalization has set aside.
    pub hidden: Option<&'a HeaderMap>,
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

impl<'a> RouteQuery<'a> {
    /// All headers of the client.
    fn sent(self) -> impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)> {
        self.headers.iter().chain(self.hidden.into_iter().flatten())
    }
}

impl RoutingTable {
    /// Finds the route for `query`.
    pub fn find(&self, query: RouteQuery<'_>) -> RouteMatch<'_> {
        self.find_by(query, |route| route.matches_headers(query))
    }

    /// Finds the route of the request that the preflight `query` announces, which has the names of its headers and no values.
    pub(crate) fn find_announced(&self, query: RouteQuery<'_>) -> RouteMatch<'_> {
        let is_announced = |route: &Route| route.headers.iter().all(|(name, _)| cors::may_send(query.headers, name));
        let allows = |route: &Route| route.allows_origin(query.headers) && is_announced(route);
        let allows_cookies = |route: &Route| allows(route) && route.cors().is_some_and(|cors| cors.credentials);
        match self.find_by(query, |route| route.matches_headers(query) || allows_cookies(route)) {
            // Its answer is good for a request with any headers.
            RouteMatch::Route(route) if allows_cookies(route) => RouteMatch::Route(route),
            _ => self.find_by(query, |route| route.matches_headers(query) || allows(route)),
        }
    }

    fn find_by(&self, query: RouteQuery<'_>, has_headers: impl Fn(&Route) -> bool + Copy) -> RouteMatch<'_> {
        for routes in self.hosts(query.host) {
            match routes.find(query, has_headers) {
                RouteMatch::NotFound => {}
                found => return found,
            }
        }
        RouteMatch::NotFound
    }

    /// Whether any route has `host`, exactly or by a wildcard.
    pub fn has_host(&self, host: &str) -> bool {
        self.hosts(host).any(|routes| !routes.is_empty())
    }

    pub(crate) fn has_several_hosts(&self) -> bool {
        self.exact.size() > 1 || !self.wildcard.is_empty()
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

    /// The routes of the most specific host pattern that matches `host` and has any.
    pub(crate) fn routes_of<'t>(&'t self, host: &str) -> impl Iterator<Item = &'t Arc<Route>> + use<'t> {
        self.hosts(host).find(|routes| !routes.is_empty()).into_iter().flat_map(HostRoutes::routes)
    }

    /// The routes with `auth` or a middleware that have `host`, exactly or by a wildcard.
    pub(crate) fn guarded_routes<'t, 'h>(&'t self, host: &'h str) -> impl Iterator<Item = &'t Arc<Route>> + use<'t, 'h> {
        self.hosts(host).flat_map(|routes| &routes.guarded)
    }

    /// The route of requests from other components to `component`.
    pub(crate) fn find_link(&self, component: &ComponentId) -> Option<&Arc<Route>> {
        self.links.get(component)
    }

    /// The route to `component` that only the revision `caller` of its app uses.
    pub(crate) fn find_pinned_link(&self, component: &ComponentId, caller: RevisionNumber) -> Option<&Arc<Route>> {
        self.apps.get(&component.app)?.pinned_links.iter().find(|route| route.caller == Some(caller) && route.rule.component == *component)
    }

    /// The instances of `app`, in the order they were added.
    pub fn instances(&self, app: &AppId) -> &[Instances] {
        self.apps.get(app).map_or(&[], |part| &part.instances)
    }

    /// The apps in which it may differ from `earlier`: all, unless it was made from that.
    pub(crate) fn apps_changed_since(&self, earlier: &Self) -> BTreeSet<AppId> {
        let (base, changed) = &self.origin;
        if std::ptr::eq(base.as_ptr(), earlier) {
            return changed.iter().cloned().collect();
        }
        self.apps.keys().chain(earlier.apps.keys()).cloned().collect()
    }

    /// The routes of all host patterns that match `host`, most specific first.
    fn hosts<'t, 'h>(&'t self, host: &'h str) -> impl Iterator<Item = &'t HostRoutes> + use<'t, 'h> {
        let wildcards = (!self.wildcard.is_empty()).then(|| host::parent_domains(host)).into_iter().flatten();
        let exact = self.exact.get(host);
        exact.into_iter().chain(wildcards.filter_map(|suffix| self.wildcard.get(suffix))).chain(std::iter::once(&self.any))
    }
}

/// Equal tables give equal answers, however they were made.
impl PartialEq for RoutingTable {
    fn eq(&self, other: &Self) -> bool {
        let Self { exact, wildcard, any, apps, links, releases, previews, acme_hosts, acme_thumbprint, routes_with_headers: _, origin: _ } =
            self;
        (exact, wildcard, any, apps, links) == (&other.exact, &other.wildcard, &other.any, &other.apps, &other.links)
            && (releases, previews, acme_hosts, acme_thumbprint)
                == (&other.releases, &other.previews, &other.acme_hosts, &other.acme_thumbprint)
    }
}

impl PartialEq for HostRoutes {
    fn eq(&self, other: &Self) -> bool {
        (&self.exact, &self.prefix, &self.patterns) == (&other.exact, &other.prefix, &other.patterns)
    }
}

impl HostRoutes {
    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.prefix.is_empty() && self.patterns.is_empty()
    }

    fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.exact.values().chain(self.prefix.values()).chain(&self.patterns).flatten()
    }

    fn find(&self, query: RouteQuery<'_>, has_headers: impl Fn(&Route) -> bool + Copy) -> RouteMatch<'_> {
        let plain = self.find_plain(query, has_headers);
        for routes in self.patterns.iter().filter(|routes| pattern::matches(&routes[0].rule.path, routes[0].rule.exact, query.path)) {
            match (best_route(routes, query, has_headers), &plain) {
                (RouteMatch::NotFound, _) => {}
                (_, RouteMatch::Route(plain)) if plain.path_rank() >= routes[0].path_rank() => break,
                (_, RouteMatch::MethodNotAllowed(_)) if self.has_plain_above(&routes[0], query.path, has_headers) => break,
                (found, _) => return found,
            }
        }
        plain
    }

    fn has_plain_above(&self, pattern: &Route, path: &str, has_headers: impl Fn(&Route) -> bool) -> bool {
        let matching = self.exact.get(path).into_iter().chain(prefixes(path, self.depth_max).filter_map(|prefix| self.prefix.get(prefix)));
        matching.flatten().any(|plain| has_headers(plain) && plain.path_rank() >= pattern.path_rank())
    }

    fn find_plain(&self, query: RouteQuery<'_>, has_headers: impl Fn(&Route) -> bool + Copy) -> RouteMatch<'_> {
        if let Some(routes) = self.exact.get(query.path) {
            match best_route(routes, query, has_headers) {
                RouteMatch::NotFound => {}
                found => return found,
            }
        }
        if self.prefix.is_empty() {
            return RouteMatch::NotFound;
        }
        for prefix in prefixes(query.path, self.depth_max) {
            match self.prefix.get(prefix).map(|routes| best_route(routes, query, has_headers)) {
                None | Some(RouteMatch::NotFound) => {}
                Some(found) => return found,
            }
        }
        RouteMatch::NotFound
    }
}

/// The route with the highest precedence among those of one path.
fn best_route<'t>(routes: &'t [Arc<Route>], query: RouteQuery<'_>, has_headers: impl Fn(&Route) -> bool) -> RouteMatch<'t> {
    let mut best: Option<&Arc<Route>> = None;
    let mut allowed = Vec::new();
    for route in routes.iter().filter(|route| has_headers(route)) {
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
    /// Its policy, if that has `auth`.
    pub(crate) fn guard(&self) -> Option<&Arc<Policy>> {
        self.rule.policy.as_ref().filter(|policy| policy.auth.is_some())
    }

    /// Its path as the component receives it.
    pub(crate) fn program_path(&self) -> &str {
        self.rule.rewrite.as_ref().unwrap_or(&self.rule.path)
    }

    pub(crate) fn matches_host(&self, host: &str) -> bool {
        self.rule.host == host || self.rule.host.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
    }

    pub(crate) fn host_rank(&self) -> (bool, usize) {
        (!self.rule.host.starts_with('*'), self.rule.host.len())
    }

    pub(crate) fn matches_method(&self, method: &Method) -> bool {
        self.methods.is_empty() || self.methods.contains(method)
    }

    /// Only a header that the handler will receive selects a route. Otherwise, a client could choose a weaker guard for another handler.
    pub(crate) fn matches_headers(&self, query: RouteQuery<'_>) -> bool {
        self.headers.iter().all(|(name, value)| {
            let text = name.as_str();
            let is_allowed = || self.guard().is_some_and(|policy| policy.spec.allow_headers.iter().any(|own| own == text));
            let has_other_spelling = || is_ambiguous(text) && query.sent().any(|(other, _)| collides(other.as_str(), text));
            let is_for_one_hop =
                || !is_hop_by_hop(text) && elements(query.headers, CONNECTION).any(|named| named.eq_ignore_ascii_case(text));
            query.sent().any(|sent| sent == (name, value))
                && (!is_hidden_from_routes(text) || is_allowed())
                && !has_other_spelling()
                && !is_for_one_hop()
        })
    }

    /// Whether the route takes part in the choice of guards. A guard on a name such as `x_role` does so for every spelling that a server
    /// may read as that name.
    pub(crate) fn claims_headers(&self, query: RouteQuery<'_>) -> bool {
        let is_sent = |(name, value): &(HeaderName, HeaderValue)| {
            let is_spelling = |sent: &HeaderName| sent == name || is_ambiguous(name.as_str()) && collides(sent.as_str(), name.as_str());
            query.sent().any(|(sent, given)| given == value && is_spelling(sent))
        };
        if self.guard().is_some() { self.headers.iter().all(is_sent) } else { self.matches_headers(query) }
    }

    /// Compared from left to right, the highest wins. Equal ranks on one path are a conflict that apply refuses; here
    /// the first route wins. One route may have `GET` and another `HEAD`.
    pub(crate) fn rank(&self, method: &Method) -> (bool, usize, bool) {
        (!self.methods.is_empty(), self.headers.len(), self.rule.methods.iter().any(|name| name == method.as_str()))
    }

    pub(crate) fn path_rank(&self) -> pattern::Rank {
        pattern::rank(&self.rule.path, self.rule.exact)
    }

    /// Whether `other`, of another revision, is for the same requests.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        let (own, rule) = (&self.rule, &other.rule);
        own.host == rule.host && own.path == rule.path && own.exact == rule.exact && own.headers == rule.headers
    }

    /// Orders routes of different tables that match one request, by host and path.
    pub(crate) fn specificity(&self) -> ((bool, usize), bool, usize) {
        (self.host_rank(), self.rule.exact, self.rule.path.trim_end_matches('/').len())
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

    pub(crate) fn cors(&self) -> Option<&Cors> {
        self.rule.policy.as_ref()?.cors.as_ref()
    }

    pub(crate) fn allows_origin(&self, request: &HeaderMap) -> bool {
        self.cors().zip(request.get(http::header::ORIGIN)).is_some_and(|(cors, origin)| cors.allows(origin))
    }

    /// Whether WebSockets pass through to a server: an upstream, or a program with `listen`.
    pub(crate) fn tunnels_sockets(&self) -> bool {
        self.rule.is_upstream || (self.rule.listens && !self.takes_sockets())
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

#[cfg(test)]
pub(crate) mod tests;
