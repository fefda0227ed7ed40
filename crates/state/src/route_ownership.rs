//! Route ownership. A route belongs to the app that has it, until another app takes it during a rollout. Both apps then
//! switch traffic in one step.

use std::collections::BTreeSet;

use model::{
    frozen::RouteKeyV1,
    id::{AppId, ComponentId, RevisionNumber},
};

use crate::{
    host_ownership,
    record::{AppRecord, Revision, Rollout},
    refused::{Refused, RouteCollision},
    replay::Rule,
    routes::{collide, routes_of},
    state::State,
};

/// Refuses a revision whose route collides with a route of another component, in the same app or in one that is not
/// being deleted.
pub(crate) fn refuse_collisions(state: &State, revision: &Revision) -> Result<(), Refused> {
    let mine: Vec<_> = routes_of(revision).collect();
    for (at, (component, number, route)) in mine.iter().enumerate() {
        let earlier = mine[..at].iter().find(|(other, _, theirs)| other != component && collide(route, theirs));
        if let Some((owner, _, _)) = earlier {
            return Err(collision(component, *number, route, owner));
        }
    }
    for (component, number, route) in &mine {
        if let Some(owner) = owner_of_colliding_route(state, &revision.app, route) {
            return Err(collision(component, *number, route, &owner));
        }
    }
    host_ownership::refuse_host_conflicts(state, revision)
}

/// As [`refuse_collisions`], for a revision that gets the traffic at once: no other app may serve one of its routes.
pub(crate) fn refuse_rollback_collisions(state: &State, revision: &Revision) -> Result<(), Refused> {
    refuse_collisions(state, revision)?;
    for (component, number, route) in routes_of(revision) {
        let served = other_apps_at(state, &revision.app, route).filter_map(|other| state.revision(&other.id, other.routed_revision()?));
        if let Some((owner, ..)) = served.flat_map(routes_of).find(|(_, _, theirs)| collide(route, theirs)) {
            return Err(collision(&component, number, route, &owner));
        }
    }
    Ok(())
}

/// The component of another app with a colliding route in its wanted or serving revision. During a rollout, a route
/// that only the serving revision has can be taken: [`State::apps_switching_with`] makes both apps switch in one step.
fn owner_of_colliding_route(state: &State, app: &AppId, route: &RouteKeyV1) -> Option<ComponentId> {
    let routes_move = state.follows(Rule::RoutesMove);
    let owns = |other: &AppRecord, number: RevisionNumber| number == other.wanted || !routes_move || other.rollout != Rollout::Progressing;
    let held = other_apps_at(state, app, route).flat_map(|other| other.active_revisions().map(move |number| (other, number)));
    let owned = held.filter(|(other, number)| owns(other, *number)).filter_map(|(other, number)| state.revision(&other.id, number));
    owned.flat_map(routes_of).find(|(_, _, theirs)| collide(route, theirs)).map(|(component, _, _)| component)
}

/// The other apps with a route of the same key in any kept revision, without those being deleted.
fn other_apps_at<'a>(state: &'a State, app: &'a AppId, route: &RouteKeyV1) -> impl Iterator<Item = &'a AppRecord> + use<'a> {
    let others = state.indexes.routes.apps_with_route(route).iter().filter(move |other| *other != app);
    others.filter_map(|other| state.app(other)).filter(|other| !other.is_deleting)
}

/// The other apps whose revision `number_of` has a route that collides with one of `revision`.
fn colliding<'a>(
    state: &'a State,
    revision: &'a Revision,
    number_of: fn(&AppRecord) -> Option<RevisionNumber>,
) -> impl Iterator<Item = &'a AppId> {
    routes_of(revision).flat_map(move |(_, _, route)| {
        let has_equal = move |other: &&AppRecord| {
            let theirs = number_of(other).and_then(|number| state.revision(&other.id, number));
            theirs.is_some_and(|theirs| routes_of(theirs).any(|(_, _, theirs)| collide(route, theirs)))
        };
        other_apps_at(state, &revision.app, route).filter(has_equal).map(|other| &other.id)
    })
}

/// Whether an app outside of `revisions` serves a colliding route.
pub(crate) fn are_served_by_others(state: &State, revisions: &[(AppId, RevisionNumber)]) -> bool {
    let wanted = revisions.iter().filter_map(|(app, number)| state.revision(app, *number));
    wanted
        .flat_map(|revision| colliding(state, revision, AppRecord::routed_revision))
        .any(|other| revisions.iter().all(|(app, _)| app != other))
}

impl State {
    /// The apps that must switch traffic together with `app`, itself included, because a route moves between them.
    /// Otherwise the route would have no app for a moment, or two.
    pub fn apps_switching_with(&self, app: &AppId) -> BTreeSet<AppId> {
        let mut together = BTreeSet::new();
        let mut open = vec![app.clone()];
        while let Some(app) = open.pop() {
            let Some(record) = self.app(&app).filter(|record| !record.is_deleting && !together.contains(&record.id)) else { continue };
            let takes_from =
                self.revision(&app, record.wanted).into_iter().flat_map(|wanted| colliding(self, wanted, AppRecord::routed_revision));
            let serving = record.routed_revision().and_then(|number| self.revision(&app, number));
            let gives_to = serving.into_iter().flat_map(|serving| colliding(self, serving, |other| Some(other.wanted)));
            open.extend(takes_from.chain(gives_to).cloned());
            together.insert(app);
        }
        together
    }
}

fn collision(component: &ComponentId, number: usize, route: &RouteKeyV1, owner: &ComponentId) -> Refused {
    Refused::RouteCollision(Box::new(RouteCollision {
        component: component.clone(),
        number,
        host: route.host.clone(),
        path: route.path.clone(),
        owner: owner.clone(),
    }))
}
