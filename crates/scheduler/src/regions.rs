//! In which regions the instances of a component belong.
//!
//! Every instance has a [`Worth`], which depends only on its region and on how many others that region has. A new instance
//! goes where it is worth most, a surplus one stops where it is worth least, and a move must raise the worth by much. So the
//! three never undo each other, a full region spills over to the next best, and moves end while the demand stays.

use std::{collections::BTreeMap, fmt};

use model::{
    frozen::ScaleV1,
    placement::{Domain, Regions},
};
use state::{AppRecord, NodeRecord, Placement, State, command::Availability};

use crate::{
    limits::REGION_MOVE_FACTOR,
    observed_state::{ObservedState, RegionDemand},
    rules::is_eligible,
    workload::Workload,
};

/// How the regions of a component are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegionMode {
    /// By where its requests enter.
    Load,
    /// The same, with at least one instance in each.
    All,
    /// It stays in the regions that it has. It begins at [`home`], and returns there when it is asked there or has its data there.
    Stay(StayReason),
    /// Regions do not count.
    Any,
}

/// Why a component does not follow the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StayReason {
    Data,
    FixedSize,
    HashBy,
    Pinned,
    Spread,
}

impl fmt::Display for StayReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Data => "it has links to data, or egress",
            Self::FixedSize => "its number of instances is fixed",
            Self::HashBy => "`hashBy` sends each key to one node in all regions",
            Self::Pinned => "it has `rebalance: false`",
            Self::Spread => "it has `placement.spread`",
        })
    }
}

impl RegionMode {
    pub fn of(app: &AppRecord, workload: &Workload<'_>) -> Self {
        let (rules, name) = (workload.rules(), &workload.spec.name);
        let Some(scale) = app.scale.get(name) else { return Self::Any };
        match rules.regions {
            Some(Regions::Load) => Self::Load,
            Some(Regions::All) => Self::All,
            Some(Regions::Any) => Self::Any,
            None if rules.domains().contains(&Domain::Region) => Self::Any,
            None if workload.revision.frozen.has_data(name) => Self::Stay(StayReason::Data),
            None if workload.is_task() || !rules.affinity.is_empty() => Self::Any,
            None if !matches!(scale, ScaleV1::Auto { .. }) => Self::Stay(StayReason::FixedSize),
            None if workload.revision.frozen.has_hash_by(name) => Self::Stay(StayReason::HashBy),
            None if !workload.revision.frozen.rebalances(name) => Self::Stay(StayReason::Pinned),
            None if rules.spread.is_some() => Self::Stay(StayReason::Spread),
            None => Self::Load,
        }
    }

    pub fn follows_load(self) -> bool {
        matches!(self, Self::Load | Self::All)
    }
}

/// Of the regions with workers, the one with the most servers, which has the Stores and Queues. Among equals, that of the oldest
/// server, or else worker.
pub fn home(state: &State) -> &str {
    let rank = |server: &&NodeRecord| {
        let neighbors = state.servers().filter(|other| other.locality.region == server.locality.region).count();
        (std::cmp::Reverse(neighbors), server.replaces.unwrap_or(server.id))
    };
    let server = state.servers().filter(|server| state.workers_in(&server.locality.region).next().is_some()).min_by_key(rank);
    server.or_else(|| state.nodes().find(|node| node.is_worker())).map_or("", |node| &node.locality.region)
}

/// The workers of `region` that may get an instance of `workload`, apart from their room.
pub fn open_nodes<'a>(
    state: &'a State,
    observed: &'a ObservedState,
    workload: Workload<'a>,
    region: &str,
) -> impl Iterator<Item = &'a NodeRecord> + use<'a> {
    state.workers_in(region).filter(move |node| {
        node.availability == Availability::Active && !observed.silent.contains(&node.id) && is_eligible(node, workload.rules())
    })
}

/// Whether no worker of `region` reports: it is lost, or serves on by itself.
pub fn is_cut_off(state: &State, observed: &ObservedState, region: &str) -> bool {
    state.workers_in(region).all(|node| [&observed.silent, &observed.quiet, &observed.unheard].iter().any(|nodes| nodes.contains(&node.id)))
}

/// Whether `placement` may still serve the users of a region that is cut off. It is replaced, and not stopped: when the region
/// returns, its requests would have to leave it.
pub(crate) fn serves_cut_off_region(state: &State, observed: &ObservedState, placement: &Placement) -> bool {
    let Some(demand) = observed.regions.get(&placement.instance.component) else { return false };
    let region = state.node(placement.node).map(|node| &node.locality.region);
    region.is_some_and(|region| demand.contains_key(region) && is_cut_off(state, observed, region))
}

