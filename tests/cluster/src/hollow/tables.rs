//! The whole tables of a witness, and their comparison with new streams. Must never do I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use api::{
    endpoints::{ComponentEndpoints, EndpointUpdate, MeshNode, TableChecksum, TableHalf},
    node::{AssignedApp, AssignmentPart},
};
use model::id::{AppId, ComponentId, NodeId, RevisionNumber};

use super::apps;

/// Everything that both streams say.
#[derive(Debug, Default)]
pub struct Tables {
    apps: Table<AppId, AssignedApp>,
    nodes: Table<NodeId, MeshNode>,
    components: Table<(ComponentId, RevisionNumber), ComponentEndpoints>,
}

#[derive(Debug)]
struct Table<K, V> {
    entries: BTreeMap<K, V>,
    /// The index of the last line.
    index: u64,
    /// The index of the last line that has set or removed each key.
    changed_at: BTreeMap<K, u64>,
}

impl Tables {
    pub fn assign(&mut self, part: AssignmentPart) {
        let apps = part.apps.into_iter().map(|app| (app.app.clone(), app));
        self.apps.update(part.generation.0, part.since.is_none(), part.gone, apps);
    }

    pub fn update(&mut self, update: EndpointUpdate) {
        let [has_all_nodes, has_all_components] = [TableHalf::Nodes, TableHalf::Components].map(|half| update.is_complete(half));
        self.nodes.update(update.index.0, has_all_nodes, update.removed_nodes, update.nodes.into_iter().map(|node| (node.node, node)));
        let components = update.components.into_iter().map(|one| ((one.component.clone(), one.revision), one));
        self.components.update(update.index.0, has_all_components, update.removed_components, components);
    }

    pub fn checksum(&self) -> TableChecksum {
        let mut checksum = TableChecksum::default();
        self.nodes.entries.values().for_each(|node| checksum.add(node));
        self.components.entries.values().for_each(|component| checksum.add(component));
        checksum
    }

    /// The instances of `wanted` that are not ready, or only on `killed` nodes.
    pub fn missing(&self, wanted: &apps::Wanted, killed: &BTreeSet<NodeId>) -> u64 {
        let missing = wanted.0.iter().map(|(component, (revision, replicas))| {
            let ready = self.components.entries.get(&(component.clone(), *revision)).into_iter().flat_map(|endpoints| &endpoints.ready);
            replicas.saturating_sub(ready.filter(|(node, _)| !killed.contains(node)).map(|(_, count)| count).sum())
        });
        missing.map(u64::from).sum()
    }

    /// Compares the tables with `fresh`, which a busy cluster has outdated by now. Returns the number of entries that differ because a
    /// later line has changed them.
    ///
    /// # Errors
    /// The first other entry that differs.
    pub fn compare(&self, fresh: &Self) -> Result<u64, String> {
        Ok(self.apps.compare("assignment", &fresh.apps)?
            + self.nodes.compare("mesh node", &fresh.nodes)?
            + self.components.compare("endpoints", &fresh.components)?)
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), index: 0, changed_at: BTreeMap::new() }
    }
}

impl<K: Ord + Clone + Debug, V: PartialEq> Table<K, V> {
    fn update(&mut self, index: u64, is_complete: bool, mut removed: Vec<K>, entries: impl Iterator<Item = (K, V)>) {
        self.index = index;
        if is_complete {
            removed.extend(self.entries.keys().cloned());
        }
        for key in removed {
            self.entries.remove(&key);
            self.changed_at.insert(key, index);
        }
        for (key, value) in entries {
            self.changed_at.insert(key.clone(), index);
            self.entries.insert(key, value);
        }
    }

    fn compare(&self, what: &str, fresh: &Self) -> Result<u64, String> {
        let keys: BTreeSet<&K> = self.entries.keys().chain(fresh.entries.keys()).collect();
        let differing = keys.into_iter().filter(|key| self.entries.get(key) != fresh.entries.get(key));
        let (later, wrong): (Vec<&K>, Vec<&K>) = differing.partition(|key| self.changed_at.get(key).is_some_and(|at| *at > fresh.index));
        let Some(key) = wrong.first() else { return Ok(later.len() as u64) };
        let how = match (self.entries.contains_key(key), fresh.entries.contains_key(key)) {
            (true, true) => "differs",
            (true, false) => "is left over",
            (false, _) => "is missing",
        };
        Err(format!("the entry {key:?} ({what}) {how} at index {}, compared with index {}", self.index, fresh.index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_change_excuses_a_difference() {
        let table = |lines: &[(u64, &'static str, u32)]| {
            let mut table = Table::default();
            lines.iter().for_each(|(index, key, value)| table.update(*index, false, Vec::new(), [(*key, *value)].into_iter()));
            table
        };
        let fresh = table(&[(5, "a", 1), (5, "b", 1)]);
        assert_eq!(table(&[(3, "a", 1), (4, "b", 1)]).compare("app", &fresh), Ok(0));
        assert_eq!(table(&[(3, "a", 1), (6, "b", 2)]).compare("app", &fresh), Ok(1));
        let stale = table(&[(3, "a", 0), (6, "b", 2)]).compare("app", &fresh);
        assert_eq!(stale.unwrap_err(), r#"the entry "a" (app) differs at index 6, compared with index 5"#);
    }
}
