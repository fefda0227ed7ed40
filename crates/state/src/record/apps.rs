//! Records of apps, revisions and placements.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    frozen::{ComponentSpecV1, Frozen, ScaleV1},
    id::{AppId, Digest, Index, InstanceId, Name, NodeId, PlacementId, RevisionNumber, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::release::Release;
use crate::{
    command::{PendingKind, PlacementPhase, Stage, StopCause},
    table::Row,
    watch_cache::ObjectKey,
};

/// An app with its desired state, its serving revision and the progress of its rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRecord {
    pub id: AppId,
    /// Index of the last change of the desired state, for compare-and-set.
    pub version: Index,
    /// Index of the last change of any field.
    pub status_version: Index,
    pub created_at: Timestamp,
    /// The last change of the desired state.
    pub changed_at: Timestamp,
    /// The revision that the user deployed last.
    pub wanted: RevisionNumber,
    /// The revision that has the traffic.
    pub serving: Option<RevisionNumber>,
    /// Index of the entry that switched the traffic; 0 before. Gateways with an older assignment may still use another
    /// revision.
    pub serving_since: Index,
    /// The highest revision number; numbers are never reused.
    pub newest: RevisionNumber,
    /// Desired instances by component of the active revisions: in total for components in `scale`, otherwise per
    /// worker.
    pub replicas: BTreeMap<Name, u32>,
    /// A protected app cannot be deleted.
    pub protected: bool,
    /// The app is removed together with its last placement.
    pub is_deleting: bool,
    /// The rollout of the wanted revision.
    pub rollout: Rollout,
    /// Pending instances with their reasons.
    pub pending: BTreeMap<InstanceId, PendingRecord>,
    /// The scale of components that do not run once on every node. A separate record in snapshots.
    #[serde(skip)]
    pub scale: BTreeMap<Name, ScaleV1>,
    /// The release of the wanted revision. A separate record in snapshots.
    #[serde(skip)]
    pub release: Option<Box<Release>>,
}

/// Why an instance is pending. Encoded as its `reason` alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PendingRecord {
    /// The message for users.
    pub reason: String,
    /// Absent if the reason was written below schema 17. A separate record in snapshots.
    #[serde(skip)]
    pub(crate) recorded_kind: Option<PendingKind>,
}

impl PendingRecord {
    pub fn kind(&self) -> PendingKind {
        self.recorded_kind.unwrap_or_else(|| PendingKind::from_sentence(&self.reason))
    }
}

impl AppRecord {
    /// The revision whose routes gateways use.
    pub fn routed_revision(&self) -> Option<RevisionNumber> {
        self.serving.filter(|_| !self.is_deleting)
    }

    /// Whether `revision` neither has the traffic nor is on its way to get it.
    pub fn is_retired(&self, revision: RevisionNumber) -> bool {
        self.serving != Some(revision) && (revision != self.wanted || matches!(self.rollout, Rollout::Failed { .. }))
    }

    /// Desired instances on each worker, of the components without a scale.
    pub fn desired_per_node(&self) -> u64 {
        let per_node = self.replicas.iter().filter(|(name, _)| !self.scale.contains_key(*name));
        per_node.map(|(_, count)| u64::from(*count)).sum()
    }

    /// Desired instances of the components with a scale.
    pub fn desired_scaled(&self) -> u64 {
        self.scale.keys().filter_map(|name| self.replicas.get(name)).map(|count| u64::from(*count)).sum()
    }

    /// Instances of `component`, if it has a scale.
    pub fn scaled_replicas(&self, component: &str) -> Option<u32> {
        let (name, _) = self.scale.iter().find(|(name, _)| name.as_str() == component)?;
        self.replicas.get(name).copied()
    }

    /// Whether `component` has no load: one instance stays ready without booked memory.
    pub fn is_idle(&self, component: &Name) -> bool {
        matches!(self.scale.get(component), Some(ScaleV1::Auto { min: 0, .. })) && self.replicas.get(component) == Some(&0)
    }

    /// The stage of the release, if one is recorded.
    pub fn stage(&self) -> Option<&Stage> {
        self.release.as_ref().map(|release| &release.stage)
    }

    /// The revision that served before, while the serving one is watched. It holds neither routes nor memory.
    pub fn standby(&self) -> Option<RevisionNumber> {
        match self.stage()? {
            Stage::Watch { standby } => Some(*standby),
            _ => None,
        }
    }

    /// Whether `placement` belongs to the standby.
    pub fn is_standby(&self, placement: &Placement) -> bool {
        placement.should_run() && self.standby() == Some(placement.revision)
    }

    /// The revision that serves with no rollout under way: the wanted one, or the earlier one after that has failed.
    pub fn settled_revision(&self) -> Option<RevisionNumber> {
        self.routed_revision().filter(|serving| match self.rollout {
            Rollout::Done => *serving == self.wanted,
            Rollout::Failed { .. } => *serving != self.wanted,
            Rollout::Progressing => false,
        })
    }

