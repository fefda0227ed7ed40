//! Configs, Secrets, Namespaces and the audit log as the API lists them. Never contains the value of a Secret.

use std::collections::BTreeMap;

use api::v1::{
    About, AuditView, BucketView, CertificateView, ConfigView, ConsumerView, FailedView, HolderOfVolume, NamespaceView, ProviderError,
    ProviderView, QueueView, SecretVersionView, SecretView, StorageStatus, StoreView, TopicView, VolumeView,
};
use model::id::{NodeId, Timestamp};
use state::{
    AuditEntry, AuditOutcome, ConfigRecord, NamespaceRecord, ProviderRecord, QueueRecord, SecretRecord, State, StoreRecord, VolumeRecord,
    command::ObjectMetadata,
};
use storage::{Contents, StoreError};

pub fn config(record: &ConfigRecord) -> ConfigView {
    ConfigView {
        namespace: record.id.namespace.clone(),
        name: record.id.name.clone(),
        about: about(&record.metadata),
        data: record.data.clone(),
        version: record.version,
        created_at: record.created_at.into(),
        changed_at: record.changed_at.into(),
    }
}

/// What is known of the data of a Store or a Queue. The default is nothing.
#[derive(Clone, Copy, Default)]
pub struct Stored<'a> {
    pub contents: Option<&'a dyn Contents>,
    pub group: Option<&'a StorageStatus>,
    /// Why there are no contents.
    pub error: Option<&'a StoreError>,
    pub now: Timestamp,
}

fn provider(record: Option<&ProviderRecord>, stored: Stored<'_>) -> Option<ProviderView> {
    let error = stored.error.map(|error| ProviderError { code: error.code().into(), message: error.to_string() });
    record.map(|record| ProviderView { url: record.url.clone(), secret: record.secret.clone(), error })
}

pub fn store(record: &StoreRecord, stored: Stored<'_>) -> StoreView {
    let buckets = record.spec().buckets.into_iter().zip(record.buckets.values()).map(|((name, spec), bucket)| {
        let usage = stored.contents.map(|storage| storage.usage(bucket.id));
        BucketView {
            name,
            ttl: spec.ttl,
            max_bytes: spec.max_bytes,
            keys: usage.map(|usage| usage.keys),
            bytes: usage.map(|usage| usage.bytes),
        }
    });
    StoreView {
        namespace: record.id.namespace.clone(),
        name: record.id.name.clone(),
        about: about(&record.metadata),
        buckets: buckets.collect(),
        storage: stored.group.cloned(),
        provider: provider(record.provider.as_ref(), stored),
        version: record.version,
        created_at: record.created_at.into(),
        changed_at: record.changed_at.into(),
    }
}

pub fn volume(state: &State, record: &VolumeRecord, stored: Stored<'_>) -> VolumeView {
    let instance = state.volume_holder(record).map(|placement| HolderOfVolume::Instance {
        instance: placement.instance.clone(),
        node: state.node(placement.node).map(|node| node.name.clone()).unwrap_or_default(),
    });
    VolumeView {
        namespace: record.id.namespace.clone(),
        name: record.id.name.clone(),
        about: about(&record.metadata),
        max_bytes: record.spec().max_bytes,
        bytes: stored.contents.map(|storage| storage.usage(record.bucket).bytes),
        initialized: record.is_initialized,
        holder: instance.or_else(|| record.granted_transfer().map(|transfer| HolderOfVolume::Transfer { by: transfer.by.clone() })),
        mounted_by: state.volume_users(&record.id).map(|(app, component)| format!("{}/{component}", app.id.name)).collect(),
        paths: mounted_paths(state, record),
        storage: stored.group.cloned(),
        provider: provider(record.provider.as_ref(), stored),
        version: record.version,
        created_at: record.created_at.into(),
        changed_at: record.changed_at.into(),
    }
}

