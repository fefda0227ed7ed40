//! The placement rules as the manual states them, for the guarantees. Shares no code with the scheduler.

use model::{
    frozen::ScaleV1,
    id::{ComponentId, Name, NodeId, RevisionNumber},
    placement::{Constraints, TAINT_PREFIX},
};
use state::{AppRecord, NodeRecord, Placement, Rollout, State};

pub(super) fn of<'a>(state: &'a State, id: &ComponentId, revision: RevisionNumber) -> &'a Constraints {
    state.revision(&id.app, revision).map_or(Constraints::none(), |revision| revision.frozen.placement(&id.component))
}

/// Whether `node` has the selected labels, and no taint without a toleration.
pub(super) fn suits(node: &NodeRecord, rules: &Constraints) -> bool {
    let is_tolerated = |key: &str, value: &String| {
        rules.tolerations.iter().any(|one| one.key == key && one.value.as_ref().is_none_or(|tolerated| tolerated == value))
    };
    let mut taints = node.labels.iter().filter_map(|(key, value)| Some((key.strip_prefix(TAINT_PREFIX)?, value)));
    node.matches_constraints(rules) && taints.all(|(key, value)| is_tolerated(key, value))
}

/// The running instances on `node` that an instance of `id` must not meet, its own included.
pub(super) fn opponents<'a>(
    state: &'a State,
    node: NodeId,
    id: &'a ComponentId,
    revision: RevisionNumber,
) -> impl Iterator<Item = &'a Placement> {
    let avoids = |one: &ComponentId, revision, other: &ComponentId| {
        of(state, one, revision).anti_affinity.iter().any(|target| target.of(&one.app) == *other)
    };
    state.placements_on(node).filter(move |placement| {
        let other = &placement.instance.component;
        let counts = placement.should_run() && (other.app != id.app || placement.revision == revision);
        counts && (avoids(id, revision, other) || avoids(other, placement.revision, id))
    })
}

/// Thousandths of a core that an instance books.
pub(super) fn cpu_need(state: &State, id: &ComponentId, revision: RevisionNumber) -> u64 {
    let spec = state.revision(&id.app, revision).and_then(|revision| revision.component(id.component.as_str()));
    spec.map(|spec| u64::from(spec.cpu_millis)).filter(|millis| *millis > 100).unwrap_or_default()
}

pub(super) fn booked_cpu<'a>(state: &State, placements: impl Iterator<Item = &'a Placement>) -> u64 {
    placements.filter(|one| !one.is_parked()).map(|one| cpu_need(state, &one.instance.component, one.revision)).sum()
}

/// How many running instances the component of `placement` has beyond those that it keeps against any priority.
pub(super) fn spare_instances(state: &State, placement: &Placement, counts: impl Fn(&Placement) -> bool) -> usize {
    let id = &placement.instance.component;
    let Some(ScaleV1::Auto { min, .. }) = state.app(&id.app).and_then(|app| app.scale.get(&id.component)) else { return 0 };
    let keep = if is_job(state, id) { 0 } else { (*min).max(1) as usize };
    let same = |one: &&Placement| one.should_run() && one.instance.component == *id && one.revision == placement.revision;
    state.placements_of(&id.app).filter(same).filter(|one| counts(one)).count().saturating_sub(keep)
}

pub(super) fn is_job(state: &State, id: &ComponentId) -> bool {
    state.app(&id.app).is_some_and(|app| state.is_job(app))
}

/// The higher may take the room of the lower.
pub(super) fn rank(state: &State, id: &ComponentId, revision: RevisionNumber) -> (u32, bool) {
    (of(state, id, revision).priority, !is_job(state, id))
}

/// Whether `placement` is of a run that must leave for the service `id`.
pub(super) fn gives_way(state: &State, placement: &Placement, id: &ComponentId, revision: RevisionNumber) -> bool {
    let run = &placement.instance.component;
    is_job(state, run) && !is_job(state, id) && rank(state, run, placement.revision) < rank(state, id, revision)
}

pub(super) fn has_idle_instance(state: &State, app: &AppRecord, component: &Name) -> bool {
    app.is_idle(component) && (!state.is_job(app) || app.rollout == Rollout::Progressing)
}

/// Worlds with a quota have one namespace, and no component on every node.
pub(super) fn is_over_quota(state: &State) -> bool {
    state
        .namespace(&Name::default_namespace())
        .and_then(|namespace| namespace.policy.instances)
        .is_some_and(|quota| state.desired_instances() > quota)
}
