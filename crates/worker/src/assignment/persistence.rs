//! The last assignment on disk, from which a restarted worker serves before it reaches a server. Owns reading and
//! writing JSON files. Secrets are removed before.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, BufWriter},
    path::{Path, PathBuf},
};

use api::node::{
    AssignedApp, AssignedCluster, AssignedProgram, AssignedRelease, AssignedRoute, Assignment, AssignmentPart, GuardedRoutes, has_auth,
};
use api::pace::Pace;
use atomic_file::AtomicFile;
use model::{
    id::{AppId, Digest, Generation, NodeId, RevisionNumber},
    problem::chain,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use crate::{assignment::state::AssignmentState, backoff::Backoff};

/// Size of one write.
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// A file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// Reading or writing failed.
    #[error("cannot use {path}")]
    Io { path: PathBuf, source: io::Error },
    /// The file is no valid JSON of this type.
    #[error("{path} has invalid content")]
    Format { path: PathBuf, source: serde_json::Error },
}

/// Reads the last assignment; none when the file is missing.
pub fn load(path: &Path) -> Result<Option<AssignmentPart>, PersistError> {
    Ok(read_json::<SavedAssignment>(path)?.map(AssignmentPart::from))
}

/// Reads a file of [`write_json`]; none when it is missing.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, PersistError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(PersistError::Io { path: path.to_owned(), source }),
    };
    serde_json::from_slice(&bytes).map(Some).map_err(|source| PersistError::Format { path: path.to_owned(), source })
}

/// Reads the last assignment; logs an error and returns none when it cannot be used.
pub fn load_or_log(path: &Path) -> Option<AssignmentPart> {
    load(path).unwrap_or_else(|error| {
        tracing::error!(error = %chain(&error), "the last assignment cannot be used; waiting for the control plane");
        None
    })
}

/// The content of the file.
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
    /// Of the apps with `auth`, which an earlier program must not serve.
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
            app.guarded = guarded.remove(&app.app);
        }
        part
    }
}

/// The same, borrowed from the assignment state.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct SavedAssignmentRef<'a> {
    generation: Generation,
    node: NodeId,
    programs: Vec<&'a AssignedProgram>,
    routes: Vec<&'a AssignedRoute>,
    prepare: BTreeMap<&'a AppId, &'a [Digest]>,
    serving: BTreeMap<&'a AppId, RevisionNumber>,
    releases: BTreeMap<&'a AppId, &'a AssignedRelease>,
    guarded: BTreeMap<&'a AppId, GuardedRoutes>,
    cluster: &'a AssignedCluster,
}

/// Writes the assignment of `state` to `path`, if it has one.
pub fn save(path: &Path, state: &AssignmentState) -> Result<(), PersistError> {
    let Some(node) = state.node() else { return Ok(()) };
    let (guarded, open): (Vec<_>, Vec<_>) = state.apps().iter().partition(|(_, part)| has_auth(&part.routes, part.release.as_ref()));
    let whole = SavedAssignmentRef {
        generation: state.generation(),
        node,
        programs: state.apps().values().flat_map(|part| &part.programs).map(|program| &**program).collect(),
        routes: open.iter().flat_map(|(_, part)| &part.routes).collect(),
        prepare: state.apps().iter().filter(|(_, part)| !part.prepare.is_empty()).map(|(app, part)| (app, &*part.prepare)).collect(),
        serving: state.apps().iter().filter_map(|(app, part)| Some((app, part.serving?))).collect(),
        releases: open.iter().filter_map(|(app, part)| Some((*app, part.release.as_ref()?))).collect(),
        guarded: guarded
            .iter()
            .map(|(app, part)| (*app, GuardedRoutes { routes: part.routes.clone(), release: part.release.clone() }))
            .collect(),
        cluster: state.cluster(),
    };
    write_json(path, &whole)
}

/// Writes `value` to a temporary file and renames it to `path`: a crash leaves the old file or the new one.
pub fn write_json(path: &Path, value: &impl Serialize) -> Result<(), PersistError> {
    let write = || {
        // Serialized while it is written: a full node would need several megabytes of memory for the text.
        let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, AtomicFile::create(path)?);
        serde_json::to_writer(&mut out, value)?;
        out.into_inner()?.commit()
    };
    write().map_err(|source| PersistError::Io { path: path.to_owned(), source })
}

/// Writes every new assignment to disk and shows its generation in `kept`; ends with the sender. Reports wait for the
/// disk, routing does not. A failed write only affects a restart, so `kept` advances in any case; the write is retried.
pub async fn persist(
    path: PathBuf,
    mut states: watch::Receiver<Option<AssignmentState>>,
    kept: watch::Sender<Generation>,
    pace: watch::Receiver<Pace>,
) {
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
        let path = path.clone();
        let generation = newest.generation();
        let saved = tokio::task::spawn_blocking(move || save(&path, &newest)).await;
        let saved = saved.map_err(|error| error.to_string()).and_then(|saved| saved.map_err(|error| chain(&error)));
        match saved {
            Ok(()) => {
                if failing.take().is_some() {
                    tracing::info!("saved the assignment after a failure");
                }
            }
            Err(error) if failing.is_none() => {
                tracing::error!(error, "cannot save the assignment for a restart; retrying");
                failing = Some(Backoff::default());
            }
            Err(error) => tracing::debug!(error, "cannot save the assignment for a restart yet"),
        }
        kept.send_replace(generation);
        saved_at = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        save(&path, &state).unwrap();
        fs::write(path.with_extension("json.new"), b"{\"gener").unwrap();
        assert_eq!(load(&path).unwrap(), Some(wanted));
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
        let keeper = persist(directory.path().join("assignment.json"), states, keeping, watch::channel(Pace::Slow).1);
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
        let _keeper =
            tokio_util::task::AbortOnDropHandle::new(tokio::spawn(persist(path.clone(), states, keeping, watch::channel(Pace::Normal).1)));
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