fn mounted_paths(state: &State, record: &VolumeRecord) -> BTreeMap<String, String> {
    let users = state.volume_users(&record.id);
    let revisions = users.flat_map(|(app, _)| app.reachable_revisions().filter_map(move |number| state.revision(&app.id, number)));
    let apps = revisions.filter_map(|revision| serde_json::from_str::<model::app::App>(&revision.frozen.canonical).ok());
    let mounts = apps.flat_map(|app| app.spec.components.into_values()).filter_map(|component| component.volume);
    mounts.filter(|mount| mount.to == record.id.name).flat_map(|mount| mount.paths).map(|(key, path)| (key.to_string(), path)).collect()
}

pub fn queue(record: &QueueRecord, stored: Stored<'_>) -> QueueView {
    let topics = record.spec().topics.into_iter().zip(record.topics.values()).map(|((name, spec), topic)| {
        let stats = stored.contents.map(|storage| storage.topic_stats(topic.id, stored.now));
        let consumers = stats.iter().flat_map(|stats| &stats.consumers);
        let bulk = stored.contents.into_iter().flat_map(|storage| storage.bulk_counters(topic.id).named()).filter(|(_, count)| *count > 0);
        let totals = stats.iter().flat_map(|stats| stats.counters.named()).chain(bulk);
        TopicView {
            name,
            retention: spec.retention,
            max_bytes: spec.max_bytes,
            messages: stats.as_ref().map(|stats| stats.messages),
            bytes: stats.as_ref().map(|stats| stats.bytes),
            failed: stored.contents.map(|storage| storage.failed_stats(topic.id)).and_then(|failed| {
                Some(FailedView { messages: failed.messages, bytes: failed.bytes, next_expiry_at: failed.next_expiry()?.into() })
            }),
            totals: totals.map(|(name, count)| (name.to_owned(), count)).collect(),
            consumers: consumers
                .map(|(name, stats)| ConsumerView { component: name.clone(), lag: stats.lag, delayed: stats.delayed })
                .collect(),
        }
    });
    QueueView {
        namespace: record.id.namespace.clone(),
        name: record.id.name.clone(),
        about: about(&record.metadata),
        topics: topics.collect(),
        storage: stored.group.cloned(),
        provider: provider(record.provider.as_ref(), stored),
        version: record.version,
        created_at: record.created_at.into(),
        changed_at: record.changed_at.into(),
    }
}

pub fn secret(record: &SecretRecord, certificate: Option<CertificateView>) -> SecretView {
    let newest = record.versions.last();
    let versions: BTreeMap<_, _> = record.versions.iter().map(|one| (one.number, one)).collect();
    SecretView {
        namespace: record.id.namespace.clone(),
        name: record.id.name.clone(),
        about: about(&record.metadata),
        kind: record.kind.as_str().to_owned(),
        keys: newest.map(|newest| newest.keys.iter().cloned().collect()).unwrap_or_default(),
        certificate,
        version: record.version,
        versions: versions
            .values()
            .rev()
            .map(|one| SecretVersionView { number: one.number, at: one.at.into(), by: one.by.clone() })
            .collect(),
    }
}

pub fn namespace(record: &NamespaceRecord) -> NamespaceView {
    NamespaceView {
        name: record.name.clone(),
        about: about(&record.metadata),
        spec: record.spec(),
        version: record.version,
        created_at: record.created_at.into(),
    }
}

fn about(described: &ObjectMetadata) -> About {
    let ObjectMetadata { labels, annotations, protected } = described.clone();
    About { labels, annotations, protected }
}

