//! Which revision gets a request while its app has a release. Owns the trial, the weights, previews and links; must
//! never send anything: `mod.rs` does.

use std::{net::IpAddr, sync::Arc};

use http::{HeaderValue, Method, Request};
use http_body::Body as _;
use model::{policy::RoutePolicy, release::ReleaseRule, rollout::Split};
use tokio::time::Instant;

use crate::{
    body::RequestBody,
    live_table::LiveTable,
    normalize,
    policy::client_value,
    random,
    refusal::Refusal,
    release::{
        cookies,
        counts::{Counter, Detour},
        mark::ReleaseMark,
        stall::PathKeys,
    },
    request::{Choice, DeliveryAttempt, Destination, HostAndPath, Link, LocalOnly, MessageBody, SocketDraw},
    suffix_route,
    table::{RouteMatch, RouteQuery, TableRelease},
};

pub(crate) type Chosen = (Destination, Option<Box<Choice>>);

/// A request, and where each revision of its app would serve it.
struct Candidates<'a> {
    rule: &'a ReleaseRule,
    request: &'a Request<RequestBody>,
    client: IpAddr,
    has_several_hosts: bool,
    new: Option<Destination>,
    old: Option<Destination>,
}

/// Replaces `serving`, the destination in the serving revision, where a release says so.
pub(crate) fn choose(
    live: &LiveTable,
    address: &HostAndPath,
    request: &Request<RequestBody>,
    client: IpAddr,
    serving: Result<Destination, Refusal>,
) -> Result<Chosen, Refusal> {
    let is_client = request.extensions().get::<Link>().is_none();
    let token = (is_client && !live.table.previews.is_empty()).then(|| cookies::preview_token(request)).flatten();
    let previewed = token.and_then(|token| live.table.releases.get(live.table.previews.get(token.text)?));
    let second = |release: &TableRelease| find_in(live, release, address, request);
    if let Some(release) = previewed
        && let Some(found) = second(release).filter(|found| outranks(found, serving.as_ref().ok()))
    {
        let cookie = token.filter(|token| token.is_in_query).and_then(|_| cookies::preview_cookie(release.rule.preview.as_deref()));
        return Ok((found, uncounted(ReleaseMark { cookie, is_preview: true, ..ReleaseMark::default() })));
    }
    let serving = match serving {
        Ok(serving) => serving,
        Err(refusal) => {
            // A page or a redirect of the new revision may lead to a route that only that has, on a host without the cookie.
            let is_public = |release: &&TableRelease| is_client && matches!(release.rule.split, Split::Trial | Split::Weight(1..));
            let refusing = refusing_route(live, address, request, &refusal);
            let mut found = live.table.releases.values().filter(is_public).filter_map(second);
            let found = found.find(|found| outranks(found, refusing.as_ref())).ok_or(refusal)?;
            let (counter, mark) = (found.backend.counter.clone(), ReleaseMark { is_new: true, ..ReleaseMark::default() });
            return Ok((found, Some(Box::new(Choice { is_new: true, counter, mark, ..Choice::default() }))));
        }
    };
    let release = live.table.releases.get(&serving.route.rule.component.app).filter(|_| serving.route.caller.is_none());
    let Some(release) = release else { return Ok((serving, None)) };
    let (rule, second) = (&release.rule, second(release));
    let (new, old) = if rule.split == Split::Watch { (Some(serving.clone()), second) } else { (second, Some(serving.clone())) };
    let has_several_hosts = release.second.has_several_hosts();
    let (destination, mut choice) =
        Candidates { rule, request, client, has_several_hosts, new, old }.choose().unwrap_or((serving, Choice::default()));
    if previewed.is_none() && token.is_some_and(|token| token.is_in_query) {
        choice.mark.cookie = cookies::preview_cookie(None);
    }
    Ok((destination, Some(Box::new(choice))))
}

/// The route that has the path of `request`, but not its method.
pub(crate) fn refusing_route<B>(live: &LiveTable, address: &HostAndPath, request: &Request<B>, refusal: &Refusal) -> Option<Destination> {
    let Refusal::MethodNotAllowed(methods) = refusal else { return None };
    let RouteMatch::Route(route) = live.table.find(RouteQuery { method: methods.first()?, ..address.query(request) }) else { return None };
    Some(Destination { route: route.clone(), backend: live.backend(route).clone() })
}

/// For a request that only the new revision can answer.
pub(crate) fn uncounted(mark: ReleaseMark) -> Option<Box<Choice>> {
    Some(Box::new(Choice { mark: ReleaseMark { is_new: true, ..mark }, ..Choice::default() }))
}

