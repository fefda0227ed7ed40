//! The assignment stream of one worker: the difference between the table and what the worker has.

use std::{collections::BTreeMap, sync::Arc};

use api::node::{AssignedCluster, AssignmentPart, AssignmentPosition, Scope};
use model::id::{AppId, Generation, Index, NodeId};

use crate::views::{
    assignment::AssignmentSources,
    assignment_table::{EncodedApp, Snapshot},
    change_order::Position,
    limits::ASSIGNMENT_PART_BYTES,
    sent_scope::{AppChanges, SentScope},
};

/// What was sent to one worker. Its size follows what the worker runs.
#[derive(Debug)]
pub struct SentAssignment {
    node: NodeId,
    /// Where the worker was when it opened the stream.
    position: AssignmentPosition,
    /// The generation that the worker has, and the index of the last table that it was compared with.
    sent: Option<(Generation, Index)>,
    /// The index that the worker was told last.
    announced: Index,
    /// The hashes of the apps of which the worker has more than the shared part, by their numbers in the table.
    own: BTreeMap<u64, u64>,
    /// In place of `own`, for a worker without ingress.
    scope: Option<SentScope>,
    cluster: Option<Arc<AssignedCluster>>,
    in_progress: Option<Pass>,
}

/// One pass over a table, which may take several parts.
#[derive(Debug)]
struct Pass {
    table: Snapshot,
    base: Base,
    /// What the next part starts with; `None` before the first part.
    rest: Option<Rest>,
}

#[derive(Debug)]
enum Rest {
    /// The entries behind this position.
    After(Position),
    /// For a worker without ingress.
    Changes(AppChanges),
}

/// What the worker has before a pass.
#[derive(Debug, Clone, Copy)]
enum Base {
    Nothing,
    /// Its assignment at this index, from another stream.
    Resumed(Generation, Index),
    /// The same from this one.
    Sent(Generation, Index),
}

impl SentAssignment {
    pub fn new(node: NodeId, position: AssignmentPosition, scope: Scope) -> Self {
        let scope = (scope == Scope::Own).then(SentScope::default);
        Self { node, position, sent: None, announced: Index(0), own: BTreeMap::new(), scope, cluster: None, in_progress: None }
    }

    /// Whether the next part may be large: it is the first, or follows a full one.
    pub fn has_more_parts(&self) -> bool {
        self.sent.is_none() || self.in_progress.is_some()
    }

    /// The next part of the assignment. Finishes a partly sent table first. `None` if the worker is up to date.
    pub fn next_part(&mut self, table: &Snapshot, sources: &impl AssignmentSources) -> Option<AssignmentPart<EncodedApp>> {
        let Pass { table, base, rest } = self.in_progress.take().unwrap_or_else(|| self.begin(table));
        let (since, changed_after) = base.position();
        let has_cluster = self.cluster.replace(table.cluster.clone()).is_some_and(|known| known == table.cluster);
        let cluster =
            (!has_cluster).then(|| AssignedCluster { is_partial: self.scope.is_some(), ..AssignedCluster::clone(&table.cluster) });
        let mut part = AssignmentPart { since, cluster, ..self.empty_part(Generation(table.index().0)) };
        let is_news = !matches!(base, Base::Sent(..)) || rest.is_some();
        let rest = match (rest, &mut self.scope) {
            (Some(Rest::Changes(changes)), _) => add_changes(&mut part, changes),
            (None, Some(scope)) => add_changes(&mut part, scope.changes(&table, self.node, changed_after, sources)),
            (Some(Rest::After(position)), _) => self.add_entries(&mut part, &table, base, position, sources),
            (None, None) => self.add_entries(&mut part, &table, base, Position::default(), sources),
        };
        if rest.is_some() {
            self.in_progress = Some(Pass { table, base, rest });
            return Some(AssignmentPart { more: true, ..part });
        }
        if let Some(generation) = since.filter(|_| !is_news && part.apps.is_empty() && part.gone.is_empty() && part.cluster.is_none()) {
            self.sent = Some((generation, table.index()));
            return None;
        }
        (self.sent, self.announced) = (Some((part.generation, table.index())), table.index());
        Some(part)
    }

