//! The assignment stream of one worker: the difference between the table and what the worker has.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use api::node::{AssignedCluster, AssignmentPart, AssignmentPosition};
use model::id::{AppId, Generation, Index, NodeId};

use crate::views::{
    assignment::AssignmentSources,
    assignment_table::{EncodedApp, Snapshot},
    change_order::Position,
    limits::ASSIGNMENT_PART_BYTES,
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
    cluster: Option<Arc<AssignedCluster>>,
    in_progress: Option<Pass>,
}

/// One pass over a table, which may take several parts.
#[derive(Debug)]
struct Pass {
    table: Snapshot,
    base: Base,
    /// The last entry of the last part.
    after: Option<Position>,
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
    pub fn new(node: NodeId, position: AssignmentPosition) -> Self {
        Self { node, position, sent: None, announced: Index(0), own: BTreeMap::new(), cluster: None, in_progress: None }
    }

    /// Whether the next part may be large: it is the first, or follows a full one.
    pub fn has_more_parts(&self) -> bool {
        self.sent.is_none() || self.in_progress.is_some()
    }

    /// The next part of the assignment. Finishes a partly sent table first. `None` if the worker is up to date.
    pub fn next_part(&mut self, table: &Snapshot, sources: &impl AssignmentSources) -> Option<AssignmentPart<EncodedApp>> {
        let Pass { table, base, after } = self.in_progress.take().unwrap_or_else(|| self.begin(table));
        let (since, changed_after) = match base {
            Base::Nothing => (None, Index(0)),
            Base::Resumed(generation, index) | Base::Sent(generation, index) => (Some(generation), index),
        };
        let is_first = !matches!(base, Base::Sent(..));
        let has_cluster = self.cluster.replace(table.cluster.clone()).is_some_and(|known| known == table.cluster);
        let cluster = (!has_cluster).then(|| AssignedCluster::clone(&table.cluster));
        let mut part = AssignmentPart { since, cluster, ..self.empty_part(Generation(table.index().0)) };
        let is_news = is_first || after.is_some();
        let mut bytes = 0;
        for (position, listed) in table.entries(if is_first { Index(0) } else { changed_after }, after.unwrap_or_default()) {
            let own_changed = listed.own_changed(self.node);
            if !is_first && own_changed.is_some_and(|at| at <= changed_after) {
                continue;
            }
            let due = match own_changed.and_then(|_| listed.entry.own_part(&table.state, &listed.app, self.node, sources)) {
                Some(own) => Some(hash(&own)).filter(|hash| self.own.insert(listed.number, *hash) != Some(*hash)).map(|_| Some(own)),
                // Another server may have sent a state of the app that this one has skipped.
                None if is_first => (listed.changed > changed_after).then(|| listed.shared.clone()),
                None => (self.own.remove(&listed.number).is_some() || listed.shared_changed > changed_after).then(|| listed.shared.clone()),
            };
            match due {
                Some(Some(encoded)) => {
                    bytes += encoded.text().len();
                    part.apps.push(encoded);
                }
                Some(None) if since.is_some() => part.gone.push(AppId::clone(&listed.app)),
                Some(None) | None => {}
            }
            if bytes >= ASSIGNMENT_PART_BYTES {
                self.in_progress = Some(Pass { table: table.clone(), base, after: Some(*position) });
                return Some(AssignmentPart { more: true, ..part });
            }
        }
        if let Some(generation) = since.filter(|_| !is_news && part.apps.is_empty() && part.gone.is_empty() && part.cluster.is_none()) {
            self.sent = Some((generation, table.index()));
            return None;
        }
        (self.sent, self.announced) = (Some((part.generation, table.index())), table.index());
        Some(part)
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
            (None, Some((generation, checked))) if generation.0 <= table.index().0 && table.resumes(checked) => {
                Base::Resumed(generation, checked)
            }
            _ => {
                // A complete assignment without the Cluster has the default.
                (self.own, self.cluster) = (BTreeMap::new(), Some(Arc::default()));
                Base::Nothing
            }
        };
        Pass { table: table.clone(), base, after: None }
    }

    fn empty_part(&self, generation: Generation) -> AssignmentPart<EncodedApp> {
        let (apps, gone) = Default::default();
        AssignmentPart { generation, node: self.node, since: None, apps, gone, more: false, cluster: None, checked: None }
    }
}

/// `part` as a worker reads it.
pub fn decoded(part: &AssignmentPart<EncodedApp>) -> AssignmentPart {
    let text = serde_json::to_vec(part).expect("an assignment has string keys only");
    serde_json::from_slice(&text).expect("it was an assignment")
}

fn hash(app: &EncodedApp) -> u64 {
    let mut hasher = DefaultHasher::new();
    app.text().hash(&mut hasher);
    hasher.finish()
}