/// What an instance is good for in its region; higher is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Worth {
    /// With it, one node would have all instances of a component that asks for several.
    Harmful,
    #[default]
    Nothing,
    /// It shares the load of its region: thousandths of a request a second for each of the others.
    Further(u64),
    /// It is the only one of a region that should have one, and has no requests.
    Reserve,
    /// It is the only one of a region with these requests a second.
    First(u64),
    /// It is the only one beside its data.
    WithData,
}

impl Worth {
    /// Whether a move from an instance of the worth `other` pays.
    fn far_exceeds(self, other: Self) -> bool {
        match (self, other) {
            (Self::Further(own), Self::Further(other)) | (Self::First(own), Self::First(other)) => own > REGION_MOVE_FACTOR * other,
            _ => self > other,
        }
    }
}

/// How well a region suits one more instance; higher is better, and fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct RegionFit {
    /// It takes the place of one of the serving revision there: neither a rollout nor the loss of a node changes regions.
    replaces: bool,
    /// Of a component that stays, only whether it is harmful.
    followed: Worth,
    has_instances: bool,
    worth: Worth,
    is_home: bool,
}

/// The instances of one component of a revision, counted by region.
#[derive(Debug)]
pub struct RegionShares<'a> {
    state: &'a State,
    mode: RegionMode,
    demand: Option<&'a RegionDemand>,
    home: &'a str,
    /// All its instances, if it asks for at least two.
    redundant_size: Option<u32>,
    /// Those with one open node, if it asks for at least two instances.
    lonely: Vec<&'a str>,
    counts: BTreeMap<&'a str, u32>,
    serving: BTreeMap<&'a str, u32>,
}

