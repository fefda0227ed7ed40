//! Writes and deletes Configs, Secrets and Namespaces. An object in use cannot be deleted.

use std::{collections::BTreeMap, fmt::Display};

use model::{
    id::{Index, Name, ObjectId},
    limits::{CEILING_ENTRIES_MAX, CONFIG_BYTES_MAX, CONFIG_VALUE_BYTES_MAX, DATA_KEY_BYTES_MAX, METADATA_BYTES_MAX},
    provider::{PASSWORD, USERNAME},
};

use super::apps::refuse_above;
use crate::{
    applied::{Applied, PutOutcome},
    command::{DeleteNamespace, DeleteObject, ObjectMetadata, PutConfig, PutNamespace, PutSecret, UserCommand},
    event::EventKind,
    limits::{
        CONFIGS_MAX, NAMESPACES_MAX, NODE_TEXT_BYTES_MAX, SEALED_BYTES_MAX, SECRET_BYTES_MAX, SECRET_VERSIONS_KEPT, SECRETS_MAX,
        TEXT_BYTES_MAX, VALUE_BYTES_MAX, truncated,
    },
    record::{ConfigRecord, NamespaceRecord, SecretRecord, SecretVersion},
    references::Reference,
    refused::Refused,
    replay::Rule,
    state::State,
};

