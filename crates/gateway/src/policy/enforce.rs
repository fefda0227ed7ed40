//! The layer that applies the policies of a route. Owns their order: redirect, preflight, limit by address or header, `auth`, limit by
//! caller. A request for an app without policies passes without an allocation, and links have none. It waits only for keys that are not known yet.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
};

use futures_util::future::{Either, Ready, ready};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use site::Substitute;
use tower::{Service, ServiceExt as _};

use crate::{
    clock,
    exchange::Exchange,
    limits::KEYS_WAIT,
    live_table::LiveTable,
    mesh::AFFINITY_HEADER,
    normalize,
    policy::{
        Policy, ResponsePolicy,
        auth::{Auth, Caller},
        client_value, compress, cors,
        form::FormScanner,
        guard, jwt, overrides,
    },
    privacy,
    refusal::{BadRequest, Refusal, Unauthorized},
    request::{Destination, Link, RoutedRequest},
    route,
    table::{Route, RoutingTable},
    tunnel_request::TunnelRequest,
};

#[derive(Debug, Clone)]
pub(crate) struct Enforce<S> {
    pub(crate) inner: S,
}

/// A request that waits for keys.
type AfterKeys<R> = Pin<Box<dyn Future<Output = Result<R, Refusal>> + Send>>;

impl<S, R> Service<RoutedRequest> for Enforce<S>
where
    S: Service<RoutedRequest, Response = R, Error = Refusal, Future: Send> + Clone + Send + 'static,
{
    type Response = R;
    type Error = Refusal;
    type Future = Either<S::Future, Either<Ready<Result<R, Refusal>>, AfterKeys<R>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        let refuse = |refusal| Either::Right(Either::Left(ready(Err(refusal))));
        let guard = match before_auth(&mut routed) {
            Ok(guard) => guard,
            Err(refusal) => return refuse(refusal),
        };
        let refusal = match from_auth_on(&mut routed, guard.as_deref()) {
            Ok(()) => return Either::Left(self.inner.call(routed)),
            Err(refusal) => refusal,
        };
        if guard.as_ref().is_some_and(|guard| matches!(guard.auth, Some(Auth::Unavailable))) && !routed.address.is_socket {
            let inner = self.inner.clone();
            return Either::Right(Either::Right(Box::pin(async move { inner.oneshot(wait_for_api_keys(routed).await?).await })));
        }
        let may_be_new_key = jwt::may_need_new_keys(&refusal) && !routed.address.is_socket;
        let jwt = guard.as_ref().filter(|_| may_be_new_key).and_then(|guard| guard.auth.as_ref()?.jwt());
        let Some(keys) = jwt.map(|jwt| jwt.keys.clone()) else { return refuse(refusal) };
        let inner = self.inner.clone();
        Either::Right(Either::Right(Box::pin(async move {
            let is_outdated = pause(&mut routed, tokio::time::timeout(KEYS_WAIT, keys.refreshed())).await.is_err() && !keys.is_empty();
            match from_auth_on(&mut routed, guard.as_deref()) {
                Ok(()) => inner.oneshot(routed).await,
                // The token may be valid, and a client that gets 401 logs its user out.
                Err(Refusal::Unauthorized(Unauthorized::Signature)) if is_outdated => Err(Refusal::NoKeys),
                Err(refusal) => Err(refusal),
            }
        })))
    }
}

/// Waits for `keys`. The time counts neither against the timeouts of the request nor against a revision.
async fn pause<T>(routed: &mut RoutedRequest, keys: impl Future<Output = T>) -> T {
    routed.choice.iter_mut().for_each(|choice| (choice.outstanding, choice.drawn) = (None, None));
    let result = keys.await;
    let waited = routed.waiting_since.elapsed();
    (routed.deadline, routed.waiting_since) = (routed.deadline + waited, routed.waiting_since + waited);
    result
}

/// Waits while the node expects Secrets. They arrive with a new table, whose route and `auth` then apply to the request.
async fn wait_for_api_keys(mut routed: RoutedRequest) -> Result<RoutedRequest, Refusal> {
    let gateway = routed.exchange.connection.gateway.clone();
    if let Some(pending) = gateway.pending_secrets() {
        pause(&mut routed, pending.ended.cancelled()).await;
    }
    let live = gateway.publisher.live();
    let Destination { route, backend } = route::find_again(&live, &routed)?;
    routed.backend = backend;
    let before = std::mem::replace(&mut routed.route, route);
    recheck(&live, &mut routed, &before)?;
    from_auth_on(&mut routed, None)?;
    Ok(routed)
}

