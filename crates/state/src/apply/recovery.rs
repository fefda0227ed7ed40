//! Recovery of a group of servers with one of them, and a restored snapshot that becomes a new cluster. Indexes and ids
//! continue at the next recovery step, so that lost ones are never reused.

use std::sync::Arc;

use model::id::{Index, NodeId, PlacementId, Timestamp};

use crate::{
    applied::Applied,
    command::{NodeKeys, Recover, Restore, Revocation},
    event::EventKind,
    limits::{AUTHORITY_BYTES_MAX, RECOVERY_STEP, truncated},
    record::{NodeRecord, SecretVersion},
    refused::Refused,
    replay::Rule,
    state::State,
    watch_cache::WatchCache,
};

use super::apps::refuse_above;

/// The index after which a recovered group continues, for the last index `last`.
pub fn recovery_start_index(last: Index) -> Index {
    Index(next_recovery_step(last.0))
}

fn next_recovery_step(number: u64) -> u64 {
    (number / RECOVERY_STEP + 1).saturating_mul(RECOVERY_STEP)
}

impl State {
    pub(super) fn recover_group(&mut self, recover: &Recover) -> Result<Applied, Refused> {
        let Recover { at, node, facts } = recover;
        let what = || "recovering the group".to_owned();
        if self.cluster().is_none() {
            return Err(Refused::NotFounded { what: what() });
        }
        if facts.keys.server.is_none() {
            return Err(Refused::Invalid { what: what(), rule: "its first node is a server" });
        }
        self.refuse_invalid_facts(&what, facts)?;
        self.refuse_old_schema(facts)?;
        match self.node(*node) {
            Some(known) if (&known.name, known.keys) != (&facts.name, facts.keys) => {
                return Err(Refused::NameTaken { name: truncated(&facts.name), node: *node });
            }
            Some(_) => drop(self.update_facts(*at, *node, facts)?),
            None => self.add_recovering_server(recover)?,
        }
        let retired = self.retire_other_servers(*at, *node);
        self.disarm_timers(*at);
        self.interrupt_jobs(*at);
        self.next_placement = PlacementId(next_recovery_step(self.next_placement.0));
        // Watches may have seen lost entries and must list again.
        self.watch_cache = WatchCache::since(Index(self.index.0 - 1));
        let message = format!("the group was recovered with {}; {retired} servers lost their role", truncated(&facts.name));
        self.record_event(*at, EventKind::ClusterRecovered, None, "cluster".to_owned(), message);
        self.raise_schema(*at);
        if self.follows(Rule::Logins) {
            self.recovered_at = Some(*at);
        }
        Ok(Applied::Recovered { node: *node, retired })
    }

    pub(super) fn apply_restore(&mut self, restore: &Restore, revocation: Option<&Revocation>) -> Result<Applied, Refused> {
        let applied = self.restore_cluster(restore, revocation);
        self.audit_recovery(&restore.recover, "restore", &applied);
        applied
    }

    fn restore_cluster(&mut self, restore: &Restore, revocation: Option<&Revocation>) -> Result<Applied, Refused> {
        let Restore { recover, cluster: id, ca_certificate, ca_key, is_drill } = restore;
        let what = || "restoring a snapshot".to_owned();
        refuse_above(what(), "bytes of certificate", ca_certificate.len() as u64, AUTHORITY_BYTES_MAX as u64)?;
        refuse_above(what(), "bytes of sealed key", ca_key.0.len() as u64, AUTHORITY_BYTES_MAX as u64)?;
        if recover.facts.schema < Rule::Restores.schema() {
            return Err(Refused::SchemaTooOld {
                name: truncated(&recover.facts.name),
                reads: recover.facts.schema,
                writes: Rule::Restores.schema(),
            });
        }
        let applied = self.recover_group(recover)?;
        // A server that stopped before it noted the first entry writes it again.
        if self.cluster().is_some_and(|cluster| cluster.id == *id) {
            return Ok(applied);
        }
        let earlier: Vec<NodeRecord> = self.nodes.values().filter(|node| node.id != recover.node).cloned().collect();
        for node in &earlier {
            self.forget_node(recover.at, node, "belongs to the cluster that was saved");
        }
        let tokens: Vec<_> = self.join_tokens.values().map(|token| token.id.clone()).collect();
        tokens.iter().for_each(|token| self.join_tokens.remove(token));
        self.revoke_all_logins();
        self.record_predecessor();
        let index = self.index;
        if let Some(cluster) = self.cluster.get_mut(&()) {
            cluster.id = *id;
            cluster.ca_certificate.clone_from(ca_certificate);
            cluster.ca_key = ca_key.clone();
            cluster.version = index;
        }
        // Retired authorities count for known keys, and a rotation trusts two.
        self.authorities = Arc::default();
        self.is_drill = *is_drill;
        let drill = if *is_drill { "; it is a drill, whose components have no egress" } else { "" };
        let message = format!("a snapshot was restored as a new cluster, without the earlier nodes and join tokens{drill}");
        self.record_event(recover.at, EventKind::ClusterRecovered, None, "cluster".to_owned(), message);
        if let Some(revocation) = revocation {
            self.revoke_credentials(recover.at, revocation);
        }
        Ok(applied)
    }

