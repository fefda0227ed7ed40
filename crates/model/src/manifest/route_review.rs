//! Routes that let in more than they seem to, or whose policies do not do what they say. What is harmful is refused, and the rest
//! gets a warning.

use crate::{
    Code,
    app::{App, Component},
    policy::Url,
    problem::Problem,
    routing::{
        header_name,
        path::replaced,
        path_pattern,
        route::Route,
        route_overlap::{answering, shared_requests},
        script::Script,
        trigger_paths::outer_path,
    },
};

/// Browsers give up after 20 redirects.
const REDIRECTS_FOLLOWED_MAX: usize = 20;

struct Remark {
    code: Code,
    /// Completes a sentence about the route.
    text: String,
    help: &'static str,
}

/// The routes for which `app` is refused. A stored revision may have them.
pub fn harmful_routes(app: &App) -> Vec<Problem> {
    let guarded: Vec<&Route> = routes(app).filter(|route| route.auth().is_some()).collect();
    for_routes(app, |component, route| {
        let opened = open_below(&[app], &guarded, route).or_else(|| open_by_alias(app, component, route));
        let opened = opened.or_else(|| open_by_script(app, component, route)).or_else(|| open_without_index(app, component, route));
        let unmatched = hidden_header(route).filter(|_| route.auth().is_none());
        [opened, unguarded_alias(app, route), literal_parameter(route), redirect_loop(app, route), unmatched]
            .into_iter()
            .flatten()
            .collect()
    })
}

/// The routes that are stricter than they seem.
pub(super) fn warnings(app: &App) -> Vec<Problem> {
    for_routes(app, |component, route| {
        let unmatched = hidden_header(route).filter(|_| route.auth().is_some());
        [guarded_by_alias(app, component, route), public_cache(route), unmatched].into_iter().flatten().collect()
    })
}

/// The routes of `app` that take requests away from the `auth` of `other`, without `auth: none`.
pub fn open_below_guards_of(app: &App, other: &App) -> Vec<Problem> {
    let guarded: Vec<&Route> = routes(other).filter(|route| route.auth().is_some()).collect();
    let named = |found: Remark| Remark { text: format!("{} in app `{}`", found.text, other.id()), ..found };
    for_routes(app, |_, route| open_below(&[app, other], &guarded, route).map(named).into_iter().collect())
}

fn routes(app: &App) -> impl Iterator<Item = &Route> {
    app.routes().map(|(.., route)| route)
}

fn for_routes(app: &App, check: impl Fn(&Component, &Route) -> Vec<Remark>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, index, route) in app.routes() {
        for Remark { code, text, help } in check(&app.spec.components[name], route) {
            let problem = Problem::new(code, format!("`{}{}` of component `{name}` {text}", route.host, route.path));
            problems.push(problem.at(format!("spec.components.{name}.routes[{index}]")).help(help));
        }
    }
    problems
}

/// `route` gets a request that one of `guarded` matches too.
fn open_below(apps: &[&App], guarded: &[&Route], route: &Route) -> Option<Remark> {
    let gets = |probe: &Route| answering(apps.iter().copied().flat_map(routes), probe) == Some(route);
    guarded
        .iter()
        .find(|guarded| route.is_open_by_omission() && shared_requests(route, guarded).iter().any(gets))
        .map(|guarded| opened(guarded))
}

/// `route` hands its component a path that another route guards under another name or host. Whole hosts may differ on purpose.
fn open_by_alias(app: &App, component: &Component, route: &Route) -> Option<Remark> {
    let (bypassed, _) = guards_by_alias(app, component, route);
    bypassed.first().filter(|_| route.is_open_by_omission()).map(|guarded| opened(guarded))
}

/// The gateway applies the `auth` of another route to some requests of `route`.
fn guarded_by_alias(app: &App, component: &Component, route: &Route) -> Option<Remark> {
    let (_, applied) = guards_by_alias(app, component, route);
    let guarded = applied.iter().find(|guarded| guarded.rewrite.is_some() || route.rewrite.is_some())?;
    let effect = if route.is_open() { "needs that route's `auth` for them" } else { "refuses them because their `auth` differs" };
    let text = format!("leads to the same paths as `{}{}`, and {effect}", guarded.host, guarded.path);
    Some(Remark { code: Code::E0438, text, help: "give these paths a route of their own, with `auth` or `auth: none`" })
}

