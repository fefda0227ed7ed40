//! Which route answers a preflight of CORS. It has no cookie and no token, so during a release it stands for a request to either revision.

use http::{HeaderName, Request};
use model::rollout::Split;

use crate::{
    live_table::LiveTable,
    policy::{cors, guard},
    release::{choice, cookies::PREVIEW, mark::ReleaseMark},
    request::{Choice, Destination, HostAndPath, Link},
    table::{RouteMatch, RouteQuery, RoutingTable, TableRelease},
};

/// The route of the request that a preflight announces, if the gateway answers for it.
pub(crate) fn find<B>(live: &LiveTable, address: &HostAndPath, request: &Request<B>) -> Option<(Destination, Option<Box<Choice>>)> {
    let method = cors::preflight_method(request).filter(|_| request.extensions().get::<Link>().is_none())?;
    let announced = guard::Access { query: RouteQuery { method: &method, ..address.query(request) }, ..address.access(request) };
    let find_in = |table: &RoutingTable| match table.find_announced(announced.query) {
        RouteMatch::Route(route) => {
            let route = guard::through_middleware(&live.table, route, announced);
            Some(Destination { route: route.clone(), backend: live.backend(route).clone() })
        }
        RouteMatch::MethodNotAllowed(_) | RouteMatch::NotFound => None,
    };
    let (serving, allows) = (find_in(&live.table), |found: &Destination| found.route.allows_origin(request.headers()));
    // A serving route without `cors` may leave preflights to its component, and a hidden revision must not change that.
    // Behind `auth` the component gets none.
    let is_guarded = |serving: &Destination| !matches!(guard::required(&live.table, &serving.route, address.access(request)), Ok(None));
    let is_harmless = serving.as_ref().is_none_or(|serving| serving.route.cors().is_some() || is_guarded(serving))
        || cors::may_send(request.headers(), &HeaderName::from_static(PREVIEW));
    let may_answer = |release: &&TableRelease| match release.rule.split {
        Split::Watch => false,
        Split::Trial | Split::Weight(0) => is_harmless,
        Split::Weight(_) => true,
    };
    let mut new = live.table.releases.values().filter(may_answer).filter_map(|release| find_in(&release.second));
    if !serving.as_ref().is_some_and(allows)
        && let Some(found) = new.find(|found| allows(found) && choice::outranks(found, serving.as_ref()))
    {
        return Some((found, choice::uncounted(ReleaseMark::default())));
    }
    let serving = serving.filter(|serving| serving.route.cors().is_some())?;
    let watched = live.table.releases.get(&serving.route.rule.component.app).filter(|release| release.rule.split == Split::Watch);
    let may_be_undone = watched.is_some_and(|release| allows(&serving) && !find_in(&release.second).as_ref().is_some_and(allows));
    Some((serving, may_be_undone.then(|| choice::uncounted(ReleaseMark::default())).flatten()))
}
