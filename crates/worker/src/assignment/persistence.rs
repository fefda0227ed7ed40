//! The last assignment on disk, from which a restarted worker serves before it reaches a server. Secrets are removed before.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use api::node::{AssignedApp, AssignedCluster, AssignedProgram, AssignedRelease, AssignedRoute, Assignment, AssignmentPart, GuardedRoutes};
use api::pace::Pace;
use model::{
    backoff::Backoff,
    id::{AppId, Digest, Generation, NodeId, RevisionNumber},
    problem::chain,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    assignment::{
        journal::{self, Journal, Journaled, PersistError},
        state::{AppAssignment, AssignmentState},
    },
    limits::retry_backoff,
};

/// How long reports wait for one write. Well below the 10 s after which a node is silent.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(3);

/// Reads the last assignment; none when the file is missing.
pub fn load(path: &Path) -> Result<Option<AssignmentPart>, PersistError> {
    let Some((saved, changes)) = journal::read::<SavedAssignment, AssignmentPart>(path)? else { return Ok(None) };
    let mut whole = AssignmentPart::from(saved);
    let mut apps: BTreeMap<AppId, AssignedApp> = whole.apps.into_iter().map(|app| (app.app.clone(), app)).collect();
    for change in changes {
        if change.since != Some(whole.generation) {
            return Err(PersistError::Gap { path: path.to_owned() });
        }
        change.gone.iter().for_each(|app| drop(apps.remove(app)));
        apps.extend(change.apps.into_iter().map(|app| (app.app.clone(), app)));
        whole.generation = change.generation;
        whole.cluster = change.cluster.or(whole.cluster);
    }
    Ok(Some(AssignmentPart { apps: apps.into_values().collect(), ..whole }))
}

/// Reads the last assignment; logs an error and returns none when it cannot be used.
pub fn load_or_log(path: &Path) -> Option<AssignmentPart> {
    load(path).unwrap_or_else(|error| {
        tracing::error!(error = %chain(&error), "the last assignment cannot be used; waiting for the control plane");
        None
    })
}

/// The first line of the file. Each further one is an [`AssignmentPart`].
#[derive(Debug, Deserialize)]
struct SavedAssignment {
    #[serde(flatten)]
    assignment: Assignment,
    #[serde(default)]
    prepare: BTreeMap<AppId, Vec<Digest>>,
    #[serde(default)]
    serving: BTreeMap<AppId, RevisionNumber>,
    #[serde(default)]
    releases: BTreeMap<AppId, AssignedRelease>,
    /// Only in files of release 0.5 and earlier.
    #[serde(default)]
    guarded: BTreeMap<AppId, GuardedRoutes>,
    #[serde(default)]
    cluster: AssignedCluster,
}

impl From<SavedAssignment> for AssignmentPart {
    fn from(SavedAssignment { assignment, mut prepare, mut serving, mut releases, mut guarded, cluster }: SavedAssignment) -> Self {
        let mut part = Self { cluster: Some(cluster), ..Self::from(assignment) };
        let known: BTreeSet<AppId> = part.apps.iter().map(|app| app.app.clone()).collect();
        let others: BTreeSet<AppId> =
            prepare.keys().chain(serving.keys()).chain(guarded.keys()).filter(|app| !known.contains(*app)).cloned().collect();
        part.apps.extend(others.into_iter().map(AssignedApp::empty));
        for app in &mut part.apps {
            app.prepare = prepare.remove(&app.app).unwrap_or_default();
            app.serving = serving.remove(&app.app);
            app.release = releases.remove(&app.app);
            guarded.remove(&app.app).into_iter().for_each(|guarded| guarded.move_to(app));
        }
        part
    }
}

/// The same, borrowed from the assignment state.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct SavedAssignmentRef<'a> {
    generation: Generation,
    node: Option<NodeId>,
    programs: Vec<&'a AssignedProgram>,
    routes: Vec<&'a AssignedRoute>,
    prepare: BTreeMap<&'a AppId, &'a [Digest]>,
    serving: BTreeMap<&'a AppId, RevisionNumber>,
    releases: BTreeMap<&'a AppId, &'a AssignedRelease>,
    cluster: &'a AssignedCluster,
}

impl Journaled for AssignmentState {
    fn whole(&self) -> impl Serialize {
        SavedAssignmentRef {
            generation: self.generation(),
            node: self.node(),
            programs: self.apps().values().flat_map(|part| &part.programs).map(|program| &**program).collect(),
            routes: self.apps().values().flat_map(|part| &part.routes).collect(),
            prepare: self.apps().iter().filter(|(_, part)| !part.prepare.is_empty()).map(|(app, part)| (app, &*part.prepare)).collect(),
            serving: self.apps().iter().filter_map(|(app, part)| Some((app, part.serving?))).collect(),
            releases: self.apps().iter().filter_map(|(app, part)| Some((app, part.release.as_ref()?))).collect(),
            cluster: self.cluster(),
        }
    }