impl State {
    pub(super) fn put_config(&mut self, user: &UserCommand, put: &PutConfig) -> Result<Applied, Refused> {
        // Formatted only for an error.
        let object = format_args!("Config `{}`", put.id);
        let known = self.configs.get(&put.id);
        refuse_version_conflict(object, put.expected_version, known.map(|known| known.version))?;
        let metadata = put.metadata.clone().or_else(|| known.map(|known| known.metadata.clone())).unwrap_or_default();
        refuse_long_metadata(object, &metadata)?;
        let longest = put.data.keys().map(String::len).max().unwrap_or(0);
        refuse_above(object, "bytes in a key", longest as u64, DATA_KEY_BYTES_MAX as u64)?;
        let longest = put.data.values().map(String::len).max().unwrap_or(0);
        refuse_above(object, "bytes in a value", longest as u64, CONFIG_VALUE_BYTES_MAX as u64)?;
        let record = ConfigRecord {
            id: put.id.clone(),
            metadata,
            data: put.data.clone(),
            created_at: known.map_or(user.at, |known| known.created_at),
            changed_at: user.at,
            version: self.index,
        };
        refuse_above(object, "bytes", record.bytes(), CONFIG_BYTES_MAX as u64)?;
        let before = known.map_or(0, ConfigRecord::bytes);
        self.refuse_over_capacity(object, before, record.bytes(), (known.is_none(), self.configs.size(), CONFIGS_MAX))?;
        let outcome = match known {
            Some(known) if (&known.data, &known.metadata) == (&record.data, &record.metadata) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(_) => PutOutcome::Changed,
            None => PutOutcome::Created,
        };
        self.indexes.value_bytes = self.indexes.value_bytes - before + record.bytes();
        self.configs.insert(record);
        self.record_event(user.at, EventKind::ConfigChanged, None, put.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
    }

    pub(super) fn put_secret(&mut self, user: &UserCommand, put: &PutSecret) -> Result<Applied, Refused> {
        let object = format!("Secret `{}`", put.id);
        let known = self.secrets.get(&put.id).cloned();
        refuse_version_conflict(&object, put.expected_version, known.as_ref().map(|known| known.version))?;
        let metadata = put.metadata.clone().or_else(|| known.as_ref().map(|known| known.metadata.clone())).unwrap_or_default();
        refuse_long_metadata(&object, &metadata)?;
        refuse_above(&object, "sealed bytes", put.sealed.0.len() as u64, SEALED_BYTES_MAX as u64)?;
        let names: usize = put.keys.iter().map(String::len).sum();
        refuse_above(&object, "bytes of keys", names as u64, SEALED_BYTES_MAX as u64)?;
        if known.as_ref().is_some_and(|known| known.kind != put.kind) {
            return Err(Refused::Invalid { what: format!("putting {object}"), rule: "a Secret keeps its type: delete it first" });
        }
        self.refuse_key_in_use(&object, put)?;
        let before = known.as_ref().map_or(0, SecretRecord::bytes);
        let mut record = known.clone().unwrap_or_else(|| SecretRecord {
            id: put.id.clone(),
            metadata: metadata.clone(),
            kind: put.kind,
            versions: Vec::new(),
            created_at: user.at,
            version: self.index,
        });
        let number = record.versions.last().map_or(1, |newest| newest.number + 1);
        let keys = put.keys.clone();
        let sealed = put.sealed.clone();
        record.versions.push(SecretVersion { number, at: user.at, by: truncated(&user.by), keys, sealed });
        let oldest = (number + 1).saturating_sub(SECRET_VERSIONS_KEPT);
        record.versions.retain(|version| version.number >= oldest || self.is_secret_version_pinned(&put.id, version.number));
        record.metadata = metadata;
        record.version = self.index;
        refuse_above(&object, "bytes of all its versions", record.bytes(), SECRET_BYTES_MAX)?;
        self.refuse_over_capacity(&object, before, record.bytes(), (known.is_none(), self.secrets.size(), SECRETS_MAX))?;
        self.indexes.value_bytes = self.indexes.value_bytes - before + record.bytes();
        self.secrets.insert(record);
        let message = format!("version {number} by {}", truncated(&user.by));
        self.record_event(user.at, EventKind::SecretChanged, None, put.id.to_string(), message);
        let outcome = if known.is_some() { PutOutcome::Changed } else { PutOutcome::Created };
        Ok(Applied::Put { version: self.index, number: Some(number), outcome })
    }

    pub(super) fn put_namespace(&mut self, user: &UserCommand, put: &PutNamespace, limits: &str) -> Result<Applied, Refused> {
        let object = format!("Namespace `{}`", put.name);
        let known = self.namespaces.get(&put.name).cloned();
        refuse_version_conflict(&object, put.expected_version, known.as_ref().map(|known| known.version))?;
        refuse_long_metadata(&object, &put.metadata)?;
        let policy = &put.policy;
        let lists = [policy.hosts.as_ref(), policy.interfaces.as_ref()];
        let longest = lists.iter().flatten().map(|list| list.len()).chain(policy.egress.as_ref().map(Vec::len)).max().unwrap_or(0);
        refuse_above(&object, "entries in one ceiling", longest as u64, CEILING_ENTRIES_MAX as u64)?;
        let longest = lists.iter().flatten().flat_map(|list| list.iter()).map(String::len).max().unwrap_or(0);
        refuse_above(&object, "bytes in one text", longest as u64, NODE_TEXT_BYTES_MAX as u64)?;
        refuse_above(&object, "bytes of limits", limits.len() as u64, TEXT_BYTES_MAX as u64)?;
        let count = self.namespaces.size() as u64 + u64::from(known.is_none());
        refuse_above(object, "namespaces", count, NAMESPACES_MAX as u64)?;
        let outcome = match &known {
            Some(known) if (&known.policy, &*known.limits, &known.metadata) == (&put.policy, limits, &put.metadata) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(_) => PutOutcome::Changed,
            None => PutOutcome::Created,
        };
        self.namespaces.insert(NamespaceRecord {
            name: put.name.clone(),
            metadata: put.metadata.clone(),
            policy: put.policy.clone(),
            limits: limits.to_owned(),
            created_at: known.map_or(user.at, |known| known.created_at),
            version: self.index,
        });
        self.record_event(user.at, EventKind::NamespaceChanged, None, put.name.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
    }

    pub(super) fn delete_config(&mut self, user: &UserCommand, delete: &DeleteObject) -> Result<Applied, Refused> {
        let object = format!("Config `{}`", delete.id);
        let known = self.configs.get(&delete.id).cloned();
        let known = known.ok_or_else(|| Refused::UnknownObject { object: object.clone() })?;
        self.refuse_delete(&object, (delete.expected_version, known.version), &known.metadata, &Reference::Config(delete.id.clone()))?;
        self.indexes.value_bytes -= known.bytes();
        self.configs.remove(&delete.id);
        self.record_event(user.at, EventKind::ConfigDeleted, None, delete.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::ObjectDeleted)
    }

    pub(super) fn delete_secret(&mut self, user: &UserCommand, delete: &DeleteObject) -> Result<Applied, Refused> {
        let object = format!("Secret `{}`", delete.id);
        let known = self.secrets.get(&delete.id).cloned();
        let known = known.ok_or_else(|| Refused::UnknownObject { object: object.clone() })?;
        self.refuse_delete(&object, (delete.expected_version, known.version), &known.metadata, &Reference::Secret(delete.id.clone()))?;
        self.indexes.value_bytes -= known.bytes();
        self.secrets.remove(&delete.id);
        self.record_event(user.at, EventKind::SecretDeleted, None, delete.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::ObjectDeleted)
    }

    pub(super) fn delete_namespace(&mut self, user: &UserCommand, delete: &DeleteNamespace) -> Result<Applied, Refused> {
        let object = format!("Namespace `{}`", delete.name);
        let known = self.namespaces.get(&delete.name).cloned();
        let known = known.ok_or_else(|| Refused::UnknownObject { object: object.clone() })?;
        refuse_version_conflict(&object, delete.expected_version, Some(known.version))?;
        if known.metadata.protected {
            return Err(Refused::ObjectProtected { object });
        }
        if let Some(by) = self.any_object_in(&delete.name, user.at) {
            return Err(Refused::InUse { object, by });
        }
        self.namespaces.remove(&delete.name);
        self.record_event(user.at, EventKind::NamespaceDeleted, None, delete.name.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::ObjectDeleted)
    }

    /// Describes an object in `namespace`, if there is one.
    fn any_object_in(&self, namespace: &Name, now: model::id::Timestamp) -> Option<String> {
        let inside = |id: &&ObjectId| id.namespace == *namespace;
        let app = self.apps.values().find(|app| app.id.namespace == *namespace).map(|app| format!("app `{}`", app.id));
        let config = || self.configs.values().map(|config| &config.id).find(inside).map(|id| format!("Config `{id}`"));
        let secret = || self.secrets.values().map(|secret| &secret.id).find(inside).map(|id| format!("Secret `{id}`"));
        let store = || self.stores.values().map(|store| &store.id).find(inside).map(|id| format!("Store `{id}`"));
        let queue = || self.queues.values().map(|queue| &queue.id).find(inside).map(|id| format!("Queue `{id}`"));
        let volume = || self.volumes.values().map(|volume| &volume.id).find(inside).map(|id| format!("Volume `{id}`"));
        // Logins leave many expired tokens behind.
        let ignores_expired = self.follows(Rule::Logins);
        let held = || {
            self.api_tokens
                .values()
                .find(|token| token.namespace.as_ref() == Some(namespace) && !(ignores_expired && token.is_expired(now)))
        };
        app.or_else(config)
            .or_else(secret)
            .or_else(store)
            .or_else(queue)
            .or_else(volume)
            .or_else(|| held().map(|token| format!("token `{}`", token.id)))
    }

    fn refuse_delete(
        &self,
        object: &str,
        (expected_version, version): (Option<Index>, Index),
        metadata: &ObjectMetadata,
        of: &Reference,
    ) -> Result<(), Refused> {
        refuse_version_conflict(object, expected_version, Some(version))?;
        let object = object.to_owned();
        if metadata.protected {
            return Err(Refused::ObjectProtected { object });
        }
        self.describe_first_referent(of).map_or(Ok(()), |by| Err(Refused::InUse { object, by }))
    }

    /// Refuses a version without a key that a provider, or a wanted, serving or standby revision, reads from the newest version.
    fn refuse_key_in_use(&self, object: &str, put: &PutSecret) -> Result<(), Refused> {
        if let Some(key) = [USERNAME, PASSWORD].into_iter().find(|key| !put.keys.contains(*key))
            && let Some(by) = self.describe_provider_with(&put.id)
        {
            return Err(Refused::InUse { object: format!("the key `{key}` of {object}"), by });
        }
        for revision in self.revisions_referring_to(&Reference::Secret(put.id.clone())) {
            let held = self.app(&revision.app).is_some_and(|app| {
                app.active_revisions()
                    .chain(app.standby().filter(|_| self.follows(Rule::StandbyHoldsKeys)))
                    .any(|number| number == revision.number)
            });
            let uses = revision.frozen.spec.components.iter().flat_map(|component| &component.secrets);
            let mut lost =
                uses.filter(|wanted| wanted.secret == put.id.name && wanted.version.is_none() && !put.keys.contains(&wanted.key));
            if let Some(wanted) = lost.next().filter(|_| held) {
                let by = format!("{} of app `{}`", revision.number, revision.app);
                return Err(Refused::InUse { object: format!("the key `{}` of {object}", wanted.key), by });
            }
        }
        Ok(())
    }

    fn refuse_over_capacity(
        &self,
        object: impl Display,
        before: u64,
        after: u64,
        (new, count, limit): (bool, usize, usize),
    ) -> Result<(), Refused> {
        refuse_above(&object, "objects of that kind", count as u64 + u64::from(new), limit as u64)?;
        let all = self.indexes.value_bytes - before + after;
        refuse_above(object, "bytes of all Configs and Secrets", all, VALUE_BYTES_MAX)
    }
}

pub(super) fn refuse_version_conflict(object: impl Display, expected_version: Option<Index>, found: Option<Index>) -> Result<(), Refused> {
    let found = found.unwrap_or(Index(0));
    match expected_version {
        Some(expected) if expected != found => Err(Refused::ObjectConflict { object: object.to_string(), expected, found }),
        _ => Ok(()),
    }
}

pub(super) fn refuse_long_metadata(object: impl Display, metadata: &ObjectMetadata) -> Result<(), Refused> {
    let bytes = |texts: &BTreeMap<String, String>| texts.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
    let all = bytes(&metadata.labels) + bytes(&metadata.annotations);
    refuse_above(object, "bytes of labels and annotations", all, METADATA_BYTES_MAX as u64)
}
