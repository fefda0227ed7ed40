//! The routing layer. Owns the 404 without a route, the 405 for other methods, and the checks of a route before a
//! request is queued: the redirect to HTTPS and the refusal of upgrades. Challenges of an issuer come before all routes,
//! the health path after them.
//! Must never wait.

use std::{
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::{Either, Ready, ready};
use http::Request;
use model::{id::AppId, rollout::Split};
use tower::Service;

use crate::{
    acme_challenge,
    exchange::Exchange,
    limits::LOCAL_HOSTS_NAMED_MAX,
    live_table::LiveTable,
    next_call, normalize, preflight, privacy, readiness,
    refusal::Refusal,
    release::choice::{self, Chosen},
    request::{Destination, HostAndPath, Link, NormalizedRequest, RoutedRequest},
    suffix_route,
    table::{Route, RouteMatch, RoutingTable},
};

#[derive(Debug, Clone)]
pub(crate) struct FindRoute<S> {
    pub(crate) inner: S,
}

impl<S, R> Service<NormalizedRequest> for FindRoute<S>
where
    S: Service<RoutedRequest, Response = R, Error = Refusal>,
{
    type Response = R;
    type Error = Refusal;
    type Future = Either<Ready<Result<R, Refusal>>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, normalized: NormalizedRequest) -> Self::Future {
        let NormalizedRequest { request, address, exchange } = normalized;
        let live = exchange.connection.gateway.publisher.live();
        if let Some(answer) = answer_challenge(&live.table, &address, &request) {
            return Either::Left(ready(Err(answer)));
        }
        if &*address.host == readiness::HOST
            && let Some(answer) = answer_readiness(&address, &request, &exchange)
        {
            return Either::Left(ready(Err(answer)));
        }
        let found = match preflight::find(&live, &address, &request) {
            Some(found) => Ok(found),
            None if live.table.releases.is_empty() => find_route(&live, &address, &request).map(|serving| (serving, None)),
            None => choice::choose(&live, &address, &request, exchange.client, find_route(&live, &address, &request)),
        };
        let found = found.map_err(|refusal| keep_methods_private(&live, &address, &request, &exchange, refusal));
        let found = found.and_then(|(found, choice)| Ok((keep_middleware(&live, &request, found)?, choice)));
        let found = found.and_then(|found| keep_private(found, &address, &request, &exchange));
        if let Ok((destination, _)) = &found
            && let Some(vary) = live.table.vary(&destination.route, address.query(&request))
            && request.extensions().get::<Link>().is_none()
        {
            let _ = exchange.vary.set(vary);
        }
        drop(live);
        let (Destination { route, backend }, mut choice) = match found {
            Ok(found) => found,
            Err(Refusal::NoRoute) => {
                let refusal = answer_readiness(&address, &request, &exchange).unwrap_or_else(|| no_route(&address, &request, &exchange));
                return Either::Left(ready(Err(refusal)));
            }
            Err(refusal) => return Either::Left(ready(Err(refusal))),
        };
        let _ = exchange.component.set(backend.component.clone());
        exchange.connection.gateway.publisher.report_load_of(&backend.component);
        // A socket is checked by its session.
        if request.extensions().get::<Link>().is_none() && !address.is_socket && exchange.method != http::Method::CONNECT {
            let _ = exchange.route.set(route.clone());
        }
        if let Some(choice) = &mut choice {
            let _ = exchange.release.set(Box::new(std::mem::take(&mut choice.mark)));
        }
        // The redirect comes first: a WebSocket is redirected, and refused over TLS.
        let upgrade = || {
            if (route.takes_sockets() || route.tunnels_sockets()) && normalize::is_websocket(&request) {
                Ok(())
            } else {
                normalize::check_upgrade(&request)
            }
        };
        if let Err(refusal) = privacy::require_https(&route, &request, &exchange).and_then(|()| upgrade()) {
            return Either::Left(ready(Err(refusal)));
        }
        let deadline = exchange.started + route.rule.timeout;
        let waiting_since = exchange.started;
        let pinned = choice.as_ref().map(|_| backend.revision);
        Either::Right(self.inner.call(RoutedRequest {
            request,
            address,
            exchange,
            route,
            backend,
            deadline,
            waiting_since,
            pinned,
            affinity: None,
            choice,
        }))
    }
}

/// A 405 would show that a `localhost` route exists.
fn keep_methods_private<B>(
    live: &LiveTable,
    address: &HostAndPath,
    request: &Request<B>,
    exchange: &Exchange,
    refusal: Refusal,
) -> Refusal {
    let refusing = choice::refusing_route(live, address, request, &refusal);
    if refusing.is_some_and(|found| privacy::is_out_of_reach(&found.route, request.headers(), exchange)) {
        Refusal::NoRoute
    } else {
        refusal
    }
}

fn keep_middleware<B>(live: &LiveTable, request: &Request<B>, found: Destination) -> Result<Destination, Refusal> {
    if next_call::skips_middleware(&live.table, request, &found.route) {
        Err(Refusal::NoEndpoint { waited: Duration::ZERO })
    } else {
        Ok(found)
    }
}

