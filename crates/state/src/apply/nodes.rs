//! Founding, joining, replacing and updating nodes. The server that writes the entry has verified that the node owns
//! its keys.

use model::id::{NodeId, Timestamp};

use crate::{
    applied::Applied,
    command::{Availability, FoundCluster, Join, NodeFacts, PRIVATE_BY_DEFAULT_SCHEMA, SetAvailability, UpdateNode, UserCommand},
    event::EventKind,
    limits::{AUTHORITY_BYTES_MAX, LABELS_PER_NODE_MAX, NODE_TEXT_BYTES_MAX, TEXT_BYTES_MAX, truncated},
    record::{ClusterRecord, FOUNDER, NodeRecord},
    refused::Refused,
    replay::Rule,
    state::State,
};

use super::apps::refuse_above;

impl State {
    pub(super) fn found_cluster(&mut self, found: &FoundCluster) -> Result<Applied, Refused> {
        if let Some(cluster) = self.cluster() {
            return Err(Refused::AlreadyFounded { cluster: cluster.id.iter().map(|byte| format!("{byte:02x}")).collect() });
        }
        let what = || "founding a cluster".to_owned();
        self.refuse_invalid_facts(&what, &found.node)?;
        refuse_above(what(), "bytes of certificate", found.ca_certificate.len() as u64, AUTHORITY_BYTES_MAX as u64)?;
        refuse_above(what(), "bytes of sealed key", found.ca_key.0.len() as u64, AUTHORITY_BYTES_MAX as u64)?;
        if found.node.keys.server.is_none() {
            return Err(Refused::Invalid { what: what(), rule: "its first node is a server" });
        }
        self.cluster.insert(ClusterRecord {
            id: found.cluster,
            created_at: found.at,
            ca_certificate: found.ca_certificate.clone(),
            ca_key: found.ca_key.clone(),
            schema: found.node.schema,
            version: self.index,
        });
        self.record_event(found.at, EventKind::ClusterFounded, None, found.node.name.clone(), "founded a cluster".to_owned());
        self.add_node(found.at, FOUNDER, &found.node, None);
        Ok(Applied::Founded { node: FOUNDER })
    }

    pub(super) fn join(&mut self, join: &Join) -> Result<Applied, Refused> {
        let name = &join.node.name;
        self.refuse_unfounded(name)?;
        if let Some(known) = self.node_named(name) {
            let node = known.id;
            let same = known.keys == join.node.keys;
            if !same {
                return Err(Refused::NameTaken { name: name.clone(), node });
            }
            self.update_facts(join.at, node, &join.node)?;
            return Ok(Applied::Joined { node, fresh: false, replaced: None });
        }
        self.refuse_invalid_join(join)?;
        self.refuse_too_many_nodes(name, 1)?;
        self.consume_join_token(join)?;
        let id = NodeId(self.index.0);
        self.add_node(join.at, id, &join.node, None);
        Ok(Applied::Joined { node: id, fresh: true, replaced: None })
    }

    /// Adds a node in place of a lost one. It gets the same ordinal, so instances keep their names.
    pub(super) fn replace(&mut self, join: &Join) -> Result<Applied, Refused> {
        let name = &join.node.name;
        self.refuse_unfounded(name)?;
        let Some(lost) = self.node_named(name).cloned() else { return Err(Refused::UnknownNode { node: truncated(name) }) };
        if lost.keys == join.node.keys {
            // A retry, because the first answer was lost.
            return Ok(Applied::Joined { node: lost.id, fresh: false, replaced: lost.replaces });
        }
        self.refuse_invalid_join(join)?;
        // A token for workers must not remove a server, so the new node needs every role of the lost one.
        let fewer = lost.keys.roles().map(|(role, _)| role).find(|role| join.node.keys.roles().all(|(has, _)| has != *role));
        if let Some(role) = fewer {
            return Err(Refused::ReplacementLacksRole { name: name.clone(), lost: lost.id, role });
        }
        self.refuse_too_many_nodes(name, u64::from(!lost.is_worker()))?;
        self.consume_join_token(join)?;
        self.forget_node(join.at, &lost, "was replaced");
        let id = NodeId(self.index.0);
        self.add_node(join.at, id, &join.node, Some(&lost));
        self.raise_schema(join.at);
        Ok(Applied::Joined { node: id, fresh: true, replaced: Some(lost.id) })
    }

