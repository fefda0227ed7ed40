//! Routes that let in more than they seem to, or whose policies do not do what they say. Must never refuse anything.

use crate::{
    Code,
    app::{App, Component},
    policy::Url,
    problem::Problem,
    routing::{
        header_name, path_pattern,
        route::Route,
        route_overlap::{answering, shared_requests},
        script::Script,
    },
};

/// Browsers give up after 20 redirects.
const REDIRECTS_FOLLOWED_MAX: usize = 20;

struct Warning {
    code: Code,
    /// Completes a sentence about the route.
    text: String,
    help: &'static str,
}

pub(super) fn of(app: &App) -> Vec<Problem> {
    let guarded: Vec<&Route> = routes(app).filter(|route| route.auth.is_some()).collect();
    for_routes(app, |component, route| {
        let opened = open_below(&[app], &guarded, route).or_else(|| open_by_alias(app, component, route));
        let opened = opened.or_else(|| open_by_script(app, component, route)).or_else(|| open_without_index(app, component, route));
        let found = [opened, unguarded_alias(app, route), literal_parameter(route), public_cache(route), redirect_loop(app, route)];
        found.into_iter().flatten().chain(hidden_header(route)).chain(exposed_triggers(app, component, route)).collect()
    })
}

/// Where one of two apps takes requests away from the `auth` of the other, as warnings about `app`.
pub fn open_below_other_app(app: &App, other: &App) -> Vec<Problem> {
    let of_other =
        |found: Problem| Problem { message: format!("in app `{}`, {}", other.id(), found.message), path: String::new(), ..found };
    open_below_guards_of(app, other).into_iter().chain(open_below_guards_of(other, app).into_iter().map(of_other)).collect()
}

fn open_below_guards_of(app: &App, other: &App) -> Vec<Problem> {
    let guarded: Vec<&Route> = routes(other).filter(|route| route.auth.is_some()).collect();
    let named = |found: Warning| Warning { text: format!("{} in app `{}`", found.text, other.id()), ..found };
    for_routes(app, |_, route| open_below(&[app, other], &guarded, route).map(named).into_iter().collect())
}

fn routes(app: &App) -> impl Iterator<Item = &Route> {
    app.routes().map(|(.., route)| route)
}

fn for_routes(app: &App, check: impl Fn(&Component, &Route) -> Vec<Warning>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, index, route) in app.routes() {
        for Warning { code, text, help } in check(&app.spec.components[name], route) {
            let problem = Problem::new(code, format!("`{}{}` of component `{name}` {text}", route.host, route.path));
            problems.push(problem.at(format!("spec.components.{name}.routes[{index}]")).help(help));
        }
    }
    problems
}

/// `route` gets a request that one of `guarded` matches too.
fn open_below(apps: &[&App], guarded: &[&Route], route: &Route) -> Option<Warning> {
    let gets = |probe: &Route| answering(apps.iter().copied().flat_map(routes), probe) == Some(route);
    guarded.iter().find(|guarded| route.is_open() && shared_requests(route, guarded).iter().any(gets)).map(|guarded| opened(guarded))
}

/// `route` hands its component a path that another route guards under another name or host. Whole hosts may differ on purpose.
fn open_by_alias(app: &App, component: &Component, route: &Route) -> Option<Warning> {
    let is_reached = |guarded: &&Route| {
        let inner = guarded.rewrite.as_ref().unwrap_or(&guarded.path);
        let leads_below = || replaced(route.rewrite.as_ref()?, inner, "", guarded.exact).map(|_| route.path.clone());
        let Some(path) = outer_path(route, inner).or_else(leads_below) else { return false };
        let renamed = Route { path, host: if guarded.path == "/" { &guarded.host } else { &route.host }.clone(), ..(*guarded).clone() };
        shared_requests(route, &renamed).iter().any(|probe| app.route_for(probe) == Some(route))
    };
    let same_source = app.spec.components.values().filter(|other| std::ptr::eq(*other, component) || has_same_content(other, component));
    let guarded = same_source
        .flat_map(|other| &other.routes)
        .filter(|other| route.redirect.is_none() && other.auth.is_some() && other.auth != route.auth);
    let reached = guarded.filter(is_reached);
    // On one host, the gateway applies the route that is more specific for the path that the component receives.
    let rank = |route: &Route| path_pattern::rank(route.rewrite.as_ref().unwrap_or(&route.path), route.exact);
    let (bypassed, applied): (Vec<&Route>, Vec<&Route>) =
        reached.partition(|guarded| guarded.host != route.host || rank(guarded) <= rank(route));
    bypassed.first().filter(|_| route.is_open()).map(|guarded| opened(guarded)).or_else(|| {
        let guarded = applied.iter().find(|guarded| guarded.rewrite.is_some() || route.rewrite.is_some())?;
        let effect = if route.is_open() { "needs that route's `auth` for them" } else { "refuses them because their `auth` differs" };
        let text = format!("leads to the same paths as `{}{}`, and {effect}", guarded.host, guarded.path);
        Some(Warning { code: Code::E0438, text, help: "give these paths a route of their own, with or without `auth`" })
    })
}