/// The guarded routes whose paths `route` reaches too: those that it bypasses, and those that the gateway applies to it.
fn guards_by_alias<'a>(app: &'a App, component: &Component, route: &Route) -> (Vec<&'a Route>, Vec<&'a Route>) {
    let is_reached = |guarded: &&Route| {
        let inner = guarded.rewrite.as_ref().unwrap_or(&guarded.path);
        let leads_below = || replaced(route.rewrite.as_ref()?, inner, "", guarded.exact).map(|_| route.path.clone());
        let Some(path) = outer_path(route, inner).or_else(leads_below) else { return false };
        let renamed = Route { path, host: if guarded.path == "/" { &guarded.host } else { &route.host }.clone(), ..(*guarded).clone() };
        shared_requests(route, &renamed).iter().any(|probe| app.route_for(probe) == Some(route))
    };
    let program = app.behind(component);
    let is_same = |other: &Component| std::ptr::eq(other, program) || has_same_content(other, program);
    let same_source = app.spec.components.values().filter(|other| is_same(app.behind(other)));
    let with_routes = same_source.flat_map(|other| other.routes.iter().map(move |guarded| (other, guarded)));
    let guards = with_routes.filter(|(other, guarded)| {
        // On its own host, the gateway keeps requests from passing a middleware. Another middleware for the very path is deliberate.
        let is_other_way =
            guarded.host != route.host && guarded.redirect.is_none() && (component.next.is_none() || guarded.path != route.path);
        guarded.auth().is_some() && guarded.auth() != route.auth() || is_other_way && skips_middleware(app, component, other)
    });
    let reached = guards.map(|(_, guarded)| guarded).filter(|_| route.redirect.is_none()).filter(is_reached);
    // On one host, the gateway applies the route that is more specific for the path that the component receives.
    let rank = |route: &Route| path_pattern::rank(route.rewrite.as_ref().unwrap_or(&route.path), route.exact);
    reached.partition(|guarded| guarded.host != route.host || rank(guarded) <= rank(route))
}

/// Whether a request to `component` misses a middleware that a request to `other` passes. Any middleware may be a login.
fn skips_middleware(app: &App, component: &Component, other: &Component) -> bool {
    app.chain(other).any(|middleware| middleware.next.is_some() && !app.chain(component).any(|own| std::ptr::eq(own, middleware)))
}

/// An open `/index.php/admin` is an exception to a guard on `/admin`.
fn open_by_script(app: &App, component: &Component, route: &Route) -> Option<Remark> {
    let script = Script::find(&route.path).filter(|_| route.is_open_by_omission() && app.behind(component).upstream.is_some())?;
    let short = Route { path: script.remove_from(&route.path)?, ..route.clone() };
    let is_bypassed = |guarded: &&Route| shared_requests(&short, guarded).iter().any(|probe| app.route_for(probe) == Some(guarded));
    let depth = |route: &Route| path_pattern::elements(&route.path).count();
    routes(app).filter(|other| other.auth().is_some() && depth(other) <= depth(&short)).find(is_bypassed).map(opened)
}

/// An open `/admin/users` or `/app.php/admin` is an exception to a guard on `/index.php/admin`.
fn open_without_index(app: &App, component: &Component, route: &Route) -> Option<Remark> {
    if !route.is_open_by_omission() || app.behind(component).upstream.is_none() {
        return None;
    }
    let path = route.rewrite.as_ref().unwrap_or(&route.path);
    let short =
        Route { path: Script::find(path).and_then(|script| script.remove_from(path)).unwrap_or_else(|| path.clone()), ..route.clone() };
    routes(app).filter(|other| other.auth().is_some()).find_map(|guarded| {
        let script = Script::find(&guarded.path).filter(|script| script.is_index())?;
        let exact = guarded.exact || script.is_last_in(&guarded.path);
        let alias = Route { path: script.remove_from(&guarded.path)?, exact, ..guarded.clone() };
        // The first route wins a tie, as the route that a request has taken does in the gateway.
        let wins = |probe: &Route| answering([&short, &alias].into_iter().chain(routes(app)), probe) == Some(&short);
        shared_requests(&short, &alias).iter().any(wins).then(|| opened(guarded))
    })
}

fn hidden_header(route: &Route) -> Option<Remark> {
    let policy = route.policy();
    let matched = route.headers.keys().filter(|name| route.auth().is_none() || !route.allow_headers.contains(name));
    let name = matched.cloned().chain(policy.key_headers()).find(|name| header_name::is_hidden_from_routes(name))?;
    let text = format!("never sees the header `{name}`, because names with an underscore are removed before routing");
    Some(Remark { code: Code::E0438, text, help: "write the name with `-`, in the route and in its clients" })
}

