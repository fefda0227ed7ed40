//! The decisions of `shoal node autoscale`: pure functions of what the cluster shows, the time, and what the loop remembers.
//!
//! Every change of a machine is recorded in the cluster before it begins and until it has ended (see [`record`]), so a
//! loop that starts later, or beside this one, counts and finishes it. What is remembered here only delays decisions.
//! Start with [`NodeAutoscaler::decide`].

pub mod record;
#[cfg(test)]
mod tests;
mod timers;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::v1::{CapacityNode, CapacityView, Cure, NodeAvailability, ShortageView};
use model::{
    id::{ComponentId, RevisionNumber},
    placement::RegionName,
};

use self::{
    record::{Change, Snapshot, Token},
    timers::{Backoff, Condition, Timers},
};
use crate::output::age::span;

/// Machines that are ordered together. A mistake in a manifest costs at most this many before somebody can see it.
const ORDER_MACHINES_MAX: u32 = 10;

/// A removal is recorded before its drain. After this time without the drain its loop is gone, or an operator has undone it.
const UNDRAINED_MAX: Duration = Duration::from_secs(60);

/// Doublings of `--remove-after` for a node whose drains had to be undone.
const RELAPSES_MAX: u32 = 5;

/// Components of which it is remembered that a new machine does not help them: about all that a cluster can have.
const UNFIT_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Of all nodes with a worker.
    pub min: u32,
    pub max: u32,
    pub add_after: Duration,
    pub remove_after: Duration,
    /// For a command, for a join, and for the silence of a machine.
    pub timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Record `count` new machines, and run `--add` for each. `region` is one of `--regions`.
    Add { count: u32, region: Option<String>, why: String },
    /// Record the removal of a node, and drain it.
    Drain { name: String, why: String },
    /// Undo the drain, and end the record.
    Keep { name: String, why: String },
    /// Run `--remove`. If it succeeds, remove the node and end the record.
    Remove { name: String, why: String },
    /// End the record.
    Close { name: String, why: String },
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub actions: Vec<Action>,
    /// Why nothing more happens, by subject. A note is printed when its text changes.
    pub notes: BTreeMap<String, String>,
}

#[derive(Debug)]
pub struct NodeAutoscaler {
    settings: Settings,
    /// Those in which `--add` can start a machine.
    regions: BTreeSet<String>,
    /// That of the machine which was ordered last.
    ordered_in: Option<String>,
    /// Those for which a machine has joined in another one.
    missed: BTreeSet<String>,
    timers: Timers,
    /// Waits that a machine did not cure. The cluster forgets that together with the machine.
    unfit: BTreeMap<(ComponentId, Option<String>), RevisionNumber>,
    adding: Backoff,
    /// By machine.
    removing: BTreeMap<String, Backoff>,
    /// Undone drains by node.
    relapses: BTreeMap<String, u32>,
}

impl NodeAutoscaler {
    pub fn new(settings: Settings) -> Self {
        let (regions, ordered_in, missed, timers, unfit, adding, removing, relapses) = Default::default();
        Self { settings, regions, ordered_in, missed, timers, unfit, adding, removing, relapses }
    }

    pub fn with_regions(self, regions: BTreeSet<String>) -> Self {
        Self { regions: regions.into_iter().map(|name| if name == RegionName::NONE { String::new() } else { name }).collect(), ..self }
    }

    /// `running` has the machines for which this loop runs a command. `now` is any monotonic time.
    pub fn decide(&mut self, snapshot: &Snapshot, running: &BTreeSet<String>, now: Duration) -> Decision {
        let mut decision = Decision::default();
        if snapshot.capacity.mass_silence {
            self.interrupt();
            decision.notes.insert(String::new(), "no change while many nodes are silent at once: the network may be the cause".to_owned());
            return decision;
        }
        self.observe(snapshot, now);
        for (name, change) in snapshot.changes.iter().filter(|(name, _)| !running.contains(*name)) {
            self.continue_change(snapshot, name, *change, &mut decision);
        }
        self.explain_waits(&snapshot.capacity, &mut decision);
        // What has just ended changes the figures.
        if decision.actions.iter().all(|action| matches!(action, Action::Remove { .. })) {
            let next = self.add(snapshot, &mut decision).or_else(|| self.drain(snapshot, &mut decision));
            if let Some(Action::Add { region, .. }) = &next {
                self.ordered_in.clone_from(region);
            }
            decision.actions.extend(next);
        }
        decision
    }

