//! Watch events: filters the change log of the state by position, selection and permission.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::{ApiRole, ObjectChange, ObjectEvent, Position, Principal};
use model::{
    id::{AppId, Index, InstanceId, Name, PlacementId},
    kinds::Kind,
};
use serde_json::{Value, json};
use state::{ObjectKey, Op, Placement, State};

use crate::views::{limits::WATCH_EVENTS_MAX, object_views, state_view::StateView};

/// What a watcher selects and may read.
#[derive(Debug, Clone)]
pub struct WatchSelection {
    /// Empty: all kinds.
    pub kinds: Vec<String>,
    pub namespace: Option<Name>,
    pub principal: Principal,
}

impl WatchSelection {
    fn matches(&self, object: &ObjectKey) -> bool {
        let kind = self.kinds.is_empty() || self.kinds.iter().any(|kind| kind == object.kind());
        let within = match (&self.namespace, namespace(object)) {
            (None, _) => true,
            (Some(wanted), Some(found)) => wanted == found,
            // Nodes and the cluster belong to no namespace.
            (Some(_), None) => true,
        };
        let secret = matches!(object, ObjectKey::JoinToken(_) | ObjectKey::ApiToken(_));
        kind && within && (!secret || (self.principal.role >= ApiRole::Admin && self.principal.namespace.is_none()))
    }
}

/// A Namespace is in itself.
fn namespace(object: &ObjectKey) -> Option<&Name> {
    match object {
        ObjectKey::Cluster | ObjectKey::Node(..) | ObjectKey::JoinToken(_) | ObjectKey::ApiToken(_) => None,
        ObjectKey::App(app) | ObjectKey::Revision(app, _) => Some(&app.namespace),
        ObjectKey::Placement(_, instance) => Some(&instance.component.app.namespace),
        ObjectKey::Config(id) | ObjectKey::Secret(id) | ObjectKey::Store(id) | ObjectKey::Queue(id) | ObjectKey::Volume(id) => {
            Some(&id.namespace)
        }
        ObjectKey::Namespace(name) => Some(name),
    }
}

/// The next batch of changes after `at`, and the position after it.
///
/// # Errors
/// The oldest position that is still available.
pub fn next_changes(state: &State, at: Position, selection: &WatchSelection) -> Result<(Vec<state::ObjectChange>, Position), Index> {
    // The entry was only partly read, so it is read again.
    let from = if at.within.is_some() { Index(at.index.0.saturating_sub(1)) } else { at.index };
    let changes = state.changes_after(from).map_err(|compacted| compacted.oldest)?;
    let mut wanted = Vec::new();
    let mut behind = None;
    for change in changes.filter(|change| at.is_before(change.index, change.number)) {
        if wanted.len() == WATCH_EVENTS_MAX {
            return Ok((wanted, behind.unwrap_or(at)));
        }
        behind = Some(Position { index: change.index, within: Some(change.number) });
        if selection.matches(&change.object) {
            wanted.push(change.clone());
        }
    }
    // The watcher may have seen a newer position on another server.
    Ok((wanted, at.max(Position::after(state.index()))))
}

/// Each change with the current object.
pub fn events(state_view: &StateView, changes: &[state::ObjectChange]) -> Vec<ObjectEvent> {
    let placed = placed(&state_view.state, changes);
    changes.iter().map(|change| event(state_view, &placed, change)).collect()
}

/// In order of decision.
type PlacementsByInstance<'a> = BTreeMap<&'a InstanceId, Vec<&'a Placement>>;

/// The placements of the instances in `changes`. Looked up once per app: it can have thousands, and a rollout changes
/// each of them.
fn placed<'a>(state: &'a State, changes: &'a [state::ObjectChange]) -> PlacementsByInstance<'a> {
    let instance = |change: &'a state::ObjectChange| match &change.object {
        ObjectKey::Placement(_, instance) => Some((instance, Vec::new())),
        _ => None,
    };
    let mut placed: PlacementsByInstance<'a> = changes.iter().filter_map(instance).collect();
    let apps: BTreeSet<&AppId> = placed.keys().copied().map(|instance| &instance.component.app).collect();
    for placement in apps.into_iter().flat_map(|app| state.placements_of(app)) {
        if let Some(placements) = placed.get_mut(&placement.instance) {
            placements.push(placement);
        }
    }
    placed
}

