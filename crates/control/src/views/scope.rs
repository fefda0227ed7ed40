//! Which apps concern a worker without ingress: those with a placement on it, and the targets of the links of these placements.
//!
//! A placement exists before its instance starts and until it has drained, so its links work for its whole life.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    app::App,
    id::{AppId, NodeId, RevisionNumber},
};
use rpds::RedBlackTreeSetSync;
use state::{Placement, Revision, State};

/// Parses a revision; `None` if this version cannot read it.
pub(super) trait Parse: Fn(&Revision) -> Option<Arc<App>> {}

impl<F: Fn(&Revision) -> Option<Arc<App>>> Parse for F {}

/// The streams that may have news after an update of a table.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Audience {
    /// Of the workers that receive all apps.
    pub cluster: Recipients,
    /// Of the workers that receive their own apps.
    pub own: Recipients,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Recipients {
    All,
    Nodes(BTreeSet<NodeId>),
}

/// The rule above for all placements, in both directions.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    apps: BTreeMap<AppId, Placed>,
    callers: BTreeMap<AppId, BTreeSet<AppId>>,
    pub(super) links: NodeLinks,
}

/// A node, with an app that it can call and the calling app. `None` is only the start of a range. Clones share their data.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeLinks(RedBlackTreeSetSync<(NodeId, Option<(AppId, AppId)>)>);

/// The placements of one app.
#[derive(Debug, Default)]
struct Placed {
    nodes: BTreeSet<NodeId>,
    /// Each node with the apps that these placements can call.
    calls: BTreeSet<(NodeId, AppId)>,
}

fn callees(state: &State, app: &AppId, revision: RevisionNumber, parse: &impl Parse) -> Vec<AppId> {
    let Some(parsed) = state.revision(app, revision).filter(|revision| revision.frozen.has_links()).and_then(parse) else {
        return Vec::new();
    };
    parsed.spec.components.values().flat_map(|component| component.http_links()).map(|(_, to)| to.of(app).app).collect()
}

impl Default for Recipients {
    fn default() -> Self {
        Self::Nodes(BTreeSet::new())
    }
}

impl Recipients {
    pub(super) fn all_or(is_all: bool, nodes: BTreeSet<NodeId>) -> Self {
        if is_all { Self::All } else { Self::Nodes(nodes) }
    }

    #[cfg(test)]
    pub(super) fn includes(&self, node: NodeId) -> bool {
        !matches!(self, Self::Nodes(nodes) if !nodes.contains(&node))
    }
}

impl NodeLinks {
    /// The apps that the placements on `node` can call.
    pub(super) fn of(&self, node: NodeId) -> BTreeSet<AppId> {
        let links = self.0.range((node, None)..).take_while(|(other, _)| *other == node);
        links.filter_map(|(_, link)| Some(link.as_ref()?.0.clone())).collect()
    }
}

impl Placed {
    fn of(state: &State, app: &AppId, parse: &impl Parse) -> Self {
        let (mut placed, mut by_revision) = (Self::default(), BTreeMap::new());
        for Placement { node, revision, .. } in state.placements_of(app) {
            let callees = by_revision.entry(*revision).or_insert_with(|| callees(state, app, *revision, parse));
            placed.nodes.insert(*node);
            placed.calls.extend(callees.iter().map(|callee| (*node, callee.clone())));
        }
        placed
    }

    fn callees(&self) -> BTreeSet<&AppId> {
        self.calls.iter().map(|(_, callee)| callee).collect()
    }
}

impl Listeners {
    /// Reads the placements of `app`. Returns the nodes that other apps may concern now.
    pub(super) fn update(&mut self, state: &State, app: &AppId, parse: &impl Parse) -> Vec<NodeId> {
        let (before, now) = (self.apps.remove(app).unwrap_or_default(), Placed::of(state, app, parse));
        for callee in before.callees().difference(&now.callees()) {
            if self.callers.get_mut(*callee).is_some_and(|callers| callers.remove(app) && callers.is_empty()) {
                self.callers.remove(*callee);
            }
        }
        for callee in now.callees().difference(&before.callees()) {
            self.callers.entry(AppId::clone(callee)).or_default().insert(app.clone());
        }
        let mut changed: Vec<NodeId> = before.nodes.symmetric_difference(&now.nodes).copied().collect();
        for (node, callee) in before.calls.symmetric_difference(&now.calls) {
            let link = (*node, Some((callee.clone(), app.clone())));
            if !self.links.0.remove_mut(&link) {
                self.links.0.insert_mut(link);
            }
            changed.push(*node);
        }
        if !now.nodes.is_empty() {
            self.apps.insert(app.clone(), now);
        }
        changed
    }

    /// The nodes with a placement of `app`.
    pub(super) fn running(&self, app: &AppId) -> impl Iterator<Item = NodeId> {
        self.apps.get(app).into_iter().flat_map(|placed| &placed.nodes).copied()
    }

    /// The nodes with a placement that may call `app`.
    pub(super) fn calling(&self, app: &AppId) -> impl Iterator<Item = NodeId> {
        self.callers.get(app).into_iter().flatten().flat_map(|caller| self.running(caller))
    }
}
