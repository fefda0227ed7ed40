//! Decides which `auth` a request must pass. Pure.
//!
//! The rule: a request that the program would hand to a guarded handler is authenticated or refused. The routes of the app compete
//! for each reading of the method and the path. If a guarded route wins a reading, its `auth` applies, and a request whose readings
//! reach different guards is refused. Readings never change which program serves the request. For an upstream, the guards of other
//! apps on the host compete too, because the server keeps the handlers of a path that has moved.
//!
//! A middleware may be a login, so the routes that lead to one compete in a second contest. A path that only adds
//! a suffix to the path of a middleware takes the middleware's route. Any other request that would get past a middleware is refused.

use std::{borrow::Cow, collections::BTreeSet, ptr, sync::Arc};

use http::Method;
use model::{
    id::RevisionNumber,
    routing::{path::PathError, path_pattern, script::Script},
};

use crate::{
    policy::{
        Policy,
        readings::{self, Comparison, Pattern},
    },
    refusal::BadRequest,
    table::{AppTable, Route, RouteMatch, RouteQuery, RoutingTable},
};

/// The policy whose `auth` a request must pass, if there is one.
pub(crate) type Verdict<'a> = Result<Option<&'a Arc<Policy>>, BadRequest>;

/// A request of a client. Calls over links have no guards.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(crate) query: RouteQuery<'a>,
    /// The path as the client sent it.
    pub(crate) sent_path: &'a str,
    /// An event of a WebSocket is routed as a GET, and the program receives it as a POST.
    pub(crate) is_socket: bool,
    /// The methods that the request asks an upstream to use in place of its own.
    pub(crate) overrides: &'a [Method],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum GuardKind {
    Auth,
    Middleware,
}

impl GuardKind {
    fn guards(self, route: &Route) -> bool {
        match self {
            Self::Auth => route.guard().is_some(),
            Self::Middleware => route.rule.behind.is_some(),
        }
    }
}

/// The routes of one revision, competing for a request that has taken the route `taken`.
struct Contest<'a> {
    kind: GuardKind,
    app: &'a AppTable,
    /// See [`guards_of_other_apps`].
    foreign: Vec<&'a Arc<Route>>,
    revision: RevisionNumber,
    taken: &'a Route,
    /// An upstream receives the request, so the readings of Rack and servlet containers apply too.
    is_upstream: bool,
    access: Access<'a>,
}

/// The paths that a route stands for, as the program of the request sees them.
struct Claim<'a> {
    route: &'a Route,
    path: Cow<'a, str>,
    exact: bool,
    /// A guard also covers the methods for which its path answers 405.
    covers_all_methods: bool,
}

#[derive(Clone, Copy)]
struct Reading<'a> {
    path: &'a str,
    method: &'a Method,
    comparison: Comparison,
    alias: Alias<'a>,
}

/// How a program gives one handler several paths. The path of a reading and the paths of all routes are shortened in the same way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Alias<'a> {
    None,
    /// By [`readings::page`].
    Page,
    /// Without a script that the request names.
    NamedScript(Script<'a>),
    /// Without an `index.php` that a guard names and the request omits.
    OmittedScript(Script<'a>),
    /// Without both scripts: the request names another script than the `index.php` of a guard.
    OtherScript {
        named: Script<'a>,
        omitted: Script<'a>,
    },
}

/// The guard of a request that has taken `route`. During a release the other revision's guard applies if this revision has none.
pub(crate) fn required<'a>(table: &'a RoutingTable, route: &'a Route, access: Access<'a>) -> Verdict<'a> {
    check_dot_elements(route, access)?;
    check_middleware(table, route, access)?;
    let found = contests(table, route, access).find_map(|contest| contest.verdict().transpose());
    Ok(found.transpose()?.unwrap_or(route).guard())
}

/// Whether the program behind `route` has any handler with a guard.
pub(crate) fn has_guards(table: &RoutingTable, route: &Route, access: Access<'_>) -> bool {
    all_contests(table, route, access).next().is_some()
}

