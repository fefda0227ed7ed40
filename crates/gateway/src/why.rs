//! Explains how a URL is routed, for `shoal why`: host → route → revision → endpoints → queue, without sending a
//! request. Owns the answer's fields and sentences; must never change state.

use std::collections::BTreeSet;

use certificates::CertificateSet;
use http::{HeaderMap, Method, Uri, uri::Scheme};
use model::{
    Code,
    app::Https,
    id::{ComponentId, RevisionNumber},
    placement::RegionName,
    policy::{Jwt, RateLimit},
    release::ReleaseRule,
    rollout::Split,
    routing::{path, route::WithheldFallback},
};
use serde::{Deserialize, Serialize};

use crate::{
    balance::endpoint::EndpointState,
    clock, host,
    https_redirect::Ports,
    limits::KNOWN_ROUTES_LISTED_MAX,
    live_table::{Backend, LiveTable},
    policy::{Policy, auth::Auth, guard},
    privacy,
    refusal::RefusalReason,
    table::{Route, RouteMatch, RouteQuery},
    target::EndpointLocation,
};

/// The routing steps of one URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WhyAnswer {
    /// In order, up to the step that fails.
    pub steps: Vec<WhyStep>,
    /// An instance would serve the request now.
    pub ok: bool,
    /// The error code that a request would receive: `E05xx`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The component, when a route was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<ComponentId>,
    /// Its revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<RevisionNumber>,
    /// Set if the component may be a site whose fallback page needs different `auth`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld_fallback: Option<WithheldFallback>,
}

/// One routing step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WhyStep {
    /// `request`, `host`, `route`, `https`, `certificate`, `redirect`, `auth`, `rate-limit`, `policies`, `revision`, `release`, `endpoints` or `queue`.
    pub step: String,
    /// The step succeeded.
    pub ok: bool,
    /// The result in one sentence.
    pub message: String,
}

/// The TLS state of a gateway.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TlsInfo<'a> {
    /// None without an HTTPS port.
    pub(crate) listener: Option<(Ports, &'a CertificateSet)>,
    /// Clients may connect through a proxy that terminates TLS.
    pub(crate) is_proxied: bool,
}

/// Explains the routing of `method url` in `live`.
pub(crate) fn why(live: &LiveTable, tls: TlsInfo<'_>, method: &Method, url: &str) -> WhyAnswer {
    let mut answer = WhyAnswer { steps: Vec::new(), ok: false, code: None, component: None, revision: None, withheld_fallback: None };
    match walk(live, tls, method, url, &mut answer) {
        Ok(()) => answer.ok = true,
        Err(code) => answer.code = Some(code.into()),
    }
    answer
}

fn walk(live: &LiveTable, tls: TlsInfo<'_>, method: &Method, url: &str, answer: &mut WhyAnswer) -> Result<(), Code> {
    let ParsedUrl { uri, host, path } = answer.step("request", Code::E0507, parse_url(url))?;
    let is_https = uri.scheme() == Some(&Scheme::HTTPS);
    if is_https {
        // The TLS handshake comes before routing.
        check_tls(tls, (&uri, &host), answer)?;
    }
    let known = match live.table.has_host(&host) {
        true => Ok((format!("a route matches `{host}`"), ())),
        false => Err(format!("no route matches `{host}`; known hosts: {}", list(&live.table.host_patterns()))),
    };
    answer.step("host", Code::E0501, known)?;
    let headers = HeaderMap::new();
    let query = RouteQuery { host: &host, path: &path, method, headers: &headers, hidden: None };
    let access =
        guard::Access { query, sent_path: uri.path(), is_socket: url.starts_with("ws://") || url.starts_with("wss://"), overrides: &[] };
    let found = match live.table.find(query) {
        RouteMatch::Route(route) => {
            let route = guard::through_middleware(&live.table, route, access);
            Ok((describe(route), route))
        }
        RouteMatch::MethodNotAllowed(methods) => {
            answer.note("route", false, format!("`{path}` is routed, but not for {method}: {methods:?} only"));
            return Err(Code::E0502);
        }
        RouteMatch::NotFound => {
            let known = list(&live.table.paths(&host));
            Err(format!("no route of this host matches `{path}` (header matches are ignored here); known paths: {known}"))
        }
    };
    let route = answer.step("route", Code::E0501, found)?;
    check_privacy(route, (method, &uri), tls, answer)?;
    if !is_https && route.rule.https == Https::Redirect {
        check_tls(tls, (&uri, &host), answer)?;
    }
    if let Some(target) = route.rule.policy.as_ref().and_then(|policy| policy.spec.redirect.as_ref()) {
        answer.note("redirect", true, format!("the gateway redirects it to {} (308)", route.redirected(target, &uri)));
        return Ok(());
    }
    let is_socket = !route.tunnels_sockets() && access.is_socket;
    check_auth(live, route, guard::Access { is_socket, ..access }, answer)?;
    route.rule.policy.iter().for_each(|policy| explain_policy(policy, answer));
    if is_socket && !route.takes_sockets() {
        answer.note("policies", false, "it does not accept WebSockets: the route needs `websocket: true`".to_owned());
        return Err(Code::E0508);
    }
    let backend = live.backend(route);
    answer.component = Some(backend.component.id.clone());
    answer.revision = Some(backend.revision);
    answer.note("revision", true, format!("`{}` serves {} here", backend.component.id, backend.revision));
    if let Some(release) = live.table.releases.get(&backend.component.id.app) {
        answer.note("release", true, describe_release(live, &release.rule, backend));
    }
    if let Some(regions) = backend.endpoints.cut_off_regions() {
        answer.note("endpoints", false, format!("its instances are in regions that this node cannot reach: {}", regions.join(", ")));
        return Err(Code::E0515);
    }
    let full = answer.step("endpoints", Code::E0503, endpoints(backend))?;
    answer.step("queue", Code::E0504, queue(backend, full))
}

