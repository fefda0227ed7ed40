//! An instance as the placement rules see it: its component, its revision, and what it books.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::Sum,
    ops::{Add, AddAssign, Sub, SubAssign},
};

use model::{
    frozen::ComponentSpecV1,
    id::{ComponentId, NodeId, PlacementId, RevisionNumber},
    placement::Constraints,
};
use state::{Placement, Revision, State};

/// One instance of a component of a revision.
#[derive(Debug, Clone, Copy)]
pub struct Workload<'a> {
    pub revision: &'a Revision,
    pub spec: &'a ComponentSpecV1,
    /// What it books.
    pub need: Amount,
}

/// Memory and processor time. Sums and differences saturate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Amount {
    pub memory_bytes: u64,
    pub cpu_millis: u64,
}

/// What the plan that is being made has decided, and the state does not show yet.
#[derive(Debug, Default)]
pub(crate) struct Planned {
    pub(crate) placed: BTreeMap<ComponentId, Vec<(RevisionNumber, NodeId)>>,
    /// Nodes whose room is held for a component.
    pub(crate) held: BTreeMap<ComponentId, Vec<(RevisionNumber, NodeId)>>,
    pub(crate) stopped: BTreeSet<PlacementId>,
}

impl<'a> Workload<'a> {
    /// An instance that is not parked.
    pub fn new(revision: &'a Revision, spec: &'a ComponentSpecV1) -> Self {
        Self { revision, spec, need: Amount { memory_bytes: revision.booking(spec), cpu_millis: spec.booked_cpu_millis().into() } }
    }

    /// `None` if the revision is not kept or has no such component.
    pub fn named(state: &'a State, id: &ComponentId, revision: RevisionNumber) -> Option<Self> {
        let revision = state.revision(&id.app, revision)?;
        Some(Self::new(revision, revision.component(id.component.as_str())?))
    }

    /// The instance of `placement`, which needs nothing while it is parked.
    pub fn of(state: &'a State, placement: &Placement) -> Option<Self> {
        let workload = Self::named(state, &placement.instance.component, placement.revision)?;
        Some(if placement.is_parked() { Self { need: Amount::ZERO, ..workload } } else { workload })
    }

    /// One for each component of `revision`.
    pub fn all(revision: &'a Revision) -> impl Iterator<Item = Self> {
        revision.frozen.spec.components.iter().map(move |spec| Self::new(revision, spec))
    }

    pub fn id(&self) -> ComponentId {
        self.revision.app.component(self.spec.name.clone())
    }

    pub fn rules(&self) -> &'a Constraints {
        self.revision.frozen.placement(&self.spec.name)
    }

    pub(crate) fn is_task(&self) -> bool {
        self.revision.frozen.job().is_some()
    }

    /// A run gives way to a service of at least its priority.
    pub(crate) fn gives_way_to(&self, other: &Workload<'_>) -> bool {
        self.is_task() && !other.is_task() && self.rules().priority <= other.rules().priority
    }

    /// Whether it is an instance of `component`, of any revision.
    pub(crate) fn is(&self, component: &ComponentId) -> bool {
        self.spec.name == component.component && self.revision.app == component.app
    }

    /// Whether its `antiAffinity` names `component`.
    pub(crate) fn avoids(&self, component: &ComponentId) -> bool {
        self.rules()
            .anti_affinity
            .iter()
            .any(|target| target.component == component.component && target.of(&self.revision.app) == *component)
    }
}

impl Amount {
    pub const ZERO: Self = Self { memory_bytes: 0, cpu_millis: 0 };

    /// What `placement` has booked.
    pub fn booked_by(state: &State, placement: &Placement) -> Self {
        Self { memory_bytes: placement.memory_bytes, cpu_millis: Workload::of(state, placement).map_or(0, |one| one.need.cpu_millis) }
    }

    /// Whether it has at least as much of both.
    pub fn covers(self, need: Self) -> bool {
        need - self == Self::ZERO
    }

    /// The lower of each.
    pub(crate) fn at_most(self, other: Self) -> Self {
        self - (self - other)
    }
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
        }
    }
}

impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            cpu_millis: self.cpu_millis.saturating_sub(other.cpu_millis),
        }
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Amount {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}

impl Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::ZERO, Add::add)
    }
}

impl Planned {
    /// The revision and node of every instance of `component` that runs after the steps so far.
    pub(crate) fn instances(&self, state: &State, component: &ComponentId) -> impl Iterator<Item = (RevisionNumber, NodeId)> {
        let runs = move |one: &&Placement| one.should_run() && one.instance.component == *component && !self.stopped.contains(&one.id);
        let running = state.placements_of(&component.app).filter(runs).map(|placement| (placement.revision, placement.node));
        running.chain(self.placed.get(component).into_iter().flatten().copied())
    }
}