/// Returns the policy whose `auth` the request must pass.
fn before_auth(routed: &mut RoutedRequest) -> Result<Option<Arc<Policy>>, Refusal> {
    let policy = routed.route.rule.policy.clone();
    // The other revision of a release, or the route for reads, may have compressed what the client has.
    let is_conditional_write =
        !routed.request.method().is_safe() && (policy.is_some() || routed.request.headers().contains_key(header::IF_MATCH));
    let may_be_marked = routed.choice.is_some() || is_conditional_write || policy.as_ref().is_some_and(|policy| policy.spec.compress);
    let has_gzip_tag = may_be_marked && compress::unmark_tags(routed.request.headers_mut());
    if let Some(policy) = &policy {
        answer_without_component(routed, policy, has_gzip_tag)?;
        limit_rate(routed, policy, false)?;
    }
    // A middleware may be a login.
    if routed.route.rule.behind.is_some() {
        routed.exchange.is_guarded.store(true, Ordering::Relaxed);
    }
    let live = routed.exchange.connection.gateway.publisher.live();
    find_guard(&live.table, routed)
}

fn authenticate(routed: &mut RoutedRequest, guard: &Policy) -> Result<(), Refusal> {
    routed.exchange.is_guarded.store(true, Ordering::Relaxed);
    let caller = guard.caller(&routed.request)?;
    let _ = routed.exchange.key.set(caller.key);
    caller.set_headers(routed.request.headers_mut());
    Ok(())
}

fn from_auth_on(routed: &mut RoutedRequest, guard: Option<&Policy>) -> Result<(), Refusal> {
    let policy = routed.route.rule.policy.clone();
    if let Some(guard) = guard {
        authenticate(routed, guard)?;
    }
    let Some(policy) = &policy else { return Ok(()) };
    limit_rate(routed, policy, true)?;
    routed.affinity = policy.hash_by.as_ref().and_then(|value| client_value::hash(b"", value, &routed.request, routed.exchange.client));
    if let Some(hash) = routed.affinity {
        routed.request.headers_mut().insert(AFFINITY_HEADER, hash.into());
    }
    Ok(())
}

/// Answers preflights and redirects, and prepares the headers of every response.
fn answer_without_component(routed: &RoutedRequest, policy: &Arc<Policy>, has_gzip_tag: bool) -> Result<(), Refusal> {
    let headers = routed.request.headers();
    if policy.changes_responses() {
        let (origin, accepts_gzip) = (headers.get(header::ORIGIN).cloned(), policy.spec.compress && compress::accepts_gzip(headers));
        let _ =
            routed.exchange.response_policy.set(Box::new(ResponsePolicy { policy: policy.clone(), origin, accepts_gzip, has_gzip_tag }));
    }
    // Browsers follow no redirect of a preflight.
    if let Some(cors) = policy.cors.as_ref().filter(|_| cors::preflight_method(&routed.request).is_some()) {
        return Err(Refusal::answer(StatusCode::NO_CONTENT, cors.preflight_headers(headers), ""));
    }
    let Some(target) = &policy.spec.redirect else { return Ok(()) };
    let location =
        HeaderValue::try_from(routed.route.redirected(target, routed.request.uri()).into_bytes()).map_err(|_| BadRequest::Target)?;
    Err(Refusal::answer(StatusCode::PERMANENT_REDIRECT, HeaderMap::from_iter([(header::LOCATION, location)]), ""))
}

fn limit_rate(routed: &RoutedRequest, policy: &Policy, knows_caller: bool) -> Result<(), Refusal> {
    let Some(limit) = policy.rate_limit.as_ref().filter(|limit| limit.needs_caller() == knows_caller) else { return Ok(()) };
    // The end of a socket is not the client's request, and its component should learn of it.
    if routed.address.is_closed_socket {
        return Ok(());
    }
    let (exchange, key) = (&routed.exchange, limit.key(&routed.request, routed.exchange.client));
    let admitted = exchange.connection.gateway.rates.admit(limit, key, clock::micros(exchange.started) * 1_000);
    admitted.map_err(|wait| Refusal::RateLimited { wait })
}