    fn change_since(&self, earlier: &Self) -> Option<impl Serialize> {
        let changed = self.logged_changes(earlier)?.into_iter().filter(|app| self.apps().get(app) != earlier.apps().get(app));
        let (kept, gone): (Vec<_>, Vec<_>) = changed.partition(|app| self.apps().contains_key(app));
        Some(AssignmentPart {
            generation: self.generation(),
            node: self.node()?,
            since: Some(earlier.generation()),
            apps: kept.iter().map(|app| assigned(app, &self.apps()[app])).collect(),
            gone,
            more: false,
            cluster: (self.cluster() != earlier.cluster()).then(|| self.cluster().clone()),
            checked: None,
        })
    }
}

fn assigned(app: &AppId, part: &AppAssignment) -> AssignedApp {
    let AppAssignment { programs, routes, prepare, serving, release, upstreams, pinned_links, middleware, targets: _ } = part.clone();
    let programs = programs.iter().map(|program| AssignedProgram::clone(program)).collect();
    AssignedApp { programs, routes, prepare, serving, release, upstreams, pinned_links, middleware, ..AssignedApp::empty(app.clone()) }
}

/// Writes every new assignment to disk and shows its generation in `kept`; ends with the sender. Reports wait for the
/// disk, routing does not. A failed or stalled write only affects a restart, so `kept` advances in any case; the write is retried.
pub async fn persist(
    path: PathBuf,
    mut states: watch::Receiver<Option<AssignmentState>>,
    kept: watch::Sender<Generation>,
    pace: watch::Receiver<Pace>,
    stalled_since: watch::Sender<Option<Instant>>,
) {
    let mut journal = Journal::new(path);
    let mut saved_at = Instant::now();
    // Present while the newest assignment is not on disk.
    let mut failing: Option<Backoff> = None;
    loop {
        let changed = match &mut failing {
            None => states.changed().await,
            // A newer assignment replaces the failed one and is written at once.
            Some(backoff) => timeout(backoff.next_delay(), states.changed()).await.unwrap_or(Ok(())),
        };
        if changed.is_err() {
            return;
        }
        let (due, saved) = (saved_at + pace.borrow().save_delay(), *kept.borrow());
        if due > Instant::now() {
            let is_own = |state: &Option<AssignmentState>| state.as_ref().is_some_and(|state| state.own_generation() > saved);
            // Without a change of its own programs the newest routes are written when the time is over.
            let _ = timeout_at(due, states.wait_for(is_own)).await;
        }
        let Some(newest) = states.borrow_and_update().clone() else { continue };
        let generation = newest.generation();
        let save = move || (journal.save(newest).map_err(|error| chain(&error)), journal);
        let written = tokio::select! {
            written = tokio::task::spawn_blocking(save) => written,
            () = bypass_stall(states.clone(), &kept, &stalled_since) => return,
        };
        stalled_since.send_replace(None);
        let Ok((saved, returned)) = written else { return };
        journal = returned;
        match saved {
            Ok(()) => {
                if failing.take().is_some() {
                    tracing::info!("saved the assignment after a failure");
                }
            }
            Err(error) if failing.is_none() => {
                tracing::error!(error, "cannot save the assignment for a restart; retrying");
                failing = Some(retry_backoff());
            }
            Err(error) => tracing::debug!(error, "cannot save the assignment for a restart yet"),
        }
        kept.send_modify(|kept| *kept = generation.max(*kept));
        saved_at = Instant::now();
    }
}