/// An open `/index.php/admin` is an exception to a guard on `/admin`.
fn open_by_script(app: &App, component: &Component, route: &Route) -> Option<Warning> {
    let script = Script::find(&route.path).filter(|_| route.is_open() && component.upstream.is_some())?;
    let short = Route { path: script.remove_from(&route.path)?, ..route.clone() };
    let is_bypassed = |guarded: &&Route| shared_requests(&short, guarded).iter().any(|probe| app.route_for(probe) == Some(guarded));
    let depth = |route: &Route| path_pattern::elements(&route.path).count();
    routes(app).filter(|other| other.auth.is_some() && depth(other) <= depth(&short)).find(is_bypassed).map(opened)
}

/// An open `/admin/users` or `/app.php/admin` is an exception to a guard on `/index.php/admin`.
fn open_without_index(app: &App, component: &Component, route: &Route) -> Option<Warning> {
    if !route.is_open() || component.upstream.is_none() {
        return None;
    }
    let path = route.rewrite.as_ref().unwrap_or(&route.path);
    let short =
        Route { path: Script::find(path).and_then(|script| script.remove_from(path)).unwrap_or_else(|| path.clone()), ..route.clone() };
    routes(app).filter(|other| other.auth.is_some()).find_map(|guarded| {
        let script = Script::find(&guarded.path).filter(|script| script.is_index())?;
        let exact = guarded.exact || script.is_last_in(&guarded.path);
        let alias = Route { path: script.remove_from(&guarded.path)?, exact, ..guarded.clone() };
        // The first route wins a tie, as the route that a request has taken does in the gateway.
        let wins = |probe: &Route| answering([&short, &alias].into_iter().chain(routes(app)), probe) == Some(&short);
        shared_requests(&short, &alias).iter().any(wins).then(|| opened(guarded))
    })
}

fn hidden_header(route: &Route) -> Option<Warning> {
    let policy = route.policy();
    let matched = route.headers.keys().filter(|name| route.auth.is_none() || !route.allow_headers.contains(name));
    let name = matched.cloned().chain(policy.key_headers()).find(|name| header_name::is_hidden_from_routes(name))?;
    let text = format!("never sees the header `{name}`, because names with an underscore are removed before routing");
    Some(Warning { code: Code::E0438, text, help: "write the name with `-`, in the route and in its clients" })
}

/// An upstream receives a [`possible_alias`] of the guarded `route` without its `auth`. A route for that very path is deliberate.
fn unguarded_alias(app: &App, route: &Route) -> Option<Warning> {
    let (path, help) = route.auth.as_ref().and_then(|_| possible_alias(route))?;
    let alias = Route { path, exact: true, ..route.clone() };
    let upstreams = app.spec.components.values().filter(|component| component.upstream.is_some());
    let mut others = upstreams.flat_map(|component| &component.routes).filter(|other| other.redirect.is_none() && other.auth != route.auth);
    let receives = |other: &Route| shared_requests(&alias, other).iter().any(|probe| app.route_for(probe) == Some(other));
    let text = format!("does not guard `{}`, which the upstream may pass to the same handler", alias.path);
    others.any(|other| other.path.trim_end_matches('/') != alias.path && receives(other)).then_some(Warning {
        code: Code::E0438,
        text,
        help,
    })
}