/// The audit log after the entry `after`. Shows nodes by name, although the log has only their id.
pub fn audit(state: &State, after: u64) -> Vec<AuditView> {
    let mut names: BTreeMap<String, String> =
        state.nodes().map(|node| (format!("node/{}", node.id), format!("node/{}", node.name))).collect();
    let mut views = Vec::new();
    let mut begun = None::<&AuditEntry>;
    for entry in state.audit_after(0) {
        match (entry.verb.as_str(), &entry.outcome) {
            // The id of a node is the index of its join entry.
            ("join" | "replace", AuditOutcome::Done) => {
                names.entry(format!("node/{}", NodeId(entry.index.0))).or_insert_with(|| entry.object.clone());
            }
            ("remove", AuditOutcome::Begun) => begun = Some(entry),
            ("remove", AuditOutcome::Done) if !names.contains_key(&entry.object) => {
                // The first server has no join entry. The intent before its removal has its name.
                let same = begun.take().filter(|begun| begun.by == entry.by);
                names.extend(same.map(|begun| (entry.object.clone(), begun.object.clone())));
            }
            _ => {}
        }
        if entry.sequence > after {
            views.push(view(entry, &names));
        }
    }
    views
}

fn view(entry: &AuditEntry, names: &BTreeMap<String, String>) -> AuditView {
    // Only these log an id. Elsewhere `node/node-2` can be the name of another node.
    let has_id = matches!(entry.verb.as_str(), "remove" | "drain" | "cordon" | "uncordon") && entry.outcome != AuditOutcome::Begun;
    let name = names.get(&entry.object).filter(|_| has_id);
    AuditView {
        sequence: entry.sequence,
        at: entry.at.into(),
        by: if entry.from.is_empty() { entry.by.clone() } else { format!("{} ({})", entry.by, entry.from) },
        token: entry.token.as_ref().map(ToString::to_string),
        verb: entry.verb.clone(),
        object: name.unwrap_or(&entry.object).clone(),
        outcome: match &entry.outcome {
            AuditOutcome::Done => "done".to_owned(),
            AuditOutcome::Begun => "begun".to_owned(),
            AuditOutcome::Refused { message, .. } => message.clone(),
        },
    }
}

#[cfg(test)]
mod tests {
    use model::id::Timestamp;
    use state::command::{
        Change, CommandV1, CreateJoinToken, ExternalAction, Join, JoinTokenProof, NodeFacts, NodeKeys, NodeRole, RecordIntent, RemoveNode,
    };

    use super::*;
    use crate::views::fixture::{apply, founded, user_command};

    #[test]
    fn audit_log_names_removed_nodes() {
        let mut state = founded();
        let token = CreateJoinToken {
            id: "t".parse().expect("an id"),
            secret_hash: [1; 32],
            role: NodeRole::Server,
            expires_at: Timestamp(9),
            uses: None,
            note: String::new(),
        };
        apply(&mut state, user_command(Change::CreateJoinToken(token)));
        let admission = Some(JoinTokenProof { token: "t".parse().expect("an id"), secret_hash: [1; 32] });
        let node = NodeFacts {
            name: "two".into(),
            keys: NodeKeys { server: Some([3; 32]), worker: Some([4; 32]) },
            addresses: Default::default(),
            locality: Default::default(),
            labels: Default::default(),
            memory_bytes: 1,
            cpu_millis: 1,
            release: "1".into(),
            schema: state::command::SCHEMA,
        };
        apply(&mut state, CommandV1::Join(Join { at: Timestamp(1), join_token: admission, node }));
        let id = state.node_named("two").expect("it joined").id;
        let drain = state::command::SetAvailability { node: id, availability: state::command::Availability::Drained };
        apply(&mut state, user_command(Change::SetAvailability(drain)));
        apply(
            &mut state,
            user_command(Change::RecordIntent(RecordIntent { action: ExternalAction::RemoveMember, object: "node/two".into() })),
        );
        apply(&mut state, user_command(Change::RemoveNode(RemoveNode { node: id, lost: true })));
        let entries: Vec<String> =
            audit(&state, 2).into_iter().map(|view| format!("{} {} {}", view.verb, view.object, view.outcome)).collect();
        assert_eq!(entries, ["drain node/two done", "remove node/two begun", "remove node/two done"]);
    }
}