fn check_privacy(route: &Route, (method, uri): (&Method, &Uri), tls: TlsInfo<'_>, answer: &mut WhyAnswer) -> Result<(), Code> {
    if privacy::is_for_trigger(route, method, uri.path()) {
        let hidden = "this is the path of a trigger, so clients get 404; a route with this `path` and `exact: true` makes it public";
        return answer.step("route", Code::E0501, Err(hidden.to_owned()));
    }
    if route.rule.privacy.is_tls_only && tls.listener.is_none() && uri.scheme() != Some(&Scheme::HTTPS) {
        let refused = "the route takes no plain HTTP, and this node has no TLS listener; start it with --https, or write `https: both`";
        return answer.step("https", Code::E0514, Err(refused.to_owned()));
    }
    Ok(())
}

fn check_auth(live: &LiveTable, route: &Route, access: guard::Access<'_>, answer: &mut WhyAnswer) -> Result<(), Code> {
    let required =
        guard::required(&live.table, route, access).or_else(|error| answer.step("auth", Code::E0507, Err(format!("refused: {error}"))))?;
    if let Some(guard) = required
        && let Some(auth) = &guard.auth
    {
        answer.step("auth", Code::E0519, describe_auth(auth, guard).map(|text| (text, ())))?;
    }
    let is_read = matches!(*access.query.method, Method::GET | Method::HEAD);
    answer.withheld_fallback = route.rule.site.as_ref().filter(|_| is_read).and_then(|facts| {
        let page = site::Substitute::Fallback.path(facts.fallback.as_deref());
        let scope = guard::withheld_scope(&live.table, route, access, required, &page)?.to_owned();
        let path = route.rewritten(access.sent_path).unwrap_or_else(|| access.sent_path.to_owned());
        Some(WithheldFallback { revision: route.rule.revision, path, scope })
    });
    Ok(())
}

fn explain_policy(policy: &Policy, answer: &mut WhyAnswer) {
    let spec = &policy.spec;
    if let Some(RateLimit { requests, every, by, .. }) = &spec.rate_limit {
        answer.note(
            "rate-limit",
            true,
            format!("{requests} requests every {every} by `{by}`, across all gateways; further requests get 429"),
        );
    }
    let others = [
        spec.cors.as_ref().map(|cors| format!("pages from {} may call it", cors.origins.join(", "))),
        (!spec.response_headers.is_empty())
            .then(|| format!("responses get {}", list(&spec.response_headers.keys().map(String::as_str).collect()))),
        (!spec.allow_headers.is_empty()).then(|| format!("requests keep {}", spec.allow_headers.join(", "))),
        spec.compress.then(|| "text is compressed".to_owned()),
        spec.hash_by.as_ref().map(|value| format!("`{value}` chooses the instance")),
        spec.websocket.then(|| "it accepts WebSockets".to_owned()),
    ];
    let others: Vec<String> = others.into_iter().flatten().collect();
    if !others.is_empty() {
        answer.note("policies", true, others.join("; "));
    }
}