/// The guard in the revision of `route` alone.
pub(crate) fn in_revision<'a>(table: &'a RoutingTable, route: &'a Route, access: Access<'a>) -> Verdict<'a> {
    check_dot_elements(route, access)?;
    check_middleware(table, route, access)?;
    contests(table, route, access).next().map_or(Ok(route.guard()), |contest| Ok(contest.verdict()?.and_then(Route::guard)))
}

/// Whether `request` passes the guard [`in_revision`].
pub(crate) fn admits<B>(table: &RoutingTable, route: &Route, access: Access<'_>, request: &http::Request<B>) -> bool {
    in_revision(table, route, access).is_ok_and(|guard| guard.is_none_or(|guard| guard.caller(request).is_ok()))
}

/// `route`, or the route of a middleware before the same program, if the request only adds a suffix to its path. The middleware receives
/// the path unchanged, and may not recognize any other spelling.
pub(crate) fn through_middleware<'a>(table: &'a RoutingTable, route: &'a Arc<Route>, access: Access<'_>) -> &'a Arc<Route> {
    let (rule, query) = (&route.rule, access.query);
    if rule.behind.is_some() || rule.rewrite.is_some() || access.is_socket || !query.path.contains('.') {
        return route;
    }
    let Some(winner) = middleware_contest(table, route, access).and_then(|contest| contest.verdict().ok()?) else { return route };
    let pattern = Pattern { path: &winner.rule.path, exact: winner.rule.exact, parameters: winner.rule.parameters };
    let takes_request = winner.rule.program() == rule.program()
        && winner.rule.rewrite.is_none()
        && winner.matches_method(query.method)
        && winner.headers.is_empty()
        && readings::stems(query.path).chain([readings::page(query.path)]).any(|stem| pattern.matches(stem, Comparison::STRICT));
    let mut candidates = table.apps.get(&rule.component.app).into_iter().flat_map(|app| &app.with_middleware);
    candidates.find(|own| takes_request && ptr::eq(own.as_ref(), winner)).unwrap_or(route)
}

fn check_middleware(table: &RoutingTable, route: &Route, access: Access<'_>) -> Result<(), BadRequest> {
    let Some(contest) = middleware_contest(table, route, access) else { return Ok(()) };
    contest.is_same(contest.verdict()?, contest.guarded(route)).then_some(()).ok_or(BadRequest::AmbiguousPath)
}

/// Also without `auth`, because `/public/..;/internal` would leave the paths that the routes publish.
fn check_dot_elements(route: &Route, access: Access<'_>) -> Result<(), PathError> {
    if route.rule.reaches_upstream() && readings::hides_dot_element(access.sent_path) { Err(PathError::DotElement) } else { Ok(()) }
}

/// The methods for which a POST may have another guard: all that the competing routes name, and all that Rack accepts.
pub(crate) fn override_candidates(table: &RoutingTable, route: &Route, access: Access<'_>) -> Vec<Method> {
    let Some(Contest { app, foreign, .. }) = all_contests(table, route, access).next() else { return Vec::new() };
    let mut methods: Vec<Method> = app.routes.iter().chain(foreign).flat_map(|route| route.methods.iter().cloned()).collect();
    if !methods.is_empty() {
        methods.extend("GET HEAD PUT PATCH DELETE OPTIONS TRACE LINK UNLINK".split(' ').filter_map(|name| name.parse::<Method>().ok()));
    }
    methods.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
    methods.dedup();
    methods
}

