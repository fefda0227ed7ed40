//! Chooses one of several endpoints, and admits a request there.

use std::sync::Arc;

use super::{EndpointState, Preference};
use crate::{
    balance::{region::FarRegion, streams::RequestKind},
    random,
};

pub(super) fn by_region(endpoints: &[Arc<EndpointState>]) -> impl Iterator<Item = &[Arc<EndpointState>]> {
    endpoints.chunk_by(|one, other| one.order().0 == other.order().0)
}

const PREFERENCES: [Preference; 3] = [Preference::Normal, Preference::Refused, Preference::Last];

/// The nodes of this region, and the nodes of the other regions.
pub(super) fn near_and_far(remotes: &[Arc<EndpointState>]) -> (&[Arc<EndpointState>], &[Arc<EndpointState>]) {
    remotes.split_at(remotes.partition_point(|endpoint| endpoint.region.is_none()))
}

/// A node with room that is not in `tried`: by preference, and within that by distance.
pub(super) fn pick_nearest(
    remotes: &[Arc<EndpointState>],
    tried: &[Arc<EndpointState>],
    kind: RequestKind,
    now: u64,
) -> Option<Arc<EndpointState>> {
    let (near, far) = near_and_far(remotes);
    if let Some(found) = pick_preferred(near, Preference::Normal, tried, kind, now) {
        return Some(found);
    }
    let mut regions: Vec<_> = by_region(far).filter(|endpoints| !endpoints[0].is_cut_off()).collect();
    regions.sort_by_cached_key(|endpoints| endpoints[0].region().map(FarRegion::round_trip_micros));
    let all = std::iter::once(near).chain(regions);
    let mut turns = PREFERENCES.into_iter().flat_map(|preference| all.clone().map(move |candidates| (preference, candidates))).skip(1);
    turns.find_map(|(preference, candidates)| pick_preferred(candidates, preference, tried, kind, now))
}

/// One of several local instances that has a free warm sandbox.
pub(super) fn pick_warm(locals: &[Arc<EndpointState>], kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
    if locals.len() <= 1 {
        return None;
    }
    let (before, after) = locals.split_at(random::below(locals.len()));
    after.iter().chain(before).find(|local| local.in_flight() < local.warm_sandboxes() && local.try_enter(kind, now)).cloned()
}

/// The better of two random candidates, if it has `preference` and room and is not in `tried`; else any such. The candidates
/// must be all local or all remote: a local count includes the requests of other gateways, and a remote count does not.
pub(super) fn pick_preferred(
    candidates: &[Arc<EndpointState>],
    preference: Preference,
    tried: &[Arc<EndpointState>],
    kind: RequestKind,
    now: u64,
) -> Option<Arc<EndpointState>> {
    let suits =
        |endpoint: &Arc<EndpointState>| endpoint.preference(now) == preference && !tried.iter().any(|one| Arc::ptr_eq(one, endpoint));
    let enters = |endpoint: &&Arc<EndpointState>| suits(endpoint) && endpoint.try_enter(kind, now);
    if candidates.len() <= 1 {
        return candidates.first().filter(enters).cloned();
    }
    let [first, second] = random::two_below(candidates.len());
    let (one, two) = (&candidates[first], &candidates[second]);
    let best = if suits(one) && (!suits(two) || one.is_better_than(two, now)) { one } else { two };
    // Both may be full while others have room: a request is refused only when all are full.
    std::iter::once(best).chain(&candidates[first..]).chain(&candidates[..first]).find(enters).cloned()
}