/// Returns the guard of the request, and keeps the request away from revisions and files that have another guard.
fn find_guard(table: &RoutingTable, routed: &mut RoutedRequest) -> Result<Option<Arc<Policy>>, Refusal> {
    let RoutedRequest { route, address, request, choice, exchange, .. } = routed;
    if request.extensions().get::<Link>().is_some() {
        return Ok(None);
    }
    let is_socket = address.is_socket || route.takes_sockets() && normalize::is_websocket(request);
    let may_reach_upstream = route.rule.reaches_upstream()
        || choice.as_ref().and_then(|choice| choice.other.as_ref()).is_some_and(|other| other.route.rule.reaches_upstream());
    let methods = if may_reach_upstream { overrides::methods(request)? } else { Vec::new() };
    let access = guard::Access { is_socket, overrides: &methods, ..address.access(request) };
    let mut required = guard::required(table, route, access)?.cloned();
    if route.rule.reaches_upstream() && request.method().as_str().eq_ignore_ascii_case("POST") {
        guard_form(table, route, access, request, exchange, &mut required)?;
    }
    let is_upload_beside_guards =
        route.rule.reaches_upstream() && !http_body::Body::is_end_stream(request.body()) && guard::has_guards(table, route, access);
    let other = choice.as_mut().and_then(|choice| {
        // The other revision gets the request only if it needs no other check, and would serve it at all.
        let is_alike = |other: &Route| {
            guard::in_revision(table, other, access).is_ok_and(|own| own.is_none() || guard::is_same(own, required.as_ref()))
                && other.rule.policy.as_ref().is_none_or(|policy| policy.spec.redirect.is_none())
        };
        choice.other.take_if(|other| !is_alike(&other.route));
        choice.other.as_ref().map(|other| &other.route)
    });
    let mut withheld = Vec::new();
    for route in [&*route].into_iter().chain(other) {
        let Some(facts) = &route.rule.site else { continue };
        let scope =
            |page: Substitute| guard::withheld_scope(table, route, access, required.as_ref(), &page.path(facts.fallback.as_deref()));
        withheld.extend(Substitute::ALL.into_iter().filter_map(|page| Some((page, scope(page)?))));
    }
    withheld.into_iter().for_each(|(page, scope)| page.withhold(scope, request.headers_mut()));
    if is_upload_beside_guards {
        if exchange.bytes_in.load(Ordering::Relaxed) == 0 {
            exchange.body_start.get_or_init(Box::default);
        }
        request.headers_mut().insert(crate::headers::GUARDED_HEADER, http::HeaderValue::from_static("1"));
    }
    Ok(required)
}

/// The body of a form can name another method, and arrives only after this decision. If the request passes the guard of such a method,
/// that guard becomes `required`. The methods with any other guard make the body fail.
fn guard_form<B>(
    table: &RoutingTable,
    route: &Route,
    access: guard::Access<'_>,
    request: &Request<B>,
    exchange: &Exchange,
    required: &mut Option<Arc<Policy>>,
) -> Result<(), Refusal> {
    let candidates = guard::override_candidates(table, route, access);
    if candidates.is_empty() {
        return Ok(());
    }
    let Some(mut scanner) = FormScanner::new(request.headers()) else { return Ok(()) };
    let mut failed = None;
    for method in candidates {
        let guard = guard::required(table, route, guard::Access { overrides: std::slice::from_ref(&method), ..access });
        let guard = guard.map(Option::<&Arc<Policy>>::cloned);
        match guard {
            Ok(None) => {}
            Ok(guard) if guard::is_same(guard.as_ref(), required.as_ref()) => {}
            Ok(Some(guard)) if required.is_none() && !guard::is_same(Some(&guard), failed.as_ref()) && guard.caller(request).is_ok() => {
                *required = Some(guard);
            }
            other => {
                failed = other.ok().flatten();
                scanner.forbidden.push(method);
            }
        }
    }
    if scanner.forbidden.is_empty() {
        return Ok(());
    }
    let mut current = exchange.form.get_or_init(Box::default).lock();
    let is_scanned = |method: &Method| current.as_ref().is_some_and(|current| current.forbidden.contains(method));
    if exchange.bytes_in.load(Ordering::Relaxed) == 0 {
        *current = Some(scanner);
    } else if !scanner.forbidden.iter().all(is_scanned) {
        // The guard is newer than the part of the body that is buffered for a retry.
        return Err(Unauthorized::Withdrawn.into());
    }
    Ok(())
}

/// Checks a queued request again, whose route is that of a newer table.
pub(crate) fn recheck(live: &LiveTable, routed: &mut RoutedRequest, before: &Route) -> Result<(), Refusal> {
    let rule = &routed.route.rule;
    let takes_sockets = rule.component.app == before.rule.component.app && routed.route.takes_sockets();
    if routed.address.is_socket && !takes_sockets || privacy::hides(&routed.route, &routed.address, &routed.request, &routed.exchange) {
        return Err(Refusal::NoRoute);
    }
    if routed.request.extensions().get::<TunnelRequest>().is_some() && !routed.route.tunnels_sockets() {
        return Err(Refusal::Upgrade);
    }
    if let Some(policy) = &rule.policy {
        answer_without_component(routed, policy, false)?;
    }
    // A request from a middleware keeps its caller.
    if routed.request.extensions().get::<Link>().is_none() {
        Caller::default().set_headers(routed.request.headers_mut());
    }
    find_guard(&live.table, routed)?.map_or(Ok(()), |guard| authenticate(routed, &guard))
}
