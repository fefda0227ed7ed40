//! Which revision gets a request while its app has a release. Owns the trial, the weights, previews and links; must
//! never send anything: `mod.rs` does.

use http::{HeaderValue, Method, Request};
use http_body::Body as _;
use model::{release::ReleaseRule, rollout::Split};
use tokio::time::Instant;

use crate::{
    body::RequestBody,
    live_table::LiveTable,
    random,
    refusal::Refusal,
    release::cookies,
    release::counts::Outstanding,
    request::{Choice, DeliveryAttempt, Destination, HostAndPath, Link, LocalOnly, MessageBody, SocketDraw},
    table::{RouteMatch, TableRelease},
};

type Chosen = (Destination, Option<Box<Choice>>);

/// A request, and where each revision of its app would serve it.
struct Candidates<'a> {
    rule: &'a ReleaseRule,
    request: &'a Request<RequestBody>,
    new: Option<Destination>,
    old: Option<Destination>,
}

/// Replaces `serving`, the destination in the serving revision, where a release says so.
pub(crate) fn choose(
    live: &LiveTable,
    address: &HostAndPath,
    request: &Request<RequestBody>,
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
        return Ok((found, Some(Box::new(Choice { cookie, is_preview: true, ..Choice::default() }))));
    }
    let serving = match serving {
        Ok(serving) => serving,
        Err(refusal) => {
            // A page of the new revision may use a route that only that has.
            let mut seen = live.table.releases.values().filter(|release| is_client && may_have_seen(&release.rule, request));
            return seen.find_map(second).map(|found| (found, Some(Box::default()))).ok_or(refusal);
        }
    };
    let Some(release) = live.table.releases.get(&serving.route.rule.component.app) else { return Ok((serving, None)) };
    let (rule, second) = (&release.rule, second(release));
    let (new, old) = if rule.split == Split::Watch { (Some(serving.clone()), second) } else { (second, Some(serving.clone())) };
    let (destination, mut choice) = Candidates { rule, request, new, old }.choose().unwrap_or((serving, Choice::default()));
    if previewed.is_none() && token.is_some_and(|token| token.is_in_query) {
        choice.cookie = cookies::preview_cookie(None);
    }
    Ok((destination, Some(Box::new(choice))))
}

/// The destination in the revision of `release` that does not serve.
pub(crate) fn find_in<B>(live: &LiveTable, release: &TableRelease, address: &HostAndPath, request: &Request<B>) -> Option<Destination> {
    let route = match request.extensions().get::<Link>() {
        Some(link) => release.second.find_link(&link.to)?,
        None => match release.second.find(address.query(request)) {
            RouteMatch::Route(route) => route,
            RouteMatch::MethodNotAllowed(_) | RouteMatch::NotFound => return None,
        },
    };
    Some(Destination { route: route.clone(), backend: live.backend(route).clone() })
}

/// Whether `found` would win against the route of another app, once its revision serves.
fn outranks(found: &Destination, serving: Option<&Destination>) -> bool {
    serving.is_none_or(|serving| {
        serving.route.rule.component.app == found.route.rule.component.app || found.route.specificity() >= serving.route.specificity()
    })
}

fn may_have_seen<B>(rule: &ReleaseRule, request: &Request<B>) -> bool {
    match rule.split {
        Split::Trial => true,
        Split::Weight(weight) => cookies::affinity(request.headers()).is_some_and(|number| number < weight),
        Split::Watch => false,
    }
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
        let (is_safe, now) = (self.is_safe(), Instant::now());
        let (is_new_ready, is_old_ready) = (self.is_ready(&self.new), !is_foreign && self.is_ready(&self.old));
        let (mut cookie, mut trial): (Option<HeaderValue>, Option<Outstanding>) = (None, None);
        let is_new = match (pinned, self.rule.split) {
            (Some(revision), _) if revision == self.rule.new => is_new_ready || !is_old_ready,
            (Some(_), _) => !is_old_ready && is_new_ready && self.rule.split == Split::Watch,
            (None, split) if is_foreign || !is_old_ready && split == Split::Watch => split == Split::Watch,
            _ if !is_new_ready || self.rule.falls_back && (counter.is_tripped() || counter.is_stalled(now)) => false,
            (None, Split::Watch) => true,
            (None, Split::Weight(0)) => false,
            (None, Split::Weight(weight)) => self.draw(&mut cookie) < weight || !is_old_ready,
            (None, Split::Trial) => {
                trial = counter.try_trial(is_safe, now);
                trial.is_some()
            }
        };
        let is_hidden = self.rule.split == Split::Weight(0);
        let is_other_usable = if is_new { is_old_ready } else { is_new_ready && !counter.is_tripped() };
        let may_resend = is_safe && is_other_usable && pinned.is_none() && !is_foreign && !is_hidden;
        let tries_missing = link.is_none() && (self.rule.split == Split::Trial || cookies::is_asset(self.request.headers()));
        let falls_back = is_new && self.rule.falls_back;
        // The later attempts of a message prove nothing new.
        let is_repeated = is_foreign && attempt != Some(&DeliveryAttempt(1));
        let is_counted = !is_hidden && !is_repeated;
        let choice = Choice {
            outstanding: trial.or_else(|| (is_new && is_counted).then(|| counter.begin(now))),
            counter: is_counted.then_some(counter),
            has_counterpart: self.old.is_some() && !is_foreign,
            other: if is_new { &self.old } else { &self.new }.clone().filter(|_| may_resend && (falls_back || tries_missing)),
            is_trial: self.rule.split == Split::Trial,
            is_new,
            is_safe,
            falls_back,
            tries_missing,
            cookie,
            is_preview: false,
        };
        Some((if is_new { self.new } else { self.old }?, choice))
    }

    /// Whether the request may be sent twice. Messages are delivered at least once anyway.
    fn is_safe(&self) -> bool {
        let is_read = matches!(*self.request.method(), Method::GET | Method::HEAD | Method::OPTIONS) && self.request.body().is_end_stream();
        is_read || self.request.extensions().get::<MessageBody>().is_some()
    }

    fn is_ready(&self, destination: &Option<Destination>) -> bool {
        let is_local = self.request.extensions().get::<LocalOnly>().is_some();
        destination
            .as_ref()
            .is_some_and(|one| if is_local { !one.backend.endpoints.locals().is_empty() } else { !one.backend.endpoints.is_empty() })
    }

    /// A number below 100: that of the browser, or a random one, which a browser then keeps.
    fn draw(&self, cookie: &mut Option<HeaderValue>) -> u8 {
        let of_socket = || self.request.extensions().get::<SocketDraw>().map(|draw| draw.0);
        cookies::affinity(self.request.headers()).or_else(of_socket).unwrap_or_else(|| {
            let number = random::below(100) as u8;
            *cookie = cookies::is_from_browser(self.request).then(|| cookies::affinity_cookie(number)).flatten();
            number
        })
    }
}