/// The destination in the revision of `release` that does not serve.
pub(crate) fn find_in<B>(live: &LiveTable, release: &TableRelease, address: &HostAndPath, request: &Request<B>) -> Option<Destination> {
    let route = match request.extensions().get::<Link>() {
        Some(link) => release.second.find_link(&link.to)?,
        None => match release.second.find(address.query(request)) {
            RouteMatch::Route(found) => suffix_route::of(&live.table, found, address, request),
            RouteMatch::MethodNotAllowed(_) | RouteMatch::NotFound => return None,
        },
    };
    Some(Destination { route: route.clone(), backend: live.backend(route).clone() })
}

/// Whether `found` would win against the route of another app, once its revision serves.
pub(crate) fn outranks(found: &Destination, serving: Option<&Destination>) -> bool {
    serving.is_none_or(|serving| {
        serving.route.rule.component.app == found.route.rule.component.app || found.route.specificity() >= serving.route.specificity()
    })
}

impl Candidates<'_> {
    /// `None` leaves the request with the serving revision, uncounted.
    fn choose(self) -> Option<(Destination, Choice)> {
        let new = self.new.as_ref()?;
        let counter = new.backend.counter.clone()?;
        let extensions = self.request.extensions();
        let (link, attempt) = (extensions.get::<Link>(), extensions.get::<DeliveryAttempt>());
        let component = &new.route.rule.component;
        let caller = link.and_then(|link| link.from.as_ref()).filter(|(app, _)| *app == component.app).map(|(_, revision)| *revision);
        let pinned = caller.filter(|revision| [self.rule.new, self.rule.old].contains(revision));
        let is_foreign = attempt.is_some() && !self.rule.same_triggers.contains(&component.component);
        let (is_safe, is_watched) = (self.is_safe(), self.rule.split == Split::Watch);
        let is_new_ready = self.is_ready(&self.new) && (is_watched || !counter.lacks_keys());
        let is_old_retired = is_watched && self.rule.serves_alone && pinned != Some(self.rule.old);
        let is_old_ready = !is_foreign && !is_old_retired && self.is_ready(&self.old);
        let is_hidden = self.rule.split == Split::Weight(0);
        let mut choice = Choice { is_safe, has_counterpart: self.old.is_some() && !is_foreign, ..Choice::default() };
        // Only one revision holds a Volume, and the calls of all components go to that revision.
        let follows_volume = link.is_some_and(|link| link.from.is_some()) && self.rule.same_volumes.contains(&component.component);
        let is_new = match pinned {
            _ if follows_volume && is_new_ready => true,
            Some(revision) if follows_volume => !is_old_ready && revision == self.rule.new,
            Some(revision) if revision == self.rule.new => is_hidden || is_new_ready || !is_old_ready,
            Some(_) => !is_old_ready && is_new_ready && is_watched,
            None if is_foreign || !is_old_ready && is_watched => is_watched,
            // After the switch, the old revision is no way around a new `auth`.
            None if is_watched && self.replaces_auth() => true,
            None if is_hidden || !is_new_ready || self.rule.falls_back && counter.avoids(self.path()) => false,
            None if is_old_ready && (self.rule.falls_back || !is_watched) && self.is_unsupported_socket() => {
                choice.is_unsupported_socket = true;
                false
            }
            None => self.split(&counter, is_old_ready, &mut choice),
        };
        let is_other_usable = if is_new { is_old_ready } else { is_new_ready };
        let may_resend = is_safe && is_other_usable && pinned.is_none() && !is_foreign && !is_hidden;
        choice.is_new = is_new;
        choice.tries_missing = link.is_none() && cookies::is_asset(self.request);
        choice.falls_back = is_new && self.rule.falls_back;
        choice.other =
            if is_new { &self.old } else { &self.new }.clone().filter(|_| may_resend && (choice.falls_back || choice.tries_missing));
        choice.mark.is_new = is_new || matches!(self.policies(|policy| policy.auth.as_ref()), [None, Some(_)]);
        choice.mark.counter = link.is_none().then(|| counter.clone());
        if !is_new && matches!(self.rule.split, Split::Weight(1..)) && new.route.allows_origin(self.request.headers()) {
            choice.mark.announced_cors = new.route.rule.policy.clone().zip(self.request.headers().get(http::header::ORIGIN).cloned());
        }
        // The later attempts of a message prove nothing new.
        let is_repeated = is_foreign && attempt != Some(&DeliveryAttempt(1));
        if !is_hidden && !is_repeated {
            choice.outstanding = choice.outstanding.or_else(|| is_new.then(|| counter.begin(self.path(), Instant::now())));
            choice.counter = Some(counter);
        }
        Some((if is_new { self.new } else { self.old }?, choice))
    }

    /// Whether the stage gives the request to the new revision.
    fn split(&self, counter: &Arc<Counter>, is_old_ready: bool, choice: &mut Choice) -> bool {
        // Only a client that stays on its revision finds the target of that revision's redirect.
        let redirects_alike = || self.is_alike(|policy| policy.redirect.as_ref());
        let is_candidate = match self.rule.split {
            Split::Watch => true,
            Split::Weight(weight) => {
                let number = self.lasting_number(&mut choice.mark.cookie).or_else(|| redirects_alike().then(|| random::below(100) as u8));
                number.is_some_and(|number| number < weight) || !is_old_ready
            }
            // The next request of this client would go to the old revision.
            Split::Trial => {
                redirects_alike() && self.takes_sockets_alike() && !cookies::is_page(self.request) && self.hashed_number().is_none()
            }
        };
        if !is_candidate {
            return false;
        }
        let may_detour = self.rule.falls_back && is_old_ready && self.is_same_route();
        let detour = may_detour.then(|| counter.detour(self.path(), Instant::now())).flatten();
        choice.is_stalled = detour.is_some();
        match detour {
            Some(Detour::Old) => false,
            Some(Detour::Drawn(drawn)) => choice.drawn.insert(drawn).is_probe,
            None if self.rule.split == Split::Trial => {
                choice.outstanding = counter.try_trial(choice.is_safe, self.path(), Instant::now());
                choice.outstanding.is_some()
            }
            None => true,
        }
    }

    fn path(&self) -> PathKeys {
        PathKeys::of(self.request.method(), self.request.uri().path())
    }

    /// One policy of the old and of the new route.
    fn policies<T>(&self, field: fn(&RoutePolicy) -> Option<&T>) -> [Option<&T>; 2] {
        [&self.old, &self.new].map(|destination| field(&destination.as_ref()?.route.rule.policy.as_ref()?.spec))
    }

    fn is_alike<T: PartialEq>(&self, field: fn(&RoutePolicy) -> Option<&T>) -> bool {
        let [old, new] = self.policies(field);
        old == new
    }

    fn replaces_auth(&self) -> bool {
        matches!(self.policies(|policy| policy.auth.as_ref()), [Some(old), Some(new)] if old != new)
    }

    fn takes_sockets_alike(&self) -> bool {
        self.old.as_ref().zip(self.new.as_ref()).is_none_or(|(old, new)| old.route.takes_sockets() == new.route.takes_sockets())
    }

    /// Whether it is a WebSocket for a server that the new revision replaces by a handler without `websocket`.
    fn is_unsupported_socket(&self) -> bool {
        self.old.as_ref().is_some_and(|old| old.route.tunnels_sockets())
            && self.new.as_ref().is_some_and(|new| !new.route.tunnels_sockets() && !new.route.takes_sockets())
            && normalize::is_websocket(self.request)
    }

    /// Whether both revisions take the same requests, of the same callers.
    fn is_same_route(&self) -> bool {
        let routes = self.old.as_ref().zip(self.new.as_ref()).map(|(old, new)| (&old.route, &new.route));
        routes.is_some_and(|(old, new)| old.is_same_as(new))
            && self.takes_sockets_alike()
            && !self.replaces_auth()
            && self.is_alike(|policy| policy.redirect.as_ref())
    }

    /// Whether the request may be sent twice. Messages are delivered at least once anyway.
    fn is_safe(&self) -> bool {
        let is_read = matches!(*self.request.method(), Method::GET | Method::HEAD | Method::OPTIONS) && self.request.body().is_end_stream();
        is_read || self.request.extensions().get::<MessageBody>().is_some()
    }

    fn is_ready(&self, destination: &Option<Destination>) -> bool {
        let is_local = self.request.extensions().get::<LocalOnly>().is_some();
        let Some(endpoints) = destination.as_ref().map(|one| &one.backend.endpoints) else { return false };
        if is_local { !endpoints.locals().is_empty() } else { !endpoints.is_empty() && endpoints.cut_off_regions().is_none() }
    }

    /// From the value of `hashBy`, which either revision may have.
    fn hashed_number(&self) -> Option<u8> {
        let mut policies = [&self.new, &self.old].into_iter().filter_map(|destination| destination.as_ref()?.route.rule.policy.as_ref());
        policies.find_map(|policy| policy.user_hash(self.request, self.client)).map(|hash| (hash % 100) as u8)
    }

    /// A number below 100 that the next request of this client has too.
    fn lasting_number(&self, cookie: &mut Option<HeaderValue>) -> Option<u8> {
        let (headers, socket) = (self.request.headers(), self.request.extensions().get::<SocketDraw>());
        self.hashed_number().or_else(|| cookies::affinity(headers)).or_else(|| {
            // A cookie does not reach the other hosts.
            let derived = self.has_several_hosts.then(|| client_value::hash_browser(headers, self.client)).flatten();
            let number = derived.map(|hash| (hash % 100) as u8).or(socket.map(|draw| draw.0));
            if socket.is_some() || !cookies::is_from_browser(self.request) {
                return number;
            }
            let number = number.unwrap_or_else(|| random::below(100) as u8);
            *cookie = cookies::affinity_cookie(number);
            Some(number)
        })
    }
}
