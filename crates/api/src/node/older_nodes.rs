//! The forms of the node protocol that exist only for workers of older releases. See docs/design/mixed-versions.md.

use model::id::Index;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{AssignedApp, AssignedProgram, AssignedRelease, AssignedRoute, AssignmentPart, Wanted};
use crate::endpoints::EndpointUpdate;

/// Routes under a key that only programs with `auth` read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "GuardedForm", into = "GuardedForm")]
pub struct GuardedRoutes {
    /// The routes of the serving revision.
    pub routes: Vec<AssignedRoute>,
    /// The release, with the routes of the second revision.
    pub release: Option<AssignedRelease>,
}

/// [`GuardedRoutes`] as JSON. Release 0.3 does not know how the servers of an upstream read paths and methods, so the routes of an
/// app with an upstream are under a key that it ignores.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct GuardedForm {
    routes: Vec<AssignedRoute>,
    release: Option<AssignedRelease>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    with_upstream: Option<Box<GuardedForm>>,
}

impl From<GuardedRoutes> for GuardedForm {
    fn from(GuardedRoutes { routes, release }: GuardedRoutes) -> Self {
        let has_upstream = routes.iter().chain(release.iter().flat_map(|release| &release.routes)).any(|route| route.upstream);
        let form = Self { routes, release, with_upstream: None };
        if has_upstream { Self { routes: Vec::new(), release: None, with_upstream: Some(Box::new(form)) } } else { form }
    }
}

impl From<GuardedForm> for GuardedRoutes {
    fn from(form: GuardedForm) -> Self {
        match form.with_upstream {
            Some(inner) => (*inner).into(),
            None => Self { routes: form.routes, release: form.release },
        }
    }
}

/// Release 0.4 ignores `volume`, and would run the program without its files. The placements that should run are therefore inside that
/// field. Such a worker still sees the other placements, and reports them as stopped.
impl Serialize for AssignedProgram {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(mut volume) = self.volume.clone() else { return Self::serialize(self, serializer) };
        let placements;
        (volume.placements, placements) = self.placements.iter().cloned().partition(|placement| placement.wanted == Wanted::Run);
        Self::serialize(&Self { volume: Some(volume), placements, ..self.clone() }, serializer)
    }
}

impl<'de> Deserialize<'de> for AssignedProgram {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut program = Self::deserialize(deserializer)?;
        if let Some(volume) = &mut program.volume {
            program.placements.append(&mut volume.placements);
            program.placements.sort_by_key(|placement| placement.placement);
        }
        Ok(program)
    }
}

impl AssignedApp {
    /// Moves all routes to `guarded` if one has `auth`. An earlier program ignores fields that it does not know, and would serve such a
    /// route to anybody, or its requests by a wider route. This way it answers 404. The routes of an upstream always move, because
    /// another app may guard a path of the same target.
    pub fn guard(&mut self) {
        if needs_guard(&self.routes, self.release.as_ref()) {
            self.guarded = Some(GuardedRoutes { routes: std::mem::take(&mut self.routes), release: self.release.take() });
        }
    }

    /// Reverses [`Self::guard`].
    pub fn unguard(&mut self) {
        if let Some(GuardedRoutes { routes, release }) = self.guarded.take() {
            (self.routes, self.release) = (routes, release);
        }
    }
}

/// Whether a route of either revision has `auth` or leads to an upstream.
pub fn needs_guard(routes: &[AssignedRoute], release: Option<&AssignedRelease>) -> bool {
    routes.iter().chain(release.iter().flat_map(|release| &release.routes)).any(|route| route.policy.auth.is_some() || route.upstream)
}

/// The last report of a worker that has followed a lost history, and is of a release that cannot discard it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaleWorker {
    /// The process id in the report.
    pub pid: u32,
    /// The number of the report.
    pub sequence: u64,
    /// The generation of its assignment.
    pub generation: u64,
}

impl<App> AssignmentPart<App> {
    /// Raises all indexes to `floor`, for a [`StaleWorker`].
    pub fn raise_indexes(&mut self, floor: Index) {
        // Every field is named, so that a new index cannot be missed.
        let Self { generation, since, checked, node: _, apps: _, gone: _, more: _, cluster: _ } = self;
        let generations = since.iter_mut().chain([generation]).map(|generation| &mut generation.0);
        generations.chain(checked.iter_mut().map(|index| &mut index.0)).for_each(|index| *index = floor.0.max(*index));
    }
}

impl EndpointUpdate {
    /// Raises all indexes to `floor`, for a [`StaleWorker`].
    pub fn raise_indexes(&mut self, floor: Index) {
        let Self { index, whole: _, replaces: _, checksum: _, nodes: _, removed_nodes: _, components: _, removed_components: _ } = self;
        *index = floor.max(*index);
    }
}