/// Releases the reports once a write takes too long: a silent node would lose instances that still serve. Ends with the sender of `states`.
async fn bypass_stall(
    mut states: watch::Receiver<Option<AssignmentState>>,
    kept: &watch::Sender<Generation>,
    stalled_since: &watch::Sender<Option<Instant>>,
) {
    let began = Instant::now();
    sleep(REPORT_WAIT_MAX).await;
    stalled_since.send_replace(Some(began));
    states.mark_changed();
    while states.changed().await.is_ok() {
        kept.send_replace(states.borrow_and_update().as_ref().map(AssignmentState::generation).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fixtures::{assignment, place, route};
    use api::node::Wanted;

    #[test]
    fn loads_saved_assignment_and_ignores_partial_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("assignment.json");
        assert!(load(&path).unwrap().is_none());
        let routes = vec![route("hello.localhost", "hello/web", 1)];
        let mut wanted = AssignmentPart::from(Assignment { routes, ..assignment(3, vec![place("hello/web", 1, 7, Wanted::Run)]) });
        wanted.apps[0].prepare = vec![Digest([1; 32])];
        wanted.cluster = Some(AssignedCluster { acme_thumbprint: Some("print".to_owned()), ..AssignedCluster::default() });
        let app = "other".parse().unwrap();
        wanted.apps.push(AssignedApp { prepare: vec![Digest([2; 32])], serving: Some(RevisionNumber(4)), ..AssignedApp::empty(app) });
        let mut state = AssignmentState::default();
        state.accept(wanted.clone()).unwrap();
        Journal::new(path.clone()).save(state).unwrap();
        fs::write(path.with_extension("json.new"), b"{\"gener").unwrap();
        assert_eq!(load(&path).unwrap(), Some(wanted));
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(32))]
        #[test]
        fn saved_changes_give_the_assignment(history in crate::fixtures::history()) {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("assignment.json");
            let (mut journal, mut state) = (Journal::new(path.clone()), AssignmentState::default());
            for step in history {
                step.apply(&mut state);
                if step.is_seen {
                    journal.save(state.clone()).unwrap();
                    let mut loaded = AssignmentState::default();
                    loaded.accept(load(&path).unwrap().unwrap()).unwrap();
                    assert_eq!((loaded.generation(), loaded.cluster(), loaded.apps()), (state.generation(), state.cluster(), state.apps()));
                }
            }
        }
    }

    #[test]
    fn a_change_writes_only_its_app() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("assignment.json");
        let (mut journal, mut state) = (Journal::new(path.clone()), AssignmentState::default());
        for (generation, placement) in [(1, 2), (2, 3)] {
            let programs = vec![place("still/web", 1, 1, Wanted::Run), place("moved/web", 1, placement, Wanted::Run)];
            state.accept(assignment(generation, programs).into()).unwrap();
            journal.save(state.clone()).unwrap();
        }
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(
            text.lines().map(|line| (line.contains("still"), line.contains("moved"))).collect::<Vec<_>>(),
            [(true, true), (false, true)]
        );
        fs::write(&path, text.replace(r#""since":1"#, r#""since":0"#)).unwrap();
        assert!(matches!(load(&path), Err(PersistError::Gap { .. })));
    }

    #[test]
    fn invalid_file_error_has_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("assignment.json");
        fs::write(&path, b"[]").unwrap();
        assert!(load(&path).unwrap_err().to_string().contains("assignment.json"));
    }

    #[tokio::test(start_paused = true)]
    async fn at_the_slow_pace_only_own_programs_are_saved_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let (sender, states) = watch::channel(None);
        let (keeping, mut kept) = watch::channel(Generation::default());
        let keeper = persist(directory.path().join("assignment.json"), states, keeping, watch::channel(Pace::Slow).1, Default::default());
        let _keeper = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(keeper));
        let mut state = AssignmentState::default();
        for (generation, placement, expected) in [(3, 7, Duration::ZERO), (4, 7, Pace::Slow.save_delay()), (5, 8, Duration::ZERO)] {
            let begin = Instant::now();
            state.accept(assignment(generation, vec![place("hello/web", 1, placement, Wanted::Run)]).into()).unwrap();
            sender.send_replace(Some(state.clone()));
            kept.wait_for(|kept| kept.0 == generation).await.unwrap();
            assert_eq!(begin.elapsed().as_secs(), expected.as_secs(), "generation {generation}");
        }
    }

    #[tokio::test]
    async fn retries_failed_save() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("worker/assignment.json");
        let (sender, states) = watch::channel(None);
        let (keeping, mut kept) = watch::channel(Generation::default());
        let _keeper = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(persist(
            path.clone(),
            states,
            keeping,
            watch::channel(Pace::Normal).1,
            Default::default(),
        )));
        let mut state = AssignmentState::default();
        state.accept(assignment(3, vec![place("hello/web", 1, 7, Wanted::Run)]).into()).unwrap();
        sender.send_replace(Some(state));
        let deadline = std::time::Duration::from_secs(20);
        timeout(deadline, kept.wait_for(|kept| *kept == Generation(3))).await.expect("it goes on").unwrap();
        assert!(!path.exists(), "there is no directory for it");
        fs::create_dir(directory.path().join("worker")).unwrap();
        let saved = async {
            while !path.exists() {
                // Each attempt updates the generation.
                kept.changed().await.unwrap();
            }
        };
        timeout(deadline, saved).await.expect("it is tried again");
        assert_eq!(load(&path).unwrap().map(|saved| saved.generation), Some(Generation(3)));
    }
}