    /// The revision that is to run in the end.
    pub fn target_revision(&self) -> RevisionNumber {
        self.settled_revision().unwrap_or(self.wanted)
    }

    /// The revision to which a rollback returns.
    pub fn fallback(&self) -> Option<RevisionNumber> {
        self.standby().or(self.serving.filter(|_| self.is_switching()))
    }

    /// Whether the wanted revision is on its way to get the traffic.
    pub fn is_switching(&self) -> bool {
        self.rollout == Rollout::Progressing && self.serving != Some(self.wanted) && !self.is_deleting
    }

    /// The revisions that get requests, or may get them without another deploy.
    pub fn reachable_revisions(&self) -> impl Iterator<Item = RevisionNumber> + use<> {
        self.active_revisions().chain(self.standby())
    }

    /// The wanted and the serving revision. They hold their routes and are never pruned.
    pub fn active_revisions(&self) -> impl Iterator<Item = RevisionNumber> + use<> {
        std::iter::once(self.wanted).chain(self.serving.filter(|serving| *serving != self.wanted))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rollout {
    /// Instances are being placed or prepared.
    Progressing,
    /// The revision serves, and all desired instances were ready.
    Done,
    /// The revision cannot run. The previous one keeps the traffic.
    Failed {
        /// Like `E0301`.
        code: String,
        message: String,
    },
}

/// An immutable version of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    pub app: AppId,
    /// Counts from 1.
    pub number: RevisionNumber,
    pub at: Timestamp,
    pub by: String,
    /// The `replicas` in it are those of its creation; [`AppRecord`] has the current ones.
    pub frozen: Arc<Frozen>,
    /// Equal for two revisions that differ only in scale.
    pub identity: Digest,
    /// `undo of r2`, or empty.
    pub note: String,
    /// Why the revision never served. `None` if it served, is the wanted one, or is older than this field. A separate
    /// record in snapshots.
    #[serde(skip)]
    pub unserved: Option<Unserved>,
    /// The bytes that an instance books, for the components that book less than their limit. A separate record in snapshots.
    #[serde(skip)]
    pub bookings: BTreeMap<Name, u64>,
    /// The components that have started, from schema 18 on; read it with `State::has_started`. An undo copies it. A separate record in
    /// snapshots.
    #[serde(skip)]
    pub started: BTreeSet<Name>,
    /// It has routes, was stored before schema 19, and has not been applied again; read it with `State::is_exempt`. An undo copies it.
    /// A separate record in snapshots.
    #[serde(skip)]
    pub is_exempt: bool,
}

/// Why a revision never had the traffic with a ready instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unserved {
    /// The rollout failed.
    Failed,
    /// Another revision was deployed before it was ready.
    Unready,
}

impl Revision {
    /// The memory that an instance of `component` books, in bytes.
    pub fn booking(&self, component: &ComponentSpecV1) -> u64 {
        self.bookings.get(&component.name).copied().unwrap_or(component.instance_memory_bytes)
    }

    pub fn component(&self, component: &str) -> Option<&ComponentSpecV1> {
        self.frozen.spec.components.iter().find(|spec| spec.name.as_str() == component)
    }
}

/// The decision to run an instance of a revision on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Grows with every decision and is never reused.
    pub id: PlacementId,
    pub instance: InstanceId,
    pub revision: RevisionNumber,
    pub node: NodeId,
    /// Index of the entry that created it.
    pub decided_at_index: Index,
    /// Booked until the placement is removed.
    pub memory_bytes: u64,
    pub at: Timestamp,
    /// Why the instance drains and stops, for people. Decisions read [`Self::stop_cause`].
    pub stopping: Option<String>,
    /// Only of stops from schema 16 on. A separate record in snapshots.
    #[serde(skip)]
    pub recorded_cause: Option<StopCause>,
    /// The number of its grant, if its component has a Volume. It is set at most once. A separate record in snapshots.
    #[serde(skip)]
    pub grant: Option<u64>,
    /// The last recorded phase.
    pub phase: PlacementPhase,
    /// The time of the last phase change.
    pub since: Timestamp,
}

impl Placement {
    pub fn should_run(&self) -> bool {
        self.stopping.is_none()
    }

    /// `None` while it should run.
    pub fn stop_cause(&self) -> Option<StopCause> {
        self.recorded_cause.or_else(|| self.stopping.as_deref().map(StopCause::from_sentence))
    }

    /// Whether no memory is booked: the component is idle, or the memory belongs to an instance of another revision.
    pub fn is_parked(&self) -> bool {
        self.memory_bytes == 0
    }
}

impl Row for AppRecord {
    type Key = AppId;

    fn key(&self) -> AppId {
        self.id.clone()
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::App(self.id.clone())
    }
}

impl Row for Revision {
    type Key = (AppId, RevisionNumber);

    fn key(&self) -> Self::Key {
        (self.app.clone(), self.number)
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Revision(self.app.clone(), self.number)
    }
}

impl Row for Placement {
    type Key = PlacementId;

    fn key(&self) -> PlacementId {
        self.id
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Placement(self.id, self.instance.clone())
    }
}