    /// The cluster was not seen for a while, so nothing is known to have lasted.
    pub fn interrupt(&mut self) {
        self.timers = Timers::default();
    }

    /// Returns the time until the next machine is ordered.
    pub fn record_failed_add(&mut self, now: Duration) -> Duration {
        self.adding.fail(now)
    }

    /// Returns the time until the next try.
    pub fn record_failed_remove(&mut self, name: &str, now: Duration) -> Duration {
        self.removing.entry(name.to_owned()).or_default().fail(now)
    }

    fn observe(&mut self, snapshot: &Snapshot, now: Duration) {
        let capacity = &snapshot.capacity;
        for shortage in &capacity.shortages {
            match shortage.cure {
                Cure::Unfit if self.unfit.len() < UNFIT_MAX => drop(self.unfit.insert(subject(shortage), shortage.revision)),
                Cure::Yes => drop(self.unfit.remove(&subject(shortage))),
                _ => {}
            }
        }
        self.removing.retain(|name, _| snapshot.changes.contains_key(name));
        self.relapses.retain(|name, _| snapshot.node(name).is_some());
        let mut holding: BTreeSet<Condition> = self.curable(capacity).next().map(|_| Condition::Short).into_iter().collect();
        holding.extend(capacity.shortages.iter().map(|shortage| Condition::Waits(shortage.component.clone())));
        for node in capacity.nodes.iter().filter(|node| node.autoscaled) {
            let name = || node.name.clone();
            let is_drained = node.availability == NodeAvailability::Drained;
            holding.extend(node.silent.then(|| Condition::Silent(name())));
            holding.insert(match (node.needed.is_some(), is_drained) {
                (true, _) => Condition::Needed(name()),
                (false, true) => Condition::Draining(name()),
                (false, false) => Condition::Spare(name()),
            });
            holding.extend((!is_drained && snapshot.changes.contains_key(&node.name)).then(|| Condition::Undrained(name())));
        }
        self.timers.update(holding, now);
    }

    fn is_known_unfit(&self, shortage: &ShortageView) -> bool {
        shortage.cure == Cure::Unknown && self.unfit.get(&subject(shortage)) == Some(&shortage.revision)
    }