/// A path that only some servers treat like the path of `route`, so that the gateway cannot decide, and the remedy.
fn possible_alias(route: &Route) -> Option<(String, &'static str)> {
    const OWN_ROUTE: &str = "give that path a route of its own: with the same `auth`, or without `auth` if it is public";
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
fn literal_parameter(route: &Route) -> Option<Warning> {
    let is_placeholder = |element: &&str| element.starts_with(':') && !route.parameters || element.starts_with(['*', '{', '[']);
    let element = path_pattern::elements(&route.path).find(is_placeholder).filter(|_| route.auth.is_some())?;
    let text = format!("needs `auth` only for the literal text `{element}`");
    Some(Warning { code: Code::E0438, text, help: "end the path before that element: a route also matches everything below its path" })
}

fn opened(guarded: &Route) -> Warning {
    let text = format!("is open to anybody, although `{}{}` needs `auth`", guarded.host, guarded.path);
    Warning { code: Code::E0438, text, help: "a route inherits nothing: repeat `auth` in it, unless anybody may call it" }
}

/// What a client asks `route` for, so that its component sees `path`.
fn outer_path(route: &Route, path: &str) -> Option<String> {
    route.rewrite.as_ref().map_or_else(|| Some(path.to_owned()), |rewrite| replaced(path, rewrite, &route.path, route.exact))
}

fn exposed_triggers(app: &App, component: &Component, route: &Route) -> Vec<Warning> {
    let cron = component.cron_triggers().iter().map(|trigger| ("cron", &trigger.path));
    let mut triggers: Vec<_> = cron.chain(component.message_trigger().map(|trigger| ("messages", &trigger.path))).collect();
    triggers.dedup();
    let exposed = |(kind, path): (&str, &String)| {
        let path = outer_path(route, path.split('?').next().unwrap_or_default())?;
        let probe = Route { path, exact: true, methods: vec!["POST".to_owned()], ..route.clone() };
        let text = format!("lets anybody send `POST {}`, the request of `triggers.{kind}`", probe.path);
        let help = "give that path a route with `auth`, or answer it only with the header `x-shoal-attempt`, which no client can set";
        (route.is_open() && app.route_for(&probe) == Some(route)).then_some(Warning { code: Code::E0438, text, help })
    };
    triggers.into_iter().filter_map(exposed).collect()
}

/// `path` with `to` in the place of its beginning `from`.
fn replaced(path: &str, from: &str, to: &str, is_exact: bool) -> Option<String> {
    if path == from {
        return Some(if to.is_empty() { "/" } else { to }.to_owned());
    }
    let rest = path.strip_prefix(from.trim_end_matches('/')).filter(|rest| !is_exact && rest.starts_with('/'))?;
    Some(format!("{}{rest}", to.trim_end_matches('/')))
}

fn public_cache(route: &Route) -> Option<Warning> {
    let value = route.auth.as_ref().and(route.response_headers.get("cache-control"))?.to_ascii_lowercase();
    let word = ["public", "s-maxage"].into_iter().find(|word| value.contains(word))?;
    let text = format!("needs `auth`, so `{word}` in its `cache-control` becomes `private`");
    Some(Warning { code: Code::E0438, text, help: "remove the word, or give public files a route without `auth`" })
}

fn redirect_loop(app: &App, first: &Route) -> Option<Warning> {
    let (mut route, mut probe) = (first, first.redirect.as_ref().map(|_| Route { exact: true, ..first.clone() })?);
    for _ in 0..REDIRECTS_FOLLOWED_MAX {
        let target = route.redirect.as_ref()?;
        let (host, path) = Url::parse(target).map_or((probe.host.clone(), target.as_str()), |url| (url.authority.to_lowercase(), url.path));
        (probe.host, probe.path) = (host, replaced(&probe.path, &route.path, path, route.exact)?);
        route = app.route_for(&probe)?;
    }
    Some(Warning { code: Code::E0106, text: "is part of a redirect loop".to_owned(), help: "remove one of the redirects" })
}

#[cfg(test)]
mod tests {
    use crate::manifest::{Document, parse};

    #[test]
    fn routes_that_surprise_get_a_warning() {
        let cron = "triggers: {cron: [{schedule: '* * * * *', path: /tick}]}";
        let upstream = "upstream: {targets: ['http://old.test']}";
        for (routes, fields, expected) in [
            ("AUTH|path: /assets", "", "is open to anybody"),
            ("AUTH, methods: [GET]|path: /assets", "", "is open to anybody"),
            ("AUTH, methods: [POST, PUT]|path: /admin, methods: [GET, POST]", "", "is open to anybody"),
            ("AUTH, methods: [GET]|methods: [HEAD]", "", "is open to anybody"),
            ("AUTH, headers: {a: b}|path: /assets", "", "is open to anybody"),
            ("AUTH, path: /admin|path: /v1, rewrite: /", "", "needs that route's `auth`"),
            ("AUTH, path: /admin|auth: {apiKeys: {secret: users}}, path: /v1, rewrite: /", "", "their `auth` differs"),
            ("AUTH, path: '/users/:id'|", "", "only for the literal text `:id`"),
            ("AUTH, path: '/users/:id', parameters: true", "", ""),
            ("AUTH, path: /admin|path: /v1, rewrite: /admin/keys", "", "is open to anybody"),
            ("AUTH, path: /admin|path: /v1, rewrite: /|AUTH, path: /v1/admin, rewrite: /admin", "", ""),
            ("AUTH, path: /admin|path: '/:any/keys', parameters: true", "", ""),
            ("headers: {a: b}|AUTH, path: /tick", cron, ""),
            ("AUTH, methods: [POST]|", "", ""),
            ("|AUTH, path: /admin", "", ""),
            ("", cron, "`POST /tick`"),
            ("path: /api, rewrite: /", cron, "`POST /api/tick`"),
            ("path: /api", cron, ""),
            ("methods: [GET]", cron, ""),
            ("|AUTH, path: /tick", cron, ""),
            ("AUTH, responseHeaders: {cache-control: Public}", "", "becomes `private`"),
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
            ("AUTH, path: /admin|path: /index.php/admin", upstream, "is open to anybody"),
            ("AUTH, path: /admin|path: /index.php", upstream, ""),
            ("AUTH, path: /index.php/admin|path: /admin", upstream, "is open to anybody"),
            ("AUTH, path: /index.php/admin|path: /admin/users", upstream, "is open to anybody"),
            ("AUTH, path: /index.php/admin|path: /app.php/admin", upstream, "is open to anybody"),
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
            let Some(Document::App(app)) = parse(&text, "", &Default::default()).expect(routes).pop() else { panic!("an App") };
            let found = super::of(&app).pop().map(|problem| problem.message).unwrap_or_default();
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{routes}: {found}");
        }
    }
}