/// An upstream receives a [`possible_alias`] of the guarded `route` without its `auth`. A route for that very path is deliberate.
fn unguarded_alias(app: &App, route: &Route) -> Option<Remark> {
    let (path, help) = route.auth().and_then(|_| possible_alias(route))?;
    let alias = Route { path, exact: true, ..route.clone() };
    let upstreams = app.spec.components.values().filter(|component| app.behind(component).upstream.is_some());
    let mut others =
        upstreams.flat_map(|component| &component.routes).filter(|other| other.redirect.is_none() && other.auth() != route.auth());
    let receives = |other: &Route| shared_requests(&alias, other).iter().any(|probe| app.route_for(probe) == Some(other));
    let text = format!("does not guard `{}`, which the upstream may pass to the same handler", alias.path);
    others.any(|other| other.path.trim_end_matches('/') != alias.path && receives(other)).then_some(Remark {
        code: Code::E0438,
        text,
        help,
    })
}

/// A path that only some servers treat like the path of `route`, so that the gateway cannot decide, and the remedy.
fn possible_alias(route: &Route) -> Option<(String, &'static str)> {
    const OWN_ROUTE: &str = "give that path a route of its own: with the same `auth`, or with `auth: none` if it is public";
    let path = route.path.trim_end_matches('/');
    if route.exact && path.ends_with(".php") {
        return Some((format!("{path}/*"), "remove `exact`: PHP also runs a script for the paths below it"));
    }
    match Script::find(path) {
        Some(script) if script.is_last_in(path) => {
            Some((script.remove_from(path)? + "*", "put `auth` on the directory of the script, and list its public paths"))
        }
        Some(script) if !script.is_index() => Some((script.remove_from(path)?, OWN_ROUTE)),
        _ => {
            let (stem, suffix) = path.rsplit_once('.')?;
            let is_format = !stem.ends_with('/') && !suffix.contains('/') && suffix.starts_with(char::is_alphabetic);
            is_format.then(|| (stem.to_owned(), OWN_ROUTE))
        }
    }
}

fn has_same_content(one: &Component, other: &Component) -> bool {
    match (&one.upstream, &other.upstream) {
        (Some(one), Some(other)) => one.targets.iter().any(|target| other.targets.contains(target)),
        _ => one.source == other.source && !one.source.written().ends_with(".wasm"),
    }
}

/// A guard for `/users/:id` or `/admin/*` that matches only this very text.
fn literal_parameter(route: &Route) -> Option<Remark> {
    let is_placeholder = |element: &&str| element.starts_with(':') && !route.parameters || element.starts_with(['*', '{', '[']);
    let element = path_pattern::elements(&route.path).find(is_placeholder).filter(|_| route.auth().is_some())?;
    let text = format!("needs `auth` only for the literal text `{element}`");
    Some(Remark { code: Code::E0438, text, help: "end the path before that element: a route also matches everything below its path" })
}

fn opened(guarded: &Route) -> Remark {
    let (guard, help) = match guarded.auth() {
        Some(_) => ("needs `auth`", "repeat `auth` in this route, or write   auth: none   if anybody may call it"),
        None => ("passes a middleware", "give the middleware that path on this host too, or write   auth: none   if anybody may call it"),
    };
    let text = format!("would be open to anybody, although `{}{}` {guard}", guarded.host, guarded.path);
    Remark { code: Code::E0438, text, help }
}

fn public_cache(route: &Route) -> Option<Remark> {
    let value = route.auth().and(route.response_headers.get("cache-control"))?.to_ascii_lowercase();
    let word = ["public", "s-maxage"].into_iter().find(|word| value.contains(word))?;
    let text = format!("needs `auth`, so `{word}` in its `cache-control` becomes `private`");
    Some(Remark { code: Code::E0438, text, help: "remove the word, or give public files a route without `auth`" })
}

fn redirect_loop(app: &App, first: &Route) -> Option<Remark> {
    let (mut route, mut probe) = (first, first.redirect.as_ref().map(|_| Route { exact: true, ..first.clone() })?);
    for _ in 0..REDIRECTS_FOLLOWED_MAX {
        let target = route.redirect.as_ref()?;
        let (host, path) = Url::parse(target).map_or((probe.host.clone(), target.as_str()), |url| (url.authority.to_lowercase(), url.path));
        (probe.host, probe.path) = (host, replaced(&probe.path, &route.path, path, route.exact)?);
        route = app.route_for(&probe)?;
    }
    Some(Remark { code: Code::E0106, text: "is part of a redirect loop".to_owned(), help: "remove one of the redirects" })
}

#[cfg(test)]
mod tests {
    use crate::manifest::{Document, parse};