    /// The region that `shortage` needs, if `--add` can be told to use it.
    fn region_for<'a>(&self, shortage: &'a ShortageView) -> Option<&'a String> {
        shortage.region.as_ref().filter(|region| self.regions.contains(*region) && !self.missed.contains(*region))
    }

    fn curable<'a>(&self, capacity: &'a CapacityView) -> impl Iterator<Item = &'a ShortageView> {
        let would_help = |shortage: &ShortageView| shortage.cure <= Cure::Unknown && !self.is_known_unfit(shortage);
        // With `--regions` the region of the last machine says nothing about the next.
        let is_placed = |shortage: &ShortageView| shortage.region.is_none() || self.regions.is_empty();
        capacity.shortages.iter().filter(move |shortage| self.region_for(shortage).is_some() || is_placed(shortage) && would_help(shortage))
    }

    fn continue_change(&mut self, snapshot: &Snapshot, name: &str, change: Change, decision: &mut Decision) {
        let owned = || name.to_owned();
        let now = self.timers.now();
        let why = match (change, snapshot.node(name)) {
            (_, Some(node)) if !node.autoscaled => {
                return decision.actions.push(Action::Close { name: owned(), why: "is a server, and stays".to_owned() });
            }
            (Change::Add(_), Some(_)) => {
                self.adding = Backoff::default();
                let lacks = |region: &String, one: &ShortageView| one.cure == Cure::Unfit && one.region.as_ref() == Some(region);
                self.missed
                    .extend(self.ordered_in.take().filter(|region| snapshot.capacity.shortages.iter().any(|one| lacks(region, one))));
                return decision.actions.push(Action::Close { name: owned(), why: "has joined".to_owned() });
            }
            (Change::Add(Token::Valid), None) => return drop(decision.notes.insert(owned(), format!("waiting for {name} to join"))),
            (Change::Add(token), None) => {
                if !self.removing.contains_key(name) {
                    self.adding.fail(now);
                }
                match token {
                    Token::Used => "its token was used by a node with a different name; start the worker with the name that --add gets",
                    _ => "it has not joined, and its token is no longer valid",
                }
            }
            (Change::Remove, None) => "it has left the cluster",
            (Change::Remove, Some(node)) => match self.continue_drain(snapshot, node, decision) {
                Some(why) => why,
                None => return,
            },
        };
        if self.removing.entry(owned()).or_default().is_over(now) {
            decision.actions.push(Action::Remove { name: owned(), why: why.to_owned() });
        }
    }

    /// Returns why the machine can go now.
    fn continue_drain(&mut self, snapshot: &Snapshot, node: &CapacityNode, decision: &mut Decision) -> Option<&'static str> {
        let name = || node.name.clone();
        if node.availability != NodeAvailability::Drained {
            if self.timers.has_lasted(&Condition::Undrained(name()), UNDRAINED_MAX) {
                decision.actions.push(Action::Close { name: name(), why: "is no longer drained, and stays for now".to_owned() });
                self.timers.restart(&Condition::Spare(name()));
            }
            return None;
        }
        // An empty node is never taken back: `--remove` may have begun.
        if node.running + node.stopping == 0 {
            return Some("it runs no instances");
        }
        if self.timers.has_lasted(&Condition::Silent(name()), self.settings.timeout) {
            return Some("it does not report");
        }
        let needed = node.needed.clone().filter(|_| self.timers.has_lasted(&Condition::Needed(name()), self.settings.add_after));
        let too_few = (snapshot.usable() < self.settings.min).then(|| format!("--min is {}", self.settings.min));
        match needed.or(too_few).filter(|_| !node.silent) {
            Some(why) => {
                *self.relapses.entry(name()).or_default() += 1;
                decision.actions.push(Action::Keep { name: name(), why });
            }
            None if self.timers.has_lasted(&Condition::Draining(name()), self.settings.add_after) => {
                let left = counted(node.running + node.stopping, "instance");
                decision.notes.insert(name(), format!("{0} still has {left}; `shoal node drain {0}` shows what it waits for", node.name));
            }
            None => {}
        }
        None
    }

    /// Names the waits for which no machine is added.
    fn explain_waits(&self, capacity: &CapacityView, decision: &mut Decision) {
        for shortage in &capacity.shortages {
            let why = match shortage.cure {
                _ if !self.timers.has_lasted(&Condition::Waits(shortage.component.clone()), self.settings.add_after) => continue,
                _ if self.region_for(shortage).is_some() => continue,
                _ if shortage.region.as_ref().is_some_and(|region| self.missed.contains(region)) => {
                    "the last machine for that region joined in a different region: make --add use SHOAL_REGION, and start this command again"
                        .to_owned()
                }
                _ if let Some(region) = shortage.region.as_ref().filter(|_| shortage.cure == Cure::Unfit || !self.regions.is_empty()) => {
                    format!("add {} to --regions if --add can start a machine there", RegionName(region))
                }
                _ if self.is_known_unfit(shortage) => "the last machine did not help".to_owned(),
                Cure::Unfit => format!("a new machine would not help: {}", shortage.lack),
                Cure::No => "a new machine would not help".to_owned(),
                Cure::Yes | Cure::Unknown => continue,
            };
            let subject = shortage.component.to_string();
            decision.notes.insert(subject.clone(), format!("no machine for {subject}, which {}; {why}", shortage.reason));
        }
    }

    fn add(&self, snapshot: &Snapshot, decision: &mut Decision) -> Option<Action> {
        let Settings { min, max, add_after, .. } = self.settings;
        let is_short = self.timers.has_lasted(&Condition::Short, add_after);
        let (wanted, missing) = (if is_short { snapshot.capacity.nodes_wanted } else { 0 }, min.saturating_sub(snapshot.usable()));
        let first = self.curable(&snapshot.capacity).next().filter(|_| is_short);
        let region = first.and_then(|first| self.region_for(first)).cloned();
        let why = match first {
            Some(first) => describe_shortage(first, self.curable(&snapshot.capacity).count() - 1),
            None if missing > 0 => format!("the cluster can use {}, and --min is {min}", counted(snapshot.usable(), "node")),
            None => return None,
        };
        // A node that is being drained returns faster than a new one starts.
        let can_return = |node: &CapacityNode| !node.silent && node.running + node.stopping > 0;
        if snapshot.is_ordering() || snapshot.leaving().any(can_return) || !self.adding.is_over(self.timers.now()) {
            return None;
        }
        let count = if region.is_some() { 1 } else { wanted.max(missing) }.min(max.saturating_sub(snapshot.machines()));
        if count == 0 {
            decision.notes.insert(String::new(), format!("no machine is added, because --max is {max}, although {why}"));
            return None;
        }
        Some(Action::Add { count: count.min(if self.adding.has_failed() { 1 } else { ORDER_MACHINES_MAX }), region, why })
    }

    fn drain(&self, snapshot: &Snapshot, decision: &mut Decision) -> Option<Action> {
        let Settings { min, remove_after, timeout, .. } = self.settings;
        // One node at a time gives up its instances or its machine. One that only waits for its last requests or tasks does not count.
        let only_waits = |node: &CapacityNode| node.availability == NodeAvailability::Drained && node.running == 0 && node.stopping > 0;
        if snapshot.is_ordering() || !snapshot.leaving().all(only_waits) {
            return None;
        }
        let nodes = || snapshot.capacity.nodes.iter().filter(|node| node.availability != NodeAvailability::Drained);
        let is_free = |node: &&CapacityNode| node.availability == NodeAvailability::Active && !snapshot.changes.contains_key(&node.name);
        let own = || nodes().filter(|node| node.autoscaled).filter(is_free);
        if let Some(lost) = own().find(|node| self.timers.has_lasted(&Condition::Silent(node.name.clone()), timeout)) {
            return Some(Action::Drain { name: lost.name.clone(), why: format!("it has not reported for {}", span(timeout)) });
        }
        if snapshot.usable() <= min {
            return None;
        }
        for node in own().filter(|node| self.timers.has_lasted(&Condition::Needed(node.name.clone()), remove_after)) {
            let note = node.needed.as_ref().filter(|_| snapshot.capacity.nodes_wanted == 0);
            decision.notes.extend(note.map(|why| (node.name.clone(), format!("{} stays: {why}", node.name))));
        }
        let wait = |node: &CapacityNode| remove_after * (1 << self.relapses.get(&node.name).map_or(0, |count| RELAPSES_MAX.min(*count)));
        let spare = own().filter(|node| !node.silent && self.timers.has_lasted(&Condition::Spare(node.name.clone()), wait(node)));
        let node = spare.min_by_key(|node| node.running).filter(|_| nodes().all(|node| !node.unsure))?;
        let why = format!("it has not been needed for {}, and has {}", span(wait(node)), counted(node.running, "instance"));
        Some(Action::Drain { name: node.name.clone(), why })
    }
}

fn subject(shortage: &ShortageView) -> (ComponentId, Option<String>) {
    (shortage.component.clone(), shortage.region.clone())
}

fn describe_shortage(first: &ShortageView, others: usize) -> String {
    let others = if others > 0 { format!(" (and {})", counted(others as u32, "other component")) } else { String::new() };
    format!("{} {}{others}", first.component, first.reason)
}

/// `1 machine`, `2 machines`.
fn counted(count: u32, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