fn describe_auth(auth: &Auth, policy: &Policy) -> Result<String, String> {
    let spec = policy.spec.auth.clone().unwrap_or_default();
    let secret = spec.api_keys.map(|keys| keys.secret.to_string()).unwrap_or_default();
    match (auth, spec.jwt) {
        (Auth::Jwt(auth), Some(Jwt { issuer, audience, .. })) => match auth.keys.status() {
            (0, Some(error)) if auth.keys.current().is_some() => Err(format!("every token from {issuer} gets 401: {error}")),
            (0, error) => Err(format!(
                "the keys of {issuer} are not on this node, so requests get 503: {}",
                error.as_deref().unwrap_or("they are being fetched")
            )),
            (count, error) => {
                let stale = error.map(|error| format!("; the last fetch failed: {error}")).unwrap_or_default();
                Ok(format!("requests without a token from {issuer} for `{audience}` get 401; {count} of its keys are known{stale}"))
            }
        },
        (Auth::ApiKeys(keys), _) if keys.is_empty() => Err(format!("the Secret `{secret}` has no key, so every request gets 401")),
        (Auth::ApiKeys(keys), _) => Ok(format!("requests without one of the {} keys of the Secret `{secret}` get 401", keys.len())),
        _ => Err(format!("the Secret `{secret}` with the API keys is not on this node, so requests get 503")),
    }
}

impl WhyAnswer {
    fn note(&mut self, step: &str, ok: bool, message: String) {
        self.steps.push(WhyStep { step: step.to_owned(), ok, message });
    }

    fn step<T>(&mut self, step: &str, code: Code, found: Result<(String, T), String>) -> Result<T, Code> {
        match found {
            Ok((message, value)) => {
                self.note(step, true, message);
                Ok(value)
            }
            Err(message) => {
                self.note(step, false, message);
                Err(code)
            }
        }
    }
}

struct ParsedUrl {
    uri: Uri,
    host: String,
    path: String,
}

/// Whether a certificate matches a request that uses TLS or is redirected to it.
fn check_tls(tls: TlsInfo<'_>, (uri, host): (&Uri, &str), answer: &mut WhyAnswer) -> Result<(), Code> {
    let is_https = uri.scheme() == Some(&Scheme::HTTPS);
    let TlsInfo { listener, is_proxied } = tls;
    let Some((ports, certificates)) = listener else {
        let found = match (is_https, is_proxied) {
            (true, true) => Ok("this node has no TLS listener: a trusted proxy must terminate TLS"),
            (true, false) => Err("this node has no TLS listener; start it with --https"),
            (false, _) => Ok("the route redirects to HTTPS, but this node has no TLS listener: the request is served over HTTP"),
        };
        return answer.step("https", Code::E0513, found.map(|text| (text.to_owned(), ())).map_err(str::to_owned));
    };
    if !is_https {
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let location = ports.redirect_location(authority, uri.path_and_query().map_or("/", |target| target.as_str()));
        let location = location.as_ref().and_then(|location| location.to_str().ok()).unwrap_or("https://");
        answer.note("https", true, format!("a request over HTTP is redirected to {location} (308), and there:"));
    }
    let missing = format!("no certificate on this node covers `{host}`");
    let shown = match certificates.certificate_for(Some(host)) {
        Some(certificate) if has_passed(certificate.info().not_after) => {
            Err(format!("the certificate `{}` has expired", certificate.name()))
        }
        Some(certificate) if !has_passed(certificate.info().not_before.saturating_sub(1)) => {
            Err(format!("the certificate `{}` is not valid yet", certificate.name()))
        }
        Some(certificate) => Ok((format!("the certificate `{}` is used for `{host}`", certificate.name()), ())),
        None if is_proxied => Ok((format!("{missing}: the proxy in front must have a certificate"), ())),
        None => Err(format!("{missing}: TLS is refused")),
    };
    answer.step("certificate", Code::E0513, shown)
}

fn has_passed(seconds: i64) -> bool {
    std::time::UNIX_EPOCH.elapsed().is_ok_and(|now| u64::try_from(seconds).unwrap_or(0) < now.as_secs())
}

fn parse_url(url: &str) -> Result<(String, ParsedUrl), String> {
    let full = if let Some(rest) = url.strip_prefix("ws").filter(|rest| rest.starts_with("://") || rest.starts_with("s://")) {
        format!("http{rest}")
    } else if url.contains("://") {
        url.to_owned()
    } else {
        format!("http://{url}")
    };
    let uri: Uri = full.parse().map_err(|_| format!("`{url}` is not a URL"))?;
    let authority = uri.authority().ok_or_else(|| format!("`{url}` has no host"))?;
    let host = host::normalize(authority.as_str()).ok_or_else(|| format!("`{authority}` is not a host"))?;
    let path = path::normal(uri.path()).map_err(|error| format!("refused: {error}"))?.into_owned();
    Ok((format!("host `{host}`, path `{path}`"), ParsedUrl { uri, host, path }))
}

fn list(names: &BTreeSet<&str>) -> String {
    if names.is_empty() {
        return "none".to_owned();
    }
    let listed: Vec<_> = names.iter().take(KNOWN_ROUTES_LISTED_MAX).map(|name| format!("`{name}`")).collect();
    let more = names.len() - listed.len();
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    listed.join(", ") + &more
}