    pub(super) fn update_node(&mut self, update: &UpdateNode) -> Result<Applied, Refused> {
        let Some(known) = self.node(update.node) else { return Err(Refused::UnknownNode { node: update.node.to_string() }) };
        if (&known.name, known.keys) != (&update.facts.name, update.facts.keys) {
            return Err(Refused::NameTaken { name: truncated(&update.facts.name), node: update.node });
        }
        let changed = self.update_facts(update.at, update.node, &update.facts)?;
        Ok(Applied::NodeUpdated { node: update.node, changed })
    }

    pub(super) fn set_availability(&mut self, user: &UserCommand, set: &SetAvailability) -> Result<Applied, Refused> {
        let node = set.node;
        let index = self.index;
        let Some(known) = self.node(node) else { return Err(Refused::UnknownNode { node: node.to_string() }) };
        if known.availability == set.availability {
            return Ok(Applied::NodeUpdated { node, changed: false });
        }
        let name = known.name.clone();
        if let Some(record) = self.nodes.get_mut(&node) {
            record.availability = set.availability;
            record.version = index;
        }
        let message = match set.availability {
            Availability::Active => "gets instances again",
            Availability::Cordoned => "gets no more instances",
            Availability::Drained => "is drained: its instances move to other nodes",
        };
        self.record_event(user.at, EventKind::NodeChanged, None, name, message.to_owned());
        Ok(Applied::NodeUpdated { node, changed: true })
    }

    /// Updates a known node. Returns whether anything changed.
    pub(super) fn update_facts(&mut self, at: Timestamp, id: NodeId, facts: &NodeFacts) -> Result<bool, Refused> {
        self.refuse_invalid_facts(&|| format!("updating node `{}`", truncated(&facts.name)), facts)?;
        self.refuse_old_schema(facts)?;
        let index = self.index;
        let Some(known) = self.node(id) else { return Ok(false) };
        let after = NodeRecord { version: index, ..with_facts(known, facts) };
        if (NodeRecord { version: known.version, ..after.clone() }) == *known {
            return Ok(false);
        }
        let resources = (known.memory_bytes, known.cpu_millis) != (facts.memory_bytes, facts.cpu_millis);
        let earlier_schema = known.schema;
        self.indexes.nodes_by_schema.remove_mut(&(earlier_schema, id));
        self.indexes.nodes_by_schema.insert_mut((after.schema, id), ());
        self.nodes.insert(after);
        if resources {
            let message = format!("offers {} MiB and {} millicores now", facts.memory_bytes >> 20, facts.cpu_millis);
            self.record_event(at, EventKind::NodeChanged, None, facts.name.clone(), message);
        }
        self.raise_schema(at);
        Ok(true)
    }

    pub(super) fn add_node(&mut self, at: Timestamp, id: NodeId, facts: &NodeFacts, lost: Option<&NodeRecord>) {
        let blank = NodeRecord {
            id,
            name: facts.name.clone(),
            keys: facts.keys,
            addresses: facts.addresses.clone(),
            locality: facts.locality.clone(),
            labels: facts.labels.clone(),
            memory_bytes: facts.memory_bytes,
            cpu_millis: facts.cpu_millis,
            release: facts.release.clone(),
            schema: facts.schema,
            ordinal: 0,
            joined_at: at,
            replaces: lost.map(|lost| lost.id),
            version: self.index,
            availability: Availability::Active,
        };
        let ordinal = match lost.map(|lost| lost.ordinal) {
            _ if !blank.is_worker() => 0,
            Some(taken_over) if taken_over > 0 => taken_over,
            _ => self.lowest_free_ordinal(),
        };
        let record = NodeRecord { ordinal, ..blank };
        let (kind, message) = match lost {
            Some(lost) => (EventKind::NodeReplaced, format!("joined as {id} and replaced {}", lost.id)),
            None => (EventKind::NodeJoined, format!("joined as {id}")),
        };
        self.indexes.add_node(&record);
        self.record_event(at, kind, None, record.name.clone(), message);
        self.nodes.insert(record);
    }

    fn lowest_free_ordinal(&self) -> u32 {
        let mut taken: Vec<u32> = self.nodes.values().filter(|node| node.is_worker()).map(|node| node.ordinal).collect();
        taken.sort_unstable();
        (1..).zip(taken.iter().chain(std::iter::once(&u32::MAX))).find(|(free, taken)| free < *taken).map_or(1, |(free, _)| free)
    }