/// Decides whether a site may answer with `file` in place of a missing file. If the request has not `passed` the guard of `file`, returns
/// the scope for [`site::Substitute::withhold`]: the path of `route` if the route is an exception to that guard, and otherwise `/`.
pub(crate) fn withheld_scope<'a>(
    table: &RoutingTable,
    route: &'a Route,
    access: Access<'_>,
    passed: Option<&Arc<Policy>>,
    file: &str,
) -> Option<&'a str> {
    let page = Reading { path: readings::page(file), method: access.query.method, comparison: Comparison::STRICT, alias: Alias::Page };
    let winner = |contest| Some((Contest::guards(&contest, page).pop()?, contest));
    let of_auth = contests(table, route, access).find_map(winner).filter(|(guard, _)| !is_same(guard.guard(), passed));
    let of_middleware = || {
        middleware_contest(table, route, access)
            .and_then(winner)
            .filter(|(guard, contest)| !contest.is_same(Some(guard), contest.guarded(route)))
    };
    let (guard, contest) = of_auth.or_else(of_middleware)?;
    let enclosing = contest.claims_on(Reading { path: route.program_path(), ..page });
    let is_exception = enclosing.iter().any(|claim| ptr::eq(claim.route, guard));
    Some(if is_exception { route.program_path() } else { "/" })
}

/// Whether two guards admit the same callers.
pub(crate) fn is_same(one: Option<&Arc<Policy>>, other: Option<&Arc<Policy>>) -> bool {
    one.map(|policy| &policy.spec.auth) == other.map(|policy| &policy.spec.auth)
}

/// The guarded routes that other apps have on `host`, if `route` leads to an upstream. As within an app, the guard of a revision that
/// does not serve applies only where there is no other guard.
fn guards_of_other_apps<'a>(kind: GuardKind, table: &'a RoutingTable, route: &Route, host: &str) -> Vec<&'a Arc<Route>> {
    if !route.rule.reaches_upstream() {
        return Vec::new();
    }
    let releases = table.releases.values().filter(|_| !kind.guards(route)).map(|release| &release.second);
    let guarded = releases.chain([table]).flat_map(|table| table.guarded_routes(host));
    guarded.filter(|other| kind.guards(other) && other.rule.component.app != route.rule.component.app).collect()
}

/// First the revision of `route`, then each other revision that has guards. Empty if no guard competes.
fn contests<'a>(table: &'a RoutingTable, route: &'a Route, access: Access<'a>) -> impl Iterator<Item = Contest<'a>> {
    let (id, own) = (&route.rule.component.app, route.rule.revision);
    let is_upstream = route.rule.reaches_upstream();
    let foreign = guards_of_other_apps(GuardKind::Auth, table, route, access.query.host);
    let app = table.apps.get(id).filter(|app| !app.guarded.is_empty() || !foreign.is_empty());
    app.map(|app| (app, foreign)).into_iter().flat_map(move |(app, foreign)| {
        let revisions = app.guarded.chunk_by(|one, next| one.rule.revision == next.rule.revision).map(|routes| routes[0].rule.revision);
        let others = revisions.filter(move |revision| *revision != own).map(move |revision| {
            let second = table.releases.get(id).filter(|release| release.second_revision() == revision);
            let taken = match second.map_or(table, |release| &release.second).find(access.query) {
                RouteMatch::Route(found) if found.rule.component.app == *id => found,
                _ => route,
            };
            Contest { kind: GuardKind::Auth, app, foreign: Vec::new(), revision, taken, is_upstream, access }
        });
        std::iter::once(Contest { kind: GuardKind::Auth, app, foreign, revision: own, taken: route, is_upstream, access }).chain(others)
    })
}

/// `None` if no middleware competes.
fn middleware_contest<'a>(table: &'a RoutingTable, taken: &'a Route, access: Access<'a>) -> Option<Contest<'a>> {
    let foreign = guards_of_other_apps(GuardKind::Middleware, table, taken, access.query.host);
    let app = table.apps.get(&taken.rule.component.app).filter(|app| !app.with_middleware.is_empty() || !foreign.is_empty())?;
    let (revision, is_upstream) = (taken.rule.revision, taken.rule.reaches_upstream());
    Some(Contest { kind: GuardKind::Middleware, app, foreign, revision, taken, is_upstream, access })
}

