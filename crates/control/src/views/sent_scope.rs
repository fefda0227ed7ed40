//! The assignment stream of a worker without ingress. It is small, so each stream starts with the complete assignment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use api::node::Scope;
use model::id::{AppId, Index, NodeId};

use crate::views::{
    assignment::{AssignmentSources, assigned},
    assignment_table::{EncodedApp, Snapshot},
    change_order::Position,
};

/// What such a worker has of the apps.
#[derive(Debug, Default)]
pub(super) struct SentScope {
    /// The apps that it runs or precompiles, by their numbers in the table.
    own: BTreeSet<u64>,
    linked: BTreeSet<AppId>,
    /// The hash of each app that it has, and whether the app is one of `own`.
    sent: BTreeMap<AppId, (u64, bool)>,
}

/// New and changed apps; `None` for an app that is gone.
pub(super) type AppChanges = VecDeque<(AppId, Option<EncodedApp>)>;

impl SentScope {
    /// What the worker of `node` lacks, if it was last compared with the table at the index `after`.
    pub(super) fn changes(&mut self, table: &Snapshot, node: NodeId, after: Index, sources: &impl AssignmentSources) -> AppChanges {
        let state = &table.state;
        let linked = table.links.of(node);
        let is_own = |app: &AppId| self.sent.get(app).is_some_and(|(_, is_own)| *is_own);
        // `None` stands for an app that the worker needs only if it is the target of a link.
        let mut due: BTreeMap<AppId, Option<EncodedApp>> =
            linked.symmetric_difference(&self.linked).filter(|app| !is_own(app)).map(|app| (app.clone(), None)).collect();
        for (_, listed) in table.entries(after, Position::default()) {
            let part = match listed.own_changed(node) {
                Some(at) if at <= after => continue,
                Some(_) => listed.entry.own_part(state, &listed.app, node, Scope::Own, sources),
                None => None,
            };
            if part.is_some() {
                self.own.insert(listed.number);
            } else if !self.own.remove(&listed.number) && !linked.contains(&listed.app) {
                continue;
            }
            due.insert(AppId::clone(&listed.app), part);
        }
        self.linked = linked;
        let mut changes = AppChanges::new();
        for (app, own) in due {
            let is_own = own.is_some();
            let target = || assigned(state, state.app(&app).filter(|_| self.linked.contains(&app))?, &[], &[], Scope::Own, sources);
            let part = own.or_else(|| target().as_ref().map(EncodedApp::of));
            let hash = part.as_ref().map(EncodedApp::hash);
            let before = match hash {
                Some(hash) => self.sent.insert(app.clone(), (hash, is_own)),
                None => self.sent.remove(&app),
            };
            if before.map(|(hash, _)| hash) != hash {
                changes.push_back((app, part));
            }
        }
        changes
    }
}