    /// Raises the schema that the cluster writes to the lowest one of all servers.
    pub(super) fn raise_schema(&mut self, at: Timestamp) {
        let Some(least) = self.servers().map(|server| server.schema).min() else { return };
        let index = self.index;
        if self.cluster().is_none_or(|cluster| cluster.schema >= least) {
            return;
        }
        if least >= Rule::RecordedStarts.schema() && !self.follows(Rule::RecordedStarts) {
            self.record_inferred_starts();
        }
        if least >= PRIVATE_BY_DEFAULT_SCHEMA && !self.has_schema(PRIVATE_BY_DEFAULT_SCHEMA) {
            self.exempt_stored_revisions();
        }
        if let Some(cluster) = self.cluster.get_mut(&()) {
            cluster.schema = least;
            cluster.version = index;
        }
        self.record_event(
            at,
            EventKind::ClusterUpgraded,
            None,
            "cluster".to_owned(),
            format!("writes commands of version {least} from now on"),
        );
    }

    fn refuse_unfounded(&self, name: &str) -> Result<(), Refused> {
        match self.cluster() {
            Some(_) => Ok(()),
            None => Err(Refused::NotFounded { what: format!("joining node `{}`", truncated(name)) }),
        }
    }

    /// Checks the facts and keys of an unknown node.
    fn refuse_invalid_join(&self, join: &Join) -> Result<(), Refused> {
        let name = &join.node.name;
        self.refuse_invalid_facts(&|| format!("joining node `{}`", truncated(name)), &join.node)?;
        self.refuse_old_schema(&join.node)?;
        let taken = join.node.keys.roles().find_map(|(_, key)| self.node_with_key(&key));
        match taken {
            Some((node, _)) => Err(Refused::KeyTaken { name: name.clone(), node }),
            None => Ok(()),
        }
    }

    fn refuse_too_many_nodes(&self, name: &str, new_workers: u64) -> Result<(), Refused> {
        let what = || format!("joining node `{name}`");
        refuse_above(what(), "nodes", self.nodes.size() as u64 + 1, self.nodes_max() as u64)?;
        let per_node = self.indexes.desired_per_worker.saturating_mul(self.indexes.workers as u64 + new_workers);
        let instances = per_node.saturating_add(self.indexes.desired_scaled);
        refuse_above(what(), "instances in the cluster", instances, self.instances_max())
    }

    pub(super) fn refuse_old_schema(&self, facts: &NodeFacts) -> Result<(), Refused> {
        let writes = self.cluster().map_or(0, |cluster| cluster.schema);
        if facts.keys.server.is_some() && facts.schema < writes {
            return Err(Refused::SchemaTooOld { name: facts.name.clone(), reads: facts.schema, writes });
        }
        Ok(())
    }

    pub(super) fn refuse_invalid_facts(&self, what: &dyn Fn() -> String, facts: &NodeFacts) -> Result<(), Refused> {
        let invalid = |rule| Err(Refused::Invalid { what: what(), rule });
        if facts.name.is_empty() || facts.name.len() > TEXT_BYTES_MAX {
            return invalid("a node's name has 1 to 2,048 bytes");
        }
        if facts.keys.roles().next().is_none() {
            return invalid("a node is a server, a worker, or both");
        }
        if facts.keys.server == facts.keys.worker {
            return invalid("a node needs a different key for each role");
        }
        refuse_above(what(), "labels", facts.labels.len() as u64, LABELS_PER_NODE_MAX as u64)?;
        let addresses = [&facts.addresses.peer, &facts.addresses.mesh, &facts.addresses.api];
        let place = [&facts.locality.zone, &facts.locality.region, &facts.release];
        let labels = facts.labels.iter().flat_map(|(key, value)| [key, value]);
        let longest = addresses.into_iter().chain(place).chain(labels).map(String::len).max().unwrap_or(0);
        refuse_above(what(), "bytes in one text", longest as u64, NODE_TEXT_BYTES_MAX as u64)
    }
}

fn with_facts(known: &NodeRecord, facts: &NodeFacts) -> NodeRecord {
    NodeRecord {
        addresses: facts.addresses.clone(),
        locality: facts.locality.clone(),
        labels: facts.labels.clone(),
        memory_bytes: facts.memory_bytes,
        cpu_millis: facts.cpu_millis,
        release: facts.release.clone(),
        schema: facts.schema,
        ..known.clone()
    }
}