fn event(state_view: &StateView, placed: &PlacementsByInstance<'_>, change: &state::ObjectChange) -> ObjectEvent {
    let state::ObjectChange { index, number, object, op } = change;
    let (op, shown) = match object {
        ObjectKey::Placement(id, instance) => instance_change(state_view, &placed[instance], *id, *op),
        _ => (*op, (*op != Op::Deleted).then(|| view(state_view, object)).flatten()),
    };
    let shown_change = ObjectChange {
        at: Position { index: *index, within: Some(*number) },
        kind: if shown.as_ref().is_some_and(|shown| shown["kind"] == Kind::Job.name()) { Kind::Job.name() } else { object.kind() }
            .to_owned(),
        namespace: namespace(object).cloned(),
        name: name(object),
        object: shown,
    };
    match op {
        Op::Added => ObjectEvent::Added(shown_change),
        Op::Modified => ObjectEvent::Modified(shown_change),
        Op::Deleted => ObjectEvent::Deleted(shown_change),
    }
}

/// Maps a change of the placement `id` to a change of its instance. During a rollout an instance has two placements. It
/// exists as long as one of them does, and shows the newest running one.
fn instance_change(state_view: &StateView, placements: &[&Placement], id: PlacementId, op: Op) -> (Op, Option<Value>) {
    let op = match op {
        Op::Added if placements.first().is_some_and(|oldest| oldest.id < id) => Op::Modified,
        Op::Deleted if !placements.is_empty() => Op::Modified,
        op => op,
    };
    let shown = placements.iter().max_by_key(|placement| (placement.should_run(), placement.id));
    (op, shown.map(|placement| json!(state_view.instance(placement))))
}

/// Without the namespace.
fn name(object: &ObjectKey) -> String {
    match object {
        ObjectKey::App(app) => app.name.to_string(),
        ObjectKey::Config(id) | ObjectKey::Secret(id) | ObjectKey::Store(id) | ObjectKey::Queue(id) | ObjectKey::Volume(id) => {
            id.name.to_string()
        }
        ObjectKey::Revision(app, number) => format!("{}.{number}", app.name),
        ObjectKey::Placement(_, instance) => {
            let component = &instance.component;
            format!("{}/{}.{}", component.app.name, component.component, instance.ordinal)
        }
        other => other.to_string(),
    }
}

