//! Rebalancing: moves instances so that a node that joins or returns gets its share.
//!
//! [`Rebalancer`] keeps the moves that are under way, in the memory of the leader; `search` finds new ones, and the plan
//! of each app carries them out. A new leader knows none: it stops the instance that an unfinished move has left as
//! surplus, and searches again.

mod search;
mod survey;

use std::collections::{BTreeMap, BTreeSet};

use model::id::{AppId, ComponentId, Index, NodeId, Timestamp};
use state::{
    State,
    command::{Availability, PlacementPhase},
};

use self::survey::Survey;
use crate::{
    limits::{
        MOVE_MILLIS_MAX, MOVE_PLACED_MILLIS_MAX, MOVE_RETRY_MILLIS, REBALANCE_BUSY_EVERY_MILLIS, REBALANCE_EVERY_MILLIS,
        REBALANCE_INSTANCES_PER_INTERVAL,
    },
    moves::Move,
    observed_state::{ObservedState, RegionDemands, is_failed},
};

#[derive(Debug, Default)]
pub struct Rebalancer {
    moves: BTreeMap<AppId, Vec<Move>>,
    /// When a component failed to move to a node.
    failed: BTreeMap<(ComponentId, NodeId), Timestamp>,
    last_search: Option<LastSearch>,
    survey: Survey,
    checks_searches: bool,
}

#[derive(Debug)]
struct LastSearch {
    at: Timestamp,
    index: Index,
    steady: BTreeSet<NodeId>,
    regions: RegionDemands,
    has_found: bool,
}

impl Rebalancer {
    /// For tests and simulations: panics if a search differs from one that reads all apps.
    pub fn checking() -> Self {
        Self { checks_searches: true, ..Self::default() }
    }

    /// Drops the moves that have ended, and begins new ones. Returns all that are under way, for
    /// [`ObservedState::moves`].
    pub fn update(&mut self, state: &State, observed: &ObservedState, now: Timestamp) -> BTreeMap<AppId, Vec<Move>> {
        let remembered = self.failed.len();
        self.failed.retain(|_, at| now.millis_since(*at) < MOVE_RETRY_MILLIS);
        if self.failed.len() < remembered {
            self.last_search = None;
        }
        for (app, mut moves) in std::mem::take(&mut self.moves) {
            moves.retain(|one| self.goes_on(state, observed, one, now));
            self.moves.extend((!moves.is_empty()).then_some((app, moves)));
        }
        if !observed.mass_silence && !observed.has_backlog && observed.steady.len() > 1 && self.is_search_due(state, observed, now) {
            let search = |survey: &mut Survey| search::find_moves(state, observed, &self.moves, &self.failed, survey, now);
            let found = search(&mut self.survey);
            assert!(!self.checks_searches || found == search(&mut Survey::default()), "the search has left out an app that can move");
            self.last_search = Some(LastSearch {
                at: now,
                index: state.index(),
                steady: observed.steady.clone(),
                regions: observed.regions.clone(),
                has_found: !found.is_empty(),
            });
            found.into_iter().for_each(|(app, one)| self.moves.entry(app).or_default().push(one));
        }
        self.moves.clone()
    }

    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.moves.values().flatten()
    }

    fn is_search_due(&self, state: &State, observed: &ObservedState, now: Timestamp) -> bool {
        self.last_search.as_ref().is_none_or(|last| {
            let interval = if last.has_found || !self.moves.is_empty() { REBALANCE_BUSY_EVERY_MILLIS } else { REBALANCE_EVERY_MILLIS };
            let interval = interval * (state.desired_instances() / REBALANCE_INSTANCES_PER_INTERVAL).max(1);
            let has_news =
                last.has_found || last.index != state.index() || last.steady != observed.steady || last.regions != observed.regions;
            has_news && now.millis_since(last.at) >= interval
        })
    }

    /// Whether `one` is neither done nor overtaken by a rollout or a fault.
    fn goes_on(&mut self, state: &State, observed: &ObservedState, one: &Move, now: Timestamp) -> bool {
        let Some(old) = state.placement(one.placement).filter(|old| old.should_run()) else { return false };
        let component = &old.instance.component;
        let is_calm = state.app(&component.app).is_some_and(|app| app.settled_revision().is_some());
        let is_open = state.node(one.to).is_some_and(|node| node.availability == Availability::Active);
        let has_fault = [one.to, old.node].iter().any(|node| observed.faults.contains_key(node));
        if !is_calm || !is_open || has_fault || !observed.keeps_scaled(one.to) || !observed.keeps_scaled(old.node) {
            return false;
        }
        let Some(new) = state.placements_of(&component.app).find(|new| one.has_placed(old, new)) else {
            return now.millis_since(one.at) < MOVE_PLACED_MILLIS_MAX && observed.takes_scaled(state, one.to);
        };
        let is_overdue = *observed.phase(new) != PlacementPhase::Ready && now.millis_since(one.at) >= MOVE_MILLIS_MAX;
        let has_failed = is_overdue || is_failed(observed.phase(new));
        self.failed.extend(has_failed.then(|| ((component.clone(), one.to), now)));
        !has_failed
    }
}