fn describe(route: &Route) -> String {
    let rule = &route.rule;
    let kind = if rule.exact { "exactly" } else { "prefix" };
    let mut text = format!("{kind} `{}{}` of `{}`", rule.host, rule.path, rule.component);
    if !rule.methods.is_empty() {
        text.push_str(&format!(", {}", rule.methods.join(" ")));
    }
    if rule.privacy.is_local {
        text.push_str(", for clients on the node's own machine");
    }
    if let Some(rewrite) = &rule.rewrite {
        text.push_str(&format!(", rewritten to `{rewrite}`"));
    }
    text
}

fn describe_release(live: &LiveTable, rule: &ReleaseRule, serving: &Backend) -> String {
    let ReleaseRule { new, old, .. } = rule;
    let counter = live.at(&(serving.component.id.clone(), *new)).and_then(|backend| backend.counter.as_ref());
    match rule.split {
        _ if rule.falls_back && counter.is_some_and(|counter| counter.is_tripped()) => {
            format!("{new} fails too often here, so {old} gets the requests")
        }
        Split::Trial => format!("{new} is being tested on single requests"),
        Split::Weight(weight) => format!("{new} gets {weight}% of the requests"),
        Split::Watch => format!("{new} is watched, with {old} as the standby"),
    }
}

/// Describes the endpoints, and whether all are full.
fn endpoints(backend: &Backend) -> Result<(String, bool), String> {
    let remotes = backend.endpoints.remotes().load();
    let all = || backend.endpoints.locals().iter().chain(&remotes.endpoints);
    if all().next().is_none() {
        if backend.is_scaled_to_0() {
            return Err(format!("`{}` is scaled to 0: its requests are refused at once", backend.component.id));
        }
        let queued = if may_wait(backend) { format!("queued for up to {:?}", backend.queue_wait()) } else { "not queued".to_owned() };
        return Err(format!("no instance of `{}` is ready; requests are {queued}", backend.component.id));
    }
    let full = all().all(|endpoint| endpoint.in_flight() >= endpoint.requests_max());
    Ok((format!("{} ready: {}", all().count(), all().map(|endpoint| describe_endpoint(endpoint)).collect::<Vec<_>>().join(", ")), full))
}

/// `.1 (0 of 100 in flight)` for a local instance, `node-7 (3 of 200 in flight from here)` for another node.
fn describe_endpoint(endpoint: &EndpointState) -> String {
    let in_flight = endpoint.in_flight();
    let capacity = endpoint.requests_max();
    let Some(node) = endpoint.node() else {
        return format!(".{} ({in_flight} of {capacity} in flight)", endpoint.target.ordinal().unwrap_or_default());
    };
    let state = match (node.is_silent(), node.is_ejected(clock::now())) {
        _ if endpoint.is_cut_off() => ", which cannot be reached",
        (true, _) => ", silent: tried last",
        (_, true) => ", ejected after failures",
        _ => "",
    };
    let name = if let EndpointLocation::Node(node) = endpoint.target.location { node.to_string() } else { String::new() };
    let region = endpoint.region().map(|region| format!(", in region {}", RegionName(&region.name))).unwrap_or_default();
    format!("{name} ({in_flight} of {capacity} in flight from here{region}{state})")
}

/// Whether requests without an endpoint are queued.
fn may_wait(backend: &Backend) -> bool {
    backend.queue_length() > 0 && !backend.queue_wait().is_zero()
}

fn queue(backend: &Backend, full: bool) -> Result<(String, ()), String> {
    let waiting = backend.component.waiting();
    let length = backend.queue_length();
    let metrics = &backend.component.metrics;
    let refused = [
        (RefusalReason::QueueFull, "found the queue full"),
        (RefusalReason::QueueWait, "timed out in the queue"),
        (RefusalReason::InstanceMemory, "found no instance memory"),
        (RefusalReason::NodeMemory, "found the memory of the node full"),
    ];
    let refused = refused.map(|(reason, words)| (metrics.refused(reason), words));
    let since: Vec<_> = refused.iter().filter(|(count, _)| *count > 0).map(|(count, words)| format!("{count} {words}")).collect();
    let since = if since.is_empty() { String::new() } else { format!("; since the worker's start {}", since.join(", ")) };
    let (text, is_queued) = match may_wait(backend) {
        true => (format!("{waiting} of {length} queued, for {:?} at most{since}", backend.queue_wait()), waiting < length as usize),
        false => (format!("there is no queue, and requests without a free endpoint are refused{since}"), false),
    };
    if full && !is_queued { Err(format!("full: {text}")) } else { Ok((text, ())) }
}