    /// Cannot be refused, because that would leave credentials valid.
    fn revoke_credentials(&mut self, at: Timestamp, Revocation { api_keys, cluster_spec }: &Revocation) {
        let tokens: Vec<_> = self.api_tokens.values().map(|token| token.id.clone()).collect();
        tokens.iter().for_each(|token| self.api_tokens.remove(token));
        for (id, sealed) in api_keys {
            let Some(mut record) = self.secrets.get(id).cloned() else { continue };
            let Some(newest) = record.versions.last().cloned() else { continue };
            let before = record.bytes();
            record.versions.retain(|version| self.is_secret_version_pinned(id, version.number));
            record.versions.push(SecretVersion {
                number: newest.number + 1,
                at,
                by: "restore".to_owned(),
                sealed: sealed.clone(),
                ..newest
            });
            record.version = self.index;
            self.indexes.value_bytes = self.indexes.value_bytes - before + record.bytes();
            self.secrets.insert(record);
        }
        if let Some((settings, spec)) = self.settings.as_mut().map(Arc::make_mut).zip(cluster_spec.as_ref()) {
            (settings.spec, settings.changed_at, settings.version) = (spec.clone(), at, self.index);
        }
        let message = "the API tokens, API keys and login rules of the snapshot were revoked".to_owned();
        self.record_event(at, EventKind::ClusterRecovered, None, "cluster".to_owned(), message);
    }

    /// Adds a server that is not in the state. It replaces a node with the same name.
    fn add_recovering_server(&mut self, recover: &Recover) -> Result<(), Refused> {
        let Recover { at, node, facts } = recover;
        if let Some((taken, _)) = facts.keys.roles().find_map(|(_, key)| self.node_with_key(&key)) {
            return Err(Refused::KeyTaken { name: truncated(&facts.name), node: taken });
        }
        if *node >= NodeId(self.index.0) || self.nodes.values().any(|known| known.id >= *node) {
            return Err(Refused::Invalid { what: "recovering the group".to_owned(), rule: "its server needs an id above all others" });
        }
        let before = self.node_named(&facts.name).cloned();
        if let Some(before) = &before {
            self.forget_node(*at, before, "was replaced");
        }
        self.add_node(*at, *node, facts, before.as_ref());
        Ok(())
    }

    /// Removes the server role of all nodes but `first`. A node that is also a worker remains with its instances.
    fn retire_other_servers(&mut self, at: Timestamp, first: NodeId) -> u32 {
        let retired: Vec<NodeRecord> = self.servers().filter(|server| server.id != first).cloned().collect();
        for server in &retired {
            if !server.is_worker() {
                self.forget_node(at, server, "is no longer a server");
                continue;
            }
            let keys = NodeKeys { server: None, ..server.keys };
            let record = NodeRecord { keys, version: self.index, ..server.clone() };
            self.indexes.remove_node(server);
            self.indexes.add_node(&record);
            self.reported_hashes.remove_where(|_, reporter| reporter == server.id);
            self.nodes.insert(record);
        }
        u32::try_from(retired.len()).unwrap_or(u32::MAX)
    }
}