/// The object as its list shows it. `None` for objects without a list and for deleted ones.
fn view(state_view: &StateView, object: &ObjectKey) -> Option<Value> {
    let state = &state_view.state;
    match object {
        ObjectKey::App(app) => state_view.app(app).map(|view| json!(view)),
        ObjectKey::Revision(app, number) => {
            let revisions = super::revisions::views(state, &state_view.apps, state.app(app)?);
            revisions.into_iter().find(|view| view.number == *number).map(|view| json!(view))
        }
        ObjectKey::Node(id, _) => state.node(*id).map(|node| json!(state_view.node(node))),
        ObjectKey::Config(id) => state.config(id).map(|config| json!(object_views::config(config))),
        ObjectKey::Secret(id) => state.secret(id).map(|secret| json!(object_views::secret(secret, (state_view.certificate)(secret)))),
        ObjectKey::Store(id) => state.store(id).map(|store| json!(object_views::store(store, Default::default()))),
        ObjectKey::Queue(id) => state.queue(id).map(|queue| json!(object_views::queue(queue, Default::default()))),
        ObjectKey::Volume(id) => state.volume(id).map(|volume| json!(object_views::volume(state, volume, Default::default()))),
        ObjectKey::Namespace(name) => state.namespace(name).map(|namespace| json!(object_views::namespace(namespace))),
        ObjectKey::Placement(..) | ObjectKey::Cluster | ObjectKey::JoinToken(_) | ObjectKey::ApiToken(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::id::Timestamp;
    use scheduler::ObservedState;
    use state::command::{Change, CommandV1, DeleteApp, PlacementPhase, UpdateStatus};

    use super::*;
    use crate::views::{
        fixture::{apply, apply_plan, deploy, founded, user_command},
        reports::WorkerReports,
    };

    /// More than one batch.
    const APPS: usize = 2 * WATCH_EVENTS_MAX + 50;

    fn everything() -> WatchSelection {
        let principal = Principal { name: "ana".into(), role: ApiRole::Admin, namespace: None };
        WatchSelection { kinds: Vec::new(), namespace: None, principal }
    }

    /// All changes after `at`, in batches.
    fn all_changes_from(state: &State, mut at: Position) -> (Vec<Position>, Position) {
        let mut heard = Vec::new();
        for _ in 0..20 {
            let (changes, behind) = next_changes(state, at, &everything()).expect("the position is available");
            if changes.is_empty() {
                return (heard, behind);
            }
            heard.extend(changes.iter().map(|change| Position { index: change.index, within: Some(change.number) }));
            at = behind;
        }
        panic!("the same changes are repeated: {heard:?}");
    }

    /// Resuming inside the newest entry must not skip or repeat changes.
    #[test]
    fn sends_each_change_once_from_any_position() {
        let mut state = founded();
        (0..APPS).for_each(|number| apply(&mut state, deploy(&format!("app-{number}"), "env: {A: \"1\"}")));
        let before = Position::after(state.index());
        apply_plan(&mut state);
        let whole = Position::after(state.index());
        let (all, behind) = all_changes_from(&state, before);
        assert!(all.len() >= APPS && all.iter().all(|at| at.index == state.index()), "{} changes", all.len());
        assert!(all.is_sorted_by(|one, next| one < next), "each change is sent once: {all:?}");
        assert_eq!(behind, whole);
        for cut in [0, 1, WATCH_EVENTS_MAX - 1, WATCH_EVENTS_MAX, all.len() - 1] {
            assert_eq!(all_changes_from(&state, all[cut]), (all[cut + 1..].to_vec(), whole), "after {}", all[cut]);
        }
        let ahead = Position { index: state.index().next(), within: Some(3) };
        assert_eq!(all_changes_from(&state, ahead), (Vec::new(), ahead), "a watcher ahead of the state waits");
    }

    /// Applies the events after `at` to a map from instance name to placement. Returns the next position and the number
    /// of added instances.
    fn follow_instances(state: &State, at: Position, known: &mut BTreeMap<String, u64>) -> (Position, usize) {
        let state_view = StateView {
            state: state.clone(),
            observed: ObservedState::default(),
            reports: WorkerReports::default(),
            now: Timestamp(0),
            apps: Arc::default(),
            used_memory: Default::default(),
            gateway_port: 80,
            https_port: None,
            certificate: Arc::new(|_| None),
            topics: Arc::new(|_, _| None),
        };
        let instances = WatchSelection { kinds: vec!["Instance".to_owned()], ..everything() };
        let (changes, behind) = next_changes(state, at, &instances).expect("the position is available");
        let events = events(&state_view, &changes);
        let added = events.iter().filter(|event| matches!(event, ObjectEvent::Added(_))).count();
        for event in events {
            match event {
                ObjectEvent::Added(change) | ObjectEvent::Modified(change) => {
                    let placement = change.object.and_then(|object| object["placement"].as_u64());
                    known.extend(placement.map(|placement| (change.name, placement)));
                }
                ObjectEvent::Deleted(change) => {
                    known.remove(&change.name);
                }
                other => panic!("no change: {other:?}"),
            }
        }
        (behind, added)
    }

    /// The first placement is removed after the second rollout, the third one after its rollout fails. The instance
    /// exists throughout.
    #[test]
    fn events_reproduce_instances_by_name() {
        let mut state = founded();
        let node = state.nodes().next().expect("there is one").id;
        let seen = |placement, phase| {
            CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(0), node, phases: vec![(PlacementId(placement), phase)] })
        };
        let failed = PlacementPhase::Failed { code: "E0301".to_owned(), message: String::new() };
        let delete = Change::DeleteApp(DeleteApp { app: "hello".parse().expect("an id") });
        let steps = [
            (deploy("hello", "env: {A: \"1\"}"), Some(1)),
            (seen(1, PlacementPhase::Ready), Some(1)),
            (deploy("hello", "env: {A: \"2\"}"), Some(2)),
            (seen(2, PlacementPhase::Ready), Some(2)),
            (seen(1, PlacementPhase::Stopped), Some(2)),
            (deploy("hello", "env: {A: \"3\"}"), Some(3)),
            (seen(3, failed), Some(2)),
            (seen(3, PlacementPhase::Stopped), Some(2)),
            (user_command(delete), Some(2)),
            (seen(2, PlacementPhase::Stopped), None),
        ];
        let start = Position::after(state.index());
        let mut known = BTreeMap::new();
        let mut at = start;
        let mut added = 0;
        for (number, (command, expected)) in steps.into_iter().enumerate() {
            apply(&mut state, command);
            apply_plan(&mut state);
            let (behind, new) = follow_instances(&state, at, &mut known);
            (at, added) = (behind, added + new);
            let expected: BTreeMap<_, _> = expected.map(|placement| ("hello/web.1".to_owned(), placement)).into_iter().collect();
            assert_eq!(known, expected, "after step {number}");
            let mut late = BTreeMap::new();
            follow_instances(&state, start, &mut late);
            assert_eq!(late, expected, "a new watcher after step {number}");
        }
        assert_eq!(added, 1, "it is one object");
    }
}