    #[test]
    fn routes_that_surprise_are_refused_unless_they_are_harmless() {
        let upstream = "upstream: {targets: ['http://old.test']}";
        for (routes, fields, expected) in [
            ("AUTH|path: /assets", "", "would be open to anybody"),
            ("AUTH, methods: [GET]|path: /assets", "", "would be open to anybody"),
            ("AUTH, methods: [POST, PUT]|path: /admin, methods: [GET, POST]", "", "would be open to anybody"),
            ("AUTH, methods: [GET]|methods: [HEAD]", "", "would be open to anybody"),
            ("AUTH, headers: {a: b}|path: /assets", "", "would be open to anybody"),
            ("AUTH, path: /admin|path: /v1, rewrite: /", "", "warning: needs that route's `auth`"),
            ("AUTH, path: /admin|auth: {apiKeys: {secret: users}}, path: /v1, rewrite: /", "", "warning: their `auth` differs"),
            ("AUTH, path: '/users/:id'|", "", "only for the literal text `:id`"),
            ("AUTH, path: '/users/:id', parameters: true", "", ""),
            ("AUTH, path: /admin|path: /v1, rewrite: /admin/keys", "", "would be open to anybody"),
            ("AUTH, path: /admin|path: /v1, rewrite: /|AUTH, path: /v1/admin, rewrite: /admin", "", ""),
            ("AUTH, path: /admin|path: '/:any/keys', parameters: true", "", ""),
            ("AUTH, methods: [POST]|", "", ""),
            ("|AUTH, path: /admin", "", ""),
            ("AUTH|auth: none, path: /assets", "", ""),
            ("AUTH, path: /admin|path: /admin/export, timeout: 2m", "", "would be open to anybody"),
            ("AUTH, path: /admin|auth: none, path: /v1, rewrite: /admin/keys", "", ""),
            ("AUTH, path: /admin|auth: none, path: /index.php/admin", upstream, ""),
            ("AUTH, path: /index.php/admin|auth: none, path: /admin", upstream, ""),
            ("AUTH, responseHeaders: {cache-control: Public}", "", "warning: becomes `private`"),
            ("|AUTH, path: /export.json", "", ""),
            ("|AUTH, path: /export.json", upstream, "does not guard `/export`"),
            ("methods: [GET]|AUTH, path: /export.json", upstream, "does not guard `/export`"),
            ("|AUTH, path: /export.json|path: /export", upstream, ""),
            ("|AUTH, path: /export.json|AUTH, path: /export", upstream, ""),
            ("AUTH, path: /export.json", upstream, ""),
            ("|AUTH, path: /v1.0|AUTH, path: /.git|AUTH, path: /index.php/admin", upstream, ""),
            ("|AUTH, path: /app.php/admin", upstream, "does not guard `/admin`"),
            ("|AUTH, path: /index.php", upstream, "does not guard `/*`"),
            ("|AUTH, path: /admin.php, exact: true", upstream, "does not guard `/admin.php/*`"),
            ("AUTH, path: /admin|path: /index.php/admin", upstream, "would be open to anybody"),
            ("AUTH, path: /admin|path: /index.php", upstream, ""),
            ("AUTH, path: /index.php/admin|path: /admin", upstream, "would be open to anybody"),
            ("AUTH, path: /index.php/admin|path: /admin/users", upstream, "would be open to anybody"),
            ("AUTH, path: /index.php/admin|path: /app.php/admin", upstream, "would be open to anybody"),
            ("AUTH, path: /index.php/admin, methods: [DELETE]|path: /admin", upstream, ""),
            ("AUTH, path: /index.php/admin|path: /admin", "", ""),
            ("|headers: {x_role: a}", "", "never sees the header `x_role`"),
            ("path: /a, AUTH, headers: {x_role: a}, allowHeaders: [x_role]", "", ""),
            ("rateLimit: {requests: 1, by: 'header:tenant_id'}", "", "never sees the header `tenant_id`"),
            ("path: /a, redirect: /b|path: /b, redirect: /a", "", "redirect loop"),
            ("path: /a, redirect: /b|path: /b, redirect: /c", "", ""),
        ] {
            let listed = routes.replace("AUTH", "auth: {apiKeys: {secret: keys}}").replace('|', "}, {host: a.test, ");
            let source = if fields == upstream { "" } else { "source: a.wasm," };
            let web = format!("{{{source} routes: [{{host: a.test, {listed}}}], {fields}}}");
            let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: a}}, spec: {{components: {{web: {web}}}}}}}");
            let (is_warning, found) = match parse(&text, "", &Default::default()).map(|mut documents| documents.pop()) {
                Ok(Some(Document::App(app))) => (true, super::warnings(&app).pop()),
                other => (false, other.expect_err("an App").0.pop()),
            };
            assert_eq!(is_warning, expected.is_empty() || expected.starts_with("warning: "), "{routes}: {found:?}");
            let (found, expected) = (found.map(|problem| problem.message).unwrap_or_default(), expected.trim_start_matches("warning: "));
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{routes}: {found}");
        }
    }
}