fn all_contests<'a>(table: &'a RoutingTable, route: &'a Route, access: Access<'a>) -> impl Iterator<Item = Contest<'a>> {
    contests(table, route, access).chain(middleware_contest(table, route, access))
}

impl<'a> Contest<'a> {
    /// `route`, if it has a guard of the kind of this contest. Below, such a route stands for its guard.
    fn guarded(&self, route: &'a Route) -> Option<&'a Route> {
        self.kind.guards(route).then_some(route)
    }

    fn is_same(&self, one: Option<&Route>, other: Option<&Route>) -> bool {
        match self.kind {
            GuardKind::Auth => is_same(one.and_then(Route::guard), other.and_then(Route::guard)),
            GuardKind::Middleware => one.map(|route| &route.rule.component) == other.map(|route| &route.rule.component),
        }
    }

    fn verdict(&self) -> Result<Option<&'a Route>, BadRequest> {
        let mut verdict = self.guarded(self.taken);
        let candidates = if self.kind == GuardKind::Auth { &self.app.guarded } else { &self.app.with_middleware };
        let rivals = candidates.iter().filter(|route| !self.is_same(Some(route), verdict));
        let rivals = rivals.chain(self.foreign.iter().copied());
        let rivals: Vec<Claim<'a>> = rivals.flat_map(|route| self.claims(route)).flatten().collect();
        if rivals.is_empty() {
            return Ok(verdict);
        }
        let Access { sent_path, query: RouteQuery { method, .. }, .. } = self.access;
        let path = readings::with_normal_escapes(self.taken.rewritten(sent_path).map_or(Cow::Borrowed(sent_path), Cow::Owned));
        let scripts = rivals.iter().filter(|_| self.is_upstream).filter_map(|rival| Script::find(&rival.path));
        let index_scripts: BTreeSet<Script<'_>> = scripts.filter(|script| script.is_index()).collect();
        for form in self.forms(&path).ok_or(BadRequest::AmbiguousPath)? {
            for (alias, path) in self.aliases(&form, &index_scripts) {
                let lenient = Reading { path: &path, method, comparison: Comparison::LENIENT, alias };
                let is_contested =
                    |reading: &Reading<'_>| rivals.iter().any(|rival| rival.shortened(alias).as_ref().unwrap_or(rival).has_path(*reading));
                let stems = self.is_upstream.then(|| readings::stems(&path)).into_iter().flatten().map(|path| Reading { path, ..lenient });
                let stems = stems.filter(is_contested).filter(|_| !self.names_suffix(lenient));
                for guard in [lenient].into_iter().filter(is_contested).chain(stems).flat_map(|reading| self.guards_of_variants(reading)) {
                    if !self.is_same(Some(*verdict.get_or_insert(guard)), Some(guard)) || self.is_of_other_namespace(guard) {
                        return Err(BadRequest::AmbiguousPath);
                    }
                }
            }
        }
        if verdict.is_some() && self.guarded(self.taken).is_none() && self.hides_guard_by_escapes(&path) {
            return Err(BadRequest::AmbiguousPath);
        }
        Ok(verdict)
    }