impl<'a> RegionShares<'a> {
    /// For a component that is to have `size` instances, and has `instances`. None where regions do not count.
    pub fn of<'p>(
        state: &'a State,
        observed: &'a ObservedState,
        workload: Workload<'a>,
        size: u32,
        instances: impl IntoIterator<Item = &'p Placement>,
    ) -> Option<Self> {
        let app = state.has_regions().then(|| state.app(&workload.revision.app))??;
        let mode = Some(RegionMode::of(app, &workload)).filter(|mode| *mode != RegionMode::Any)?;
        let region_of = |placement: &Placement| state.node(placement.node).map(|node| node.locality.region.as_str());
        let serves = |one: &&Placement| one.should_run() && Some(one.revision) == app.serving && workload.is(&one.instance.component);
        let redundant_size = (least_instances(app, &workload) >= 2).then_some(size);
        let is_lonely = |region: &&str| open_nodes(state, observed, workload, region).take(2).count() == 1;
        Some(Self {
            state,
            mode,
            demand: observed.regions.get(&workload.id()),
            home: home(state),
            redundant_size,
            lonely: state.regions().take_while(|_| redundant_size.is_some()).filter(is_lonely).collect(),
            counts: count(instances.into_iter().filter_map(region_of)),
            serving: count(state.placements_of(&app.id).filter(serves).filter_map(region_of)),
        })
    }

    pub(crate) fn add(&mut self, node: &'a NodeRecord, change: i32) {
        let count = self.counts.entry(&node.locality.region).or_default();
        *count = count.saturating_add_signed(change);
    }

    fn count(&self, region: &str) -> u32 {
        self.counts.get(region).copied().unwrap_or_default()
    }

    /// Of the `number`th instance in `region`, from 1. Dividing by the others rounds the share of each region up.
    fn worth(&self, region: &str, number: u32) -> Worth {
        match (self.demand.and_then(|demand| demand.get(region)).map(|rate| u64::from(*rate)), number) {
            (_, ..=1) if self.mode == RegionMode::Stay(StayReason::Data) && region == self.home => Worth::WithData,
            (Some(rate @ 1..), ..=1) => Worth::First(rate),
            (rate, ..=1) if rate.is_some() || self.mode == RegionMode::All => Worth::Reserve,
            (_, 2..) if self.redundant_size.is_some_and(|size| number >= size) && self.lonely.contains(&region) => Worth::Harmful,
            (Some(rate @ 1..), _) => Worth::Further(rate * 1_000 / u64::from(number - 1)),
            _ => Worth::Nothing,
        }
    }

    pub(crate) fn fit(&self, region: &str) -> RegionFit {
        let (count, serving) = (self.count(region), self.serving.get(region).copied().unwrap_or_default());
        let worth = self.worth(region, count + 1);
        let followed = match self.mode {
            RegionMode::Stay(_) if self.serving.is_empty() => worth.min(Worth::Nothing),
            RegionMode::Stay(_) => Worth::Nothing,
            _ => worth,
        };
        let is_home = region == self.home;
        let has_instances = if self.serving.is_empty() { is_home } else { serving > 0 };
        RegionFit { replaces: count < serving, followed, has_instances, worth, is_home }
    }

    /// What is lost with an instance in `region`. The lowest stops or moves first.
    pub(crate) fn loss(&self, region: &str) -> (Worth, bool) {
        (self.worth(region, self.count(region)), region == self.home)
    }

    /// The regions that should get an instance from `from`, the best first.
    pub(crate) fn better_than(&self, from: &str) -> Vec<&'a str> {
        let next = |region: &str| self.worth(region, self.count(region) + 1);
        let may_enter = |region: &&str| *region != from && (self.mode.follows_load() || *region == self.home);
        let mut regions: Vec<&str> = self.state.regions().filter(may_enter).filter(|to| next(to).far_exceeds(self.loss(from).0)).collect();
        regions.sort_by_key(|region| std::cmp::Reverse((next(region), *region == self.home)));
        regions
    }

    /// The regions that should get one of its instances, the best first.
    pub fn wanted(&self) -> Vec<&'a str> {
        let sources = self.counts.iter().filter(|(_, count)| **count > 0).map(|(region, _)| *region);
        sources.min_by_key(|region| self.loss(region)).map(|from| self.better_than(from)).unwrap_or_default()
    }

    /// Whether an instance in `region` must not be replaced in another one.
    pub(crate) fn belongs_in(&self, region: &str) -> bool {
        self.loss(region).0 > Worth::Nothing || !self.mode.follows_load() && region == self.home
    }

    /// Why an instance leaves `from` for `to`, for the event.
    pub(crate) fn describe_move(&self, from: &str, to: &str) -> String {
        let rate = |region: &str| self.demand.and_then(|demand| demand.get(region)).copied().unwrap_or_default();
        let [from_name, to_name] = [from, to].map(model::placement::RegionName);
        match (self.loss(from).0, rate(to)) {
            (Worth::Harmful, _) => format!("the only node of region {from_name} had all instances"),
            _ if self.worth(to, self.count(to) + 1) == Worth::WithData => format!("its data is in region {to_name}"),
            (_, 0) => format!("region {to_name} had no instance"),
            (_, there) => format!("region {to_name} had {there} requests a second, {from_name} had {}", rate(from)),
        }
    }
}

fn count<'a>(regions: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, u32> {
    let mut counts = BTreeMap::new();
    regions.for_each(|region| *counts.entry(region).or_default() += 1);
    counts
}

fn least_instances(app: &AppRecord, workload: &Workload<'_>) -> u32 {
    match app.scale.get(&workload.spec.name) {
        Some(ScaleV1::Fixed { instances }) => *instances,
        Some(ScaleV1::Auto { min, .. }) => *min,
        Some(ScaleV1::PerNode) | None => 0,
    }
}

/// The instances that give each region its share of the `needed` ones, rounded up. 0 if the component does not follow the load,
/// or one region needs no more than that.
pub fn size_for_regions(state: &State, observed: &ObservedState, app: &AppRecord, workload: Workload<'_>, needed: u32) -> u32 {
    let mode = RegionMode::of(app, &workload);
    if !state.has_regions() || !mode.follows_load() {
        return 0;
    }
    let demand = observed.regions.get(&workload.id());
    let rate_of = |region: &str| demand.and_then(|demand| demand.get(region)).map(|rate| u64::from(*rate));
    let total: u64 = state.regions().filter_map(rate_of).sum();
    let share = |region: &str| {
        let rate = rate_of(region).or((mode == RegionMode::All).then_some(0))?;
        let nodes = open_nodes(state, observed, workload, region).take(2).count();
        (nodes > 0).then(|| ((u64::from(needed) * rate).div_ceil(total.max(1)).max(1) as u32, nodes))
    };
    match state.regions().filter_map(share).collect::<Vec<_>>()[..] {
        // One more stands by in another region.
        [(instances, 1)] if least_instances(app, &workload) >= 2 => instances + 1,
        [] | [_] => 0,
        ref shares => shares.iter().map(|(instances, _)| instances).sum(),
    }
}