/// A request reaches neither revision of a release through a route that is hidden from it.
fn keep_private<B>(mut found: Chosen, address: &HostAndPath, request: &Request<B>, exchange: &Exchange) -> Result<Chosen, Refusal> {
    let is_hidden = |destination: &Destination| privacy::hides(&destination.route, address, request, exchange);
    if let Some(choice) = &mut found.1 {
        choice.other.take_if(|other| is_hidden(other) || privacy::require_https(&other.route, request, exchange).is_err());
    }
    if is_hidden(&found.0) { Err(Refusal::NoRoute) } else { Ok(found) }
}

fn answer_challenge<B>(table: &RoutingTable, address: &HostAndPath, request: &Request<B>) -> Option<Refusal> {
    let thumbprint = table.acme_thumbprint.as_ref()?;
    let token = acme_challenge::token(request.uri().path()).filter(|_| table.acme_hosts.contains_key(&address.host))?;
    Some(acme_challenge::answer(token, thumbprint))
}

fn answer_readiness<B>(address: &HostAndPath, request: &Request<B>, exchange: &Exchange) -> Option<Refusal> {
    let gateway = &exchange.connection.gateway;
    let is_hidden = |route: &Route| privacy::is_out_of_reach(route, request.headers(), exchange);
    readiness::answer(&gateway.publisher.live(), gateway.draining.load(Ordering::Relaxed), address.path(request.uri()), is_hidden)
}

/// The route that an open socket of `app` has now, in either revision of a release.
pub(crate) fn find_for_socket<B>(
    live: &LiveTable,
    app: &AppId,
    address: &HostAndPath,
    head: &Request<B>,
    serves: impl Fn(&Route) -> bool,
    admits: impl Fn(&Route) -> bool,
) -> Option<Arc<Route>> {
    let release = live.table.releases.get(app);
    // Before the switch it may be a socket that only the new revision admits.
    let is_split = release.is_some_and(|release| release.rule.split != Split::Watch);
    let serving = find_route(live, address, head).ok().map(|found| found.route);
    // After the switch, the old revision is no way around a new middleware or a new `auth`.
    let usable = release.filter(|release| is_split || !release.rule.serves_alone && serving.as_deref().is_none_or(&admits));
    let routes = serving.into_iter().chain(usable.and_then(|release| Some(choice::find_in(live, release, address, head)?.route)));
    routes.filter(|route| serves(route) && route.rule.component.app == *app).min_by_key(|route| is_split && !admits(route))
}

/// The destination of a waiting request in a newer table: in the revision that a release chose, while the table has it. The
/// standby keeps a request only if it can serve.
pub(crate) fn find_again(live: &LiveTable, routed: &RoutedRequest) -> Result<Destination, Refusal> {
    let release = routed
        .pinned
        .and_then(|pinned| live.table.releases.get(&routed.route.rule.component.app).filter(|one| one.second_revision() == pinned));
    let pinned = release.and_then(|release| {
        let found = choice::find_in(live, release, &routed.address, &routed.request)?;
        (release.rule.split != Split::Watch || found.backend.endpoints.can_serve()).then_some(found)
    });
    keep_middleware(live, &routed.request, pinned.map_or_else(|| find_route(live, &routed.address, &routed.request), Ok)?)
}

/// The destination of `request` in the serving revision.
fn find_route<B>(live: &LiveTable, address: &HostAndPath, request: &Request<B>) -> Result<Destination, Refusal> {
    let route = match request.extensions().get::<Link>() {
        Some(link) => {
            let found = match next_call::renamed_target(&live.table, request) {
                Some(renamed) => live.table.find_link(&renamed),
                None => {
                    let own = link.from.as_ref().filter(|(app, _)| *app == link.to.app);
                    own.and_then(|(_, revision)| live.table.find_pinned_link(&link.to, *revision))
                        .or_else(|| live.table.find_link(&link.to))
                }
            };
            found.ok_or(Refusal::NoEndpoint { waited: Duration::ZERO })?
        }
        None => match live.table.find(address.query(request)) {
            RouteMatch::Route(route) => suffix_route::of(&live.table, route, address, request),
            RouteMatch::MethodNotAllowed(methods) => return Err(Refusal::MethodNotAllowed(methods)),
            RouteMatch::NotFound => return Err(Refusal::NoRoute),
        },
    };
    Ok(Destination { route: route.clone(), backend: live.backend(route).clone() })
}

/// Someone who opens `localhost` on this machine learns the names under it. Nobody else learns any host.
fn no_route<B>(address: &HostAndPath, request: &Request<B>, exchange: &Exchange) -> Refusal {
    let is_local = privacy::is_local(request.headers(), exchange) && ["localhost", "127.0.0.1", "[::1]"].contains(&&*address.host);
    if !is_local {
        return Refusal::NoRoute;
    }
    let live = exchange.connection.gateway.publisher.live();
    let hosts = live.table.host_patterns().into_iter().filter(|host| host.ends_with(".localhost"));
    let hosts: Vec<String> = hosts.take(LOCAL_HOSTS_NAMED_MAX).map(str::to_owned).collect();
    if hosts.is_empty() { Refusal::NoRoute } else { Refusal::NoLocalRoute(hosts) }
}