    /// The aliases that the program may have, each with the shortened `path`.
    fn aliases<'p>(&self, path: &'p str, index_scripts: &BTreeSet<Script<'p>>) -> impl Iterator<Item = (Alias<'p>, Cow<'p, str>)> {
        let page = self.taken.rule.site.as_ref().map(|_| (Alias::Page, readings::page(path).into()));
        let script = if self.is_upstream { Script::find(path) } else { None };
        let named = script.and_then(|script| Some((Alias::NamedScript(script), script.remove_from(path)?.into())));
        let omitted = index_scripts.iter().filter(move |script| script.remove_from(path).is_none());
        let other = omitted
            .clone()
            .filter_map(move |&omitted| Some((Alias::OtherScript { named: script?, omitted }, script?.remove_from(path)?.into())));
        let omitted = omitted.map(move |script| (Alias::OmittedScript(*script), path.into()));
        [(Alias::None, path.into())].into_iter().chain(page).chain(named).chain(omitted).chain(other)
    }

    /// Whether the taken route spells out the suffix of the path. Under an alias, a route that the request could have taken counts too.
    fn names_suffix(&self, reading: Reading<'_>) -> bool {
        let is_alternative = |route: &Route| {
            reading.alias != Alias::None && route.matches_method(reading.method) && route.host_rank() >= self.taken.host_rank()
        };
        let counts = |claim: &&Claim<'_>| {
            ptr::eq(claim.route, self.taken)
                || is_alternative(claim.route) && claim.has_path(Reading { comparison: Comparison::STRICT, ..reading })
        };
        self.claims_on(reading).iter().filter(counts).any(|claim| claim.pattern(reading).names_suffix_of(reading.path))
    }

    /// The keys of another namespace must not name a caller to this app.
    fn is_of_other_namespace(&self, guard: &Route) -> bool {
        guard.rule.component.app.namespace != self.taken.rule.component.app.namespace
    }

    fn forms<'p>(&self, path: &'p str) -> Option<Vec<Cow<'p, str>>> {
        if self.is_upstream {
            readings::upstream_forms(path)
        } else if self.is_packed_site() {
            Some(vec![readings::unescaped(path)])
        } else {
            readings::forms(path)
        }
    }

    /// Such as `/admin%2Fkeys`, which no ordinary client sends for a guarded handler. It is refused even with a key.
    fn hides_guard_by_escapes(&self, path: &str) -> bool {
        let sent = Reading { path, method: self.access.query.method, comparison: Comparison::STRICT, alias: Alias::None };
        let is_guarded = |path: &str| !self.guards(Reading { path, ..sent }).is_empty();
        readings::is_escaped(path) && is_guarded(&readings::unescaped(path)) && !(path.is_ascii() && is_guarded(path))
    }

    /// The guards that win the path of `reading` with any method and comparison.
    fn guards_of_variants(&self, reading: Reading<'_>) -> Vec<&'a Route> {
        let other_method = match self.access.is_socket {
            true => Some(Method::POST),
            false => reading.method.as_str().to_ascii_uppercase().parse().ok().filter(|upper: &Method| upper != reading.method),
        };
        let mut claims = self.claims_on(reading);
        // The events of a socket do not reach the component that takes the POST requests of clients.
        claims.retain(|claim| !self.access.is_socket || self.is_same_program(claim.route) || claim.route.matches_method(&Method::GET));
        let methods = [reading.method].into_iter().chain(&other_method).chain(self.access.overrides.iter().filter(|_| self.is_upstream));
        let comparisons: &[Comparison] = if self.is_packed_site() { &[Comparison::STRICT] } else { &Comparison::ALL };
        let variants = methods.flat_map(|method| comparisons.iter().map(move |&comparison| Reading { method, comparison, ..reading }));
        variants.flat_map(|reading| self.winning_guards(&claims, reading)).collect()
    }

    fn guards(&self, reading: Reading<'_>) -> Vec<&'a Route> {
        self.winning_guards(&self.claims_on(reading), reading)
    }

    /// A route whose header does not reach the program may add its guard, but displaces no other guard.
    fn winning_guards(&self, claims: &[Claim<'a>], reading: Reading<'_>) -> Vec<&'a Route> {
        let is_selected = |claim: &Claim<'_>| ptr::eq(claim.route, self.taken) || claim.route.matches_headers(self.access.query);
        let mut guards = self.highest_guards(claims.iter(), reading);
        if !claims.iter().all(is_selected) {
            guards.extend(self.highest_guards(claims.iter().filter(|claim| is_selected(claim)), reading));
        }
        guards
    }

    /// An open route that only ties with a guard exempts nothing, unless the request has taken it and both name the same path.
    fn highest_guards<'c>(&self, claims: impl Iterator<Item = &'c Claim<'a>>, reading: Reading<'_>) -> Vec<&'a Route>
    where
        'a: 'c,
    {
        let mut ranked: Vec<_> = claims.filter_map(|claim| Some((self.rank(claim, reading)?, claim))).collect();
        let highest = ranked.iter().map(|(rank, _)| rank).max().cloned();
        ranked.retain(|(rank, _)| Some(rank) == highest.as_ref());
        let own = ranked.iter().find(|(_, claim)| ptr::eq(claim.route, self.taken)).map(|(_, claim)| &*claim.path);
        let is_own = |claim: &Claim<'_>| match self.taken.rule.exact {
            true => own == Some(&*claim.path),
            false => own.is_some_and(|own| own.trim_end_matches('/') == claim.path.trim_end_matches('/')),
        };
        ranked.iter().filter_map(|(_, claim)| self.guarded(if is_own(claim) { self.taken } else { claim.route })).collect()
    }

    /// The precedence of the routing table, or `None` if the claim does not match.
    fn rank(&self, claim: &Claim<'_>, reading: Reading<'_>) -> Option<Rank> {
        let (route, pattern) = (claim.route, claim.pattern(reading));
        // An open route for POST does not exempt the method that an override names.
        let has_method = route.matches_method(reading.method) || ptr::eq(route, self.taken) && !self.is_upstream;
        ((has_method || claim.covers_all_methods) && claim.has_path(reading))
            .then(|| (route.host_rank(), path_pattern::rank(pattern.path, pattern.exact), has_method, route.rank(reading.method)))
    }

    fn claims_on(&self, reading: Reading<'_>) -> Vec<Claim<'a>> {
        let own = Claim::new(self.taken, self.taken.program_path().into());
        let others = self
            .app
            .routes
            .iter()
            .chain(self.foreign.iter().copied())
            .filter(|route| reading.alias != Alias::Page || self.is_same_program(route));
        let claims = others.flat_map(|route| self.claims(route)).flatten().chain([own]);
        claims.map(|claim| claim.shortened(reading.alias).unwrap_or(claim)).filter(|claim| claim.has_path(reading)).collect()
    }

    /// A guard claims the path that clients request. A route to the same program claims the path that the program receives.
    fn claims(&self, route: &'a Route) -> [Option<Claim<'a>>; 2] {
        let query = self.access.query;
        if route.rule.revision != self.revision && route.rule.component.app == self.taken.rule.component.app
            || ptr::eq(route, self.taken)
            || !route.matches_host(query.host)
            || !route.claims_headers(query)
        {
            return [None, None];
        }
        let claims_program_path = match self.guarded(route) {
            Some(_) => self.is_guard_of_alias(route),
            None => route.rule.policy.as_ref().is_none_or(|policy| policy.spec.redirect.is_none()),
        };
        let requested = self
            .guarded(route)
            .and_then(|_| self.rewritten_path(route))
            .map(|path| Claim { covers_all_methods: true, ..Claim::new(route, path) });
        let received = match self.is_same_program(route) {
            true => claims_program_path.then_some(Cow::Borrowed(route.program_path())),
            false => self.path_before_move(route),
        };
        [requested, received.map(|path| Claim::new(route, path))]
    }

    /// The path that the upstream would receive without the guarded `route` of another program, if a rewrite can also lead there.
    fn path_before_move(&self, route: &'a Route) -> Option<Cow<'a, str>> {
        if !self.is_upstream || self.guarded(route).is_none() {
            return None;
        }
        let path = route.rule.path.as_str();
        let enclosing = self.app.routes.iter().filter(|outer| {
            let rule = &outer.rule;
            (rule.rewrite.is_some() || self.taken.rule.rewrite.is_some())
                && rule.revision == self.revision
                && self.is_same_program(outer)
                && outer.matches_host(self.access.query.host)
                && Pattern { path: &rule.path, exact: rule.exact, parameters: rule.parameters }.matches(path, Comparison::STRICT)
        });
        let outer = enclosing.max_by_key(|outer| outer.path_rank())?;
        Some(outer.rewritten(path).map_or(Cow::Borrowed(path), Cow::Owned))
    }

    /// Whether the guarded `route` also applies where a rewrite makes the taken route lead to the same handlers.
    fn is_guard_of_alias(&self, route: &Route) -> bool {
        let (taken, rule) = (&self.taken.rule, &route.rule);
        // Two routes for the very same handlers are deliberate, unless one of them is the guard for all writes.
        let is_twin =
            route.program_path().trim_end_matches('/') == self.taken.program_path().trim_end_matches('/') && rule.exact == taken.exact;
        let guards_writes = rule.rewrite.is_none() && !route.matches_method(&Method::GET);
        (taken.rewrite.is_some() || rule.rewrite.is_some()) && (!is_twin || guards_writes)
    }

    /// A packed site has only one reading: the file that it would serve.
    fn is_packed_site(&self) -> bool {
        self.taken.rule.site.as_ref().is_some_and(|site| site.is_packed)
    }

    /// The path of `route` after the rewrite of the taken route. `None` if that rewrite does not apply to it.
    fn rewritten_path(&self, route: &'a Route) -> Option<Cow<'a, str>> {
        let (taken, rule) = (&self.taken.rule, &route.rule);
        if taken.rewrite.is_none() {
            return Some(Cow::Borrowed(&rule.path));
        }
        let mut own = path_pattern::elements(&rule.path);
        let mut replaced = path_pattern::elements(self.access.query.path).take(path_pattern::elements(&taken.path).count());
        let is_below = replaced.all(|given| own.next().is_some_and(|own| own == given || rule.parameters && own.starts_with(':')));
        let may_win = route.path_rank() >= self.taken.path_rank() && (!taken.exact || own.next().is_none());
        self.taken.rewritten(&rule.path).filter(|_| is_below && may_win).map(Cow::Owned)
    }

    /// Components with the same site serve the same files, and upstreams with a common target are the same server.
    fn is_same_program(&self, route: &Route) -> bool {
        let (taken, rule) = (&self.taken.rule, &route.rule);
        taken.program() == rule.program()
            || taken.targets.iter().any(|target| rule.targets.contains(target))
            || taken.site.as_ref().zip(rule.site.as_ref()).is_some_and(|(one, other)| one.digest == other.digest)
    }
}

/// Host, path, whether the method matches, and then methods and headers.
type Rank = ((bool, usize), path_pattern::Rank, bool, (bool, usize, bool));

impl<'a> Claim<'a> {
    fn new(route: &'a Route, path: Cow<'a, str>) -> Self {
        Self { route, path, exact: route.rule.exact, covers_all_methods: false }
    }

    /// The claim without the script of `alias`, or `None` if it does not name that script.
    fn shortened(&self, alias: Alias<'_>) -> Option<Self> {
        let (script, exact) = match alias {
            Alias::None | Alias::Page => return None,
            Alias::NamedScript(script) => (script, self.exact),
            // `/shop/index.php` serves `/shop/`, but perhaps nothing else in that directory. `apply` warns about the rest.
            Alias::OmittedScript(script) => (script, self.exact || script.is_last_in(&self.path)),
            Alias::OtherScript { named, omitted } => {
                return self.shortened(Alias::NamedScript(named)).or_else(|| self.shortened(Alias::OmittedScript(omitted)));
            }
        };
        Some(Self { path: script.remove_from(&self.path)?.into(), exact, ..*self })
    }

    fn pattern(&self, reading: Reading<'_>) -> Pattern<'_> {
        let pattern = Pattern { path: &self.path, exact: self.exact, parameters: self.route.rule.parameters };
        if reading.alias == Alias::Page { pattern.for_pages() } else { pattern }
    }

    fn has_path(&self, reading: Reading<'_>) -> bool {
        self.pattern(reading).matches(reading.path, reading.comparison)
    }
}

#[cfg(test)]
mod tests;