    /// Adds the entries behind `after` that the worker lacks, until `part` is full.
    fn add_entries(
        &mut self,
        part: &mut AssignmentPart<EncodedApp>,
        table: &Snapshot,
        base: Base,
        after: Position,
        sources: &impl AssignmentSources,
    ) -> Option<Rest> {
        let (is_first, (_, changed_after)) = (!matches!(base, Base::Sent(..)), base.position());
        let mut bytes = 0;
        for (position, listed) in table.entries(if is_first { Index(0) } else { changed_after }, after) {
            let own_changed = listed.own_changed(self.node);
            if !is_first && own_changed.is_some_and(|at| at <= changed_after) {
                continue;
            }
            let due = match own_changed.and_then(|_| listed.entry.own_part(&table.state, &listed.app, self.node, Scope::Cluster, sources)) {
                Some(own) => Some(own.hash()).filter(|hash| self.own.insert(listed.number, *hash) != Some(*hash)).map(|_| Some(own)),
                // Another server may have sent a state of the app that this one has skipped.
                None if is_first => (listed.changed > changed_after).then(|| listed.shared.clone()),
                None => (self.own.remove(&listed.number).is_some() || listed.shared_changed > changed_after).then(|| listed.shared.clone()),
            };
            bytes += due.map_or(0, |due| add(part, &listed.app, due));
            if bytes >= ASSIGNMENT_PART_BYTES {
                return Some(Rest::After(*position));
            }
        }
        None
    }

    /// A line that lets the worker resume from the last table, if it reads such lines and does not know that index.
    pub fn progress(&mut self) -> Option<AssignmentPart<EncodedApp>> {
        let (generation, index) = self.sent.filter(|_| self.position.checked.is_some() && self.in_progress.is_none())?;
        let is_news = std::mem::replace(&mut self.announced, index) < index;
        is_news.then(|| AssignmentPart { since: Some(generation), checked: Some(index), ..self.empty_part(generation) })
    }

    fn begin(&mut self, table: &Snapshot) -> Pass {
        let base = match (self.sent, self.position.since.zip(self.position.checked)) {
            (Some((generation, index)), _) if table.continues(index) => Base::Sent(generation, index),
            (None, Some((generation, checked))) if self.scope.is_none() && generation.0 <= table.index().0 && table.resumes(checked) => {
                Base::Resumed(generation, checked)
            }
            _ => {
                // A complete assignment without the Cluster has the default.
                (self.own, self.cluster) = (BTreeMap::new(), self.scope.is_none().then(Arc::default));
                self.scope = self.scope.as_ref().map(|_| SentScope::default());
                Base::Nothing
            }
        };
        Pass { table: table.clone(), base, rest: None }
    }

    fn empty_part(&self, generation: Generation) -> AssignmentPart<EncodedApp> {
        let (apps, gone) = Default::default();
        AssignmentPart { generation, node: self.node, since: None, apps, gone, more: false, cluster: None, checked: None }
    }
}

impl Base {
    /// The generation that a pass changes, and the index of the table that it was compared with.
    fn position(self) -> (Option<Generation>, Index) {
        match self {
            Self::Nothing => (None, Index(0)),
            Self::Resumed(generation, index) | Self::Sent(generation, index) => (Some(generation), index),
        }
    }
}

/// Adds `changes` until `part` is full.
fn add_changes(part: &mut AssignmentPart<EncodedApp>, mut changes: AppChanges) -> Option<Rest> {
    let mut bytes = 0;
    while bytes < ASSIGNMENT_PART_BYTES {
        let (app, encoded) = changes.pop_front()?;
        bytes += add(part, &app, encoded);
    }
    Some(Rest::Changes(changes))
}

/// Adds `app`, or removes it if `encoded` is `None`. Returns the added bytes.
fn add(part: &mut AssignmentPart<EncodedApp>, app: &AppId, encoded: Option<EncodedApp>) -> usize {
    let bytes = encoded.as_ref().map_or(0, |encoded| encoded.text().len());
    match encoded {
        Some(encoded) => part.apps.push(encoded),
        None => part.gone.extend(part.since.map(|_| app.clone())),
    }
    bytes
}

/// `part` as a worker reads it.
pub fn decoded(part: &AssignmentPart<EncodedApp>) -> AssignmentPart {
    let text = serde_json::to_vec(part).expect("an assignment has string keys only");
    serde_json::from_slice(&text).expect("it was an assignment")
}
