//! Which bucket or topic a call reaches, and whether it may.

use model::{
    id::{ComponentId, Name, NodeId, ObjectId, RevisionNumber},
    quantity::Millis,
    queue::{MessageTrigger, TopicId},
    store::{Access, BucketId},
};
use state::State;
use storage::{
    StoreError,
    command::{BucketSettings, FAILED_MESSAGES_SCHEMA, Operation, TopicSettings},
    queue::{FailurePolicy, Settlement},
    wire::{Change, Target},
};

use crate::{
    admission::parse_revision::ParseRevision,
    views::subscriptions::{consumer_name, settings_of},
};

/// Who sends a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreCaller {
    Worker(NodeId),
    /// The API of this server, which has authorized the user.
    Api,
}

/// What a target leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    Bucket(BucketSettings),
    /// Only the API may delete or move messages.
    Topic {
        settings: TopicSettings,
        caller: StoreCaller,
    },
    Subscription {
        topic: u64,
        consumer: String,
        policy: FailurePolicy,
    },
}

impl Resource {
    /// The id of its bucket or topic.
    pub fn part(&self) -> u64 {
        match self {
            Self::Bucket(bucket) => bucket.id,
            Self::Topic { settings, .. } => settings.id,
            Self::Subscription { topic, .. } => *topic,
        }
    }

    /// The operation of the log for `change`.
    ///
    /// # Errors
    /// It exceeds a limit, or is none for this resource.
    pub fn operation(self, change: Change) -> Result<Operation, StoreError> {
        change.check()?;
        Ok(match (self, change) {
            (Self::Bucket(bucket), Change::Keys(writes)) => Operation::Write { bucket, writes },
            (Self::Topic { settings, .. }, Change::Publish(message)) => match settings.retention_ms {
                Some(retention) if message.delay_ms >= retention => {
                    return Err(StoreError::Invalid(format!(
                        "`delay` must be shorter than the `retention` of the topic, {}",
                        Millis(retention)
                    )));
                }
                _ => Operation::Publish { topic: settings, message },
            },
            (Self::Topic { settings, caller: StoreCaller::Api }, Change::Redrive { ids }) => Operation::Redrive { topic: settings.id, ids },
            (Self::Topic { settings, caller: StoreCaller::Api }, Change::RedriveTo { ids, consumer }) => {
                Operation::RedriveTo { topic: settings.id, ids, consumer }
            }
            (Self::Topic { settings, caller: StoreCaller::Api }, Change::Purge) => Operation::Purge { topic: settings.id },
            (Self::Topic { settings, caller: StoreCaller::Api }, Change::PurgeFailed) => Operation::PurgeFailed { topic: settings.id },
            (Self::Subscription { topic, consumer, policy: FailurePolicy { dead_letter, keeps } }, Change::Settle { id, settlement }) => {
                if keeps && matches!(settlement, Settlement::Fail { .. }) {
                    Operation::SettleOrKeep { topic, consumer, id, settlement, dead_letter }
                } else {
                    Operation::Settle { topic, consumer, id, settlement, dead_letter }
                }
            }
            _ => return Err(wrong_kind()),
        })
    }
}

/// For a request that its target does not take.
pub fn wrong_kind() -> StoreError {
    StoreError::Denied("the target does not take this kind of request".to_owned())
}

/// The resource behind `target`.
///
/// # Errors
/// It does not exist, or `caller` has no link to it that allows `access`.
pub fn resolve(
    state: &State,
    parsed: ParseRevision<'_>,
    caller: StoreCaller,
    target: &Target,
    access: Access,
) -> Result<Resource, StoreError> {
    let (node, component, revision) = match (caller, target) {
        (StoreCaller::Api, Target::Bucket(bucket)) => return bucket_settings(state, bucket).map(Resource::Bucket),
        (StoreCaller::Api, Target::VolumeData(volume)) => return volume_settings(state, volume).map(Resource::Bucket),
        (StoreCaller::Api, Target::Topic(topic)) => {
            return topic_settings(state, topic).map(|settings| Resource::Topic { settings, caller });
        }
        (
            StoreCaller::Worker(node),
            Target::Link { component, revision, .. }
            | Target::QueueLink { component, revision, .. }
            | Target::Trigger { component, revision }
            | Target::Volume { component, revision },
        ) => (node, component, *revision),
        _ => return Err(StoreError::Denied("a worker reaches data only over the links of its components".to_owned())),
    };
    // A consumer settles its last messages after the next revision has taken over.
    let is_own = |placed| placed == revision || matches!(target, Target::Trigger { .. });
    let placements = || {
        let all = state.placements_of(&component.app);
        all.filter(|placement| placement.node == node && is_own(placement.revision) && placement.instance.component == *component)
    };
    if placements().next().is_none() {
        return Err(StoreError::Denied(format!("{revision} of component `{component}` is no longer placed on this node")));
    }
    let app = state.revision(&component.app, revision).and_then(parsed);
    let spec = app.as_ref().and_then(|app| app.spec.components.get(&component.component));
    let namespace = &component.app.namespace;
    let unlinked = |name| StoreError::Denied(format!("component `{component}` has no link `{name}` of this kind"));
    match target {
        Target::Link { name, .. } => {
            let link = spec.and_then(|spec| spec.links.store.get(name)).ok_or_else(|| unlinked(name))?;
            if link.access < access {
                let message = format!("the link `{name}` of component `{component}` only allows reading: add   access: write   to it");
                return Err(StoreError::Denied(message));
            }
            bucket_settings(state, &link.bucket_in(namespace)).map(Resource::Bucket)
        }
        Target::Volume { .. } => {
            let unmounted = || StoreError::Denied(format!("component `{component}` mounts no Volume"));
            let mount = spec.and_then(|spec| spec.volume.as_ref()).ok_or_else(unmounted)?;
            if placements().all(|placement| placement.grant.is_none()) {
                return Err(StoreError::Denied(format!("component `{component}` has not been granted its Volume on this node")));
            }
            volume_settings(state, &ObjectId { namespace: namespace.clone(), name: mount.to.clone() }).map(Resource::Bucket)
        }
        Target::QueueLink { name, topic, .. } => {
            let link = spec.and_then(|spec| spec.links.queue.get(name)).ok_or_else(|| unlinked(name))?;
            if !link.topics.contains(topic) {
                let topics = link.topics.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
                let message = format!("the link `{name}` of component `{component}` has   topics: [{topics}]   and not `{topic}`");
                return Err(StoreError::Denied(message));
            }
            topic_settings(state, &TopicId::new(namespace, &link.to, topic)).map(|settings| Resource::Topic { settings, caller })
        }
        _ => {
            let trigger = spec.and_then(|spec| spec.message_trigger()).ok_or_else(wrong_kind)?;
            subscription(state, component, trigger)
        }
    }
}

fn subscription(state: &State, component: &ComponentId, trigger: &MessageTrigger) -> Result<Resource, StoreError> {
    let settings = |topic| topic_settings(state, &TopicId::new(&component.app.namespace, &trigger.from, topic));
    let dead_letter = match trigger.dead_letter.as_ref().map(settings) {
        // A topic that is called `none` still gets the messages.
        Some(Err(_)) if trigger.drops_failed() => None,
        found => found.transpose()?,
    };
    let is_dropped = dead_letter.is_none() && trigger.drops_failed();
    let policy = FailurePolicy { dead_letter, keeps: !is_dropped && state.has_schema(FAILED_MESSAGES_SCHEMA) };
    Ok(Resource::Subscription { topic: settings(&trigger.topic)?.id, consumer: consumer_name(component), policy })
}

/// How old the data may be that `target` reads; none unless it is a link with `reads: local`.
pub fn local_age_max(state: &State, parsed: ParseRevision<'_>, target: &Target) -> Option<Millis> {
    let Target::Link { component, revision, name } = target else { return None };
    let app = state.revision(&component.app, *revision).and_then(parsed)?;
    app.spec.components.get(&component.component)?.links.store.get(name)?.local_age_max()
}

/// The ids of the buckets and topics that `revision` of `component` links to.
pub fn linked_parts(state: &State, parsed: ParseRevision<'_>, component: &ComponentId, revision: RevisionNumber) -> Vec<u64> {
    let app = state.revision(&component.app, revision).and_then(parsed);
    let Some(spec) = app.as_ref().and_then(|app| app.spec.components.get(&component.component)) else { return Vec::new() };
    let namespace = &component.app.namespace;
    let buckets = spec.links.store.values().filter_map(|link| Some(state.bucket(&link.bucket_in(namespace))?.id));
    let topics = spec.links.queue.values().flat_map(|link| link.topics.iter().map(|topic| TopicId::new(namespace, &link.to, topic)));
    let volume = spec.volume.as_ref().and_then(|mount| Some(state.volume_in(namespace, &mount.to)?.bucket));
    buckets.chain(topics.filter_map(|topic| Some(state.topic(&topic)?.id))).chain(volume).collect()
}

/// # Errors
/// The bucket does not exist.
pub fn bucket_settings(state: &State, id: &BucketId) -> Result<BucketSettings, StoreError> {
    let missing = || StoreError::NotFound(format!("the bucket `{id}` does not exist in the namespace `{}`", id.store.namespace));
    let bucket = state.bucket(id).ok_or_else(missing)?;
    Ok(BucketSettings { id: bucket.id, ttl_ms: bucket.limits.ttl_ms, max_bytes: bucket.limits.max_bytes })
}

/// The hidden bucket of the Volume `id`.
fn volume_settings(state: &State, id: &ObjectId) -> Result<BucketSettings, StoreError> {
    let missing = || StoreError::NotFound(format!("the Volume `{}` does not exist in the namespace `{}`", id.name, id.namespace));
    let volume = state.volume(id).ok_or_else(missing)?;
    Ok(BucketSettings { id: volume.bucket, ttl_ms: None, max_bytes: volume.max_bytes })
}

/// # Errors
/// The topic does not exist.
pub fn topic_settings(state: &State, id: &TopicId) -> Result<TopicSettings, StoreError> {
    let missing = || StoreError::NotFound(format!("the topic `{id}` does not exist in the namespace `{}`", id.queue.namespace));
    state.topic(id).map(settings_of).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::id::{ComponentId, Index, InstanceId, Name, RevisionNumber, Timestamp};
    use state::{
        FOUNDER,
        command::{BucketLimits, Change, Command, CommandV1, Deploy, Plan, PlanStep, PutStore, PutVolume, SCHEMA, VolumeStep},
    };

    use super::*;
    use crate::admission::links::tests::{app, cluster};

    #[test]
    fn a_worker_reaches_only_linked_buckets_of_its_own_components() {
        let bucket = BucketId::parse("data/users", &Name::default_namespace()).unwrap();
        let buckets = [(bucket.bucket.clone(), BucketLimits { ttl_ms: None, max_bytes: 4_096 })].into();
        let store = PutStore { id: bucket.store.clone(), metadata: Default::default(), buckets, expected_version: None };
        let shop = app("shop", "web: {source: \"SOURCE\", links: {store: {users: {to: data, bucket: users}}}}");
        let component: ComponentId = "shop/web".parse().unwrap();
        let revision = RevisionNumber(1);
        let place = PlanStep::Place { instance: InstanceId { component: component.clone(), ordinal: 1 }, revision, node: FOUNDER };
        let mut state = cluster(SCHEMA);
        state.apply(Index(3), &Command::user(Timestamp(3), "ann", Change::PutStore(store))).unwrap();
        state.apply(Index(4), &Command::user(Timestamp(4), "ann", Change::Deploy(Deploy::of(&shop).unwrap()))).unwrap();
        state
            .apply(Index(5), &Command::V1(CommandV1::ApplyPlan(Plan { at: Timestamp(5), based_on: Index(4), steps: vec![place] })))
            .unwrap();

        let parsed = |revision: &state::Revision| serde_json::from_str(&revision.frozen.canonical).ok().map(Arc::new);
        let link = |name: &str| Target::Link { component: component.clone(), revision, name: name.parse().unwrap() };
        let code = |caller, target: &Target, access| resolve(&state, &parsed, caller, target, access).err().map(|error| error.code());
        let worker = StoreCaller::Worker(FOUNDER);
        assert_eq!(resolve(&state, &parsed, worker, &link("users"), Access::Read).err(), None);
        assert_eq!(code(worker, &link("users"), Access::Write), Some(model::Code::E0421));
        assert_eq!(code(worker, &link("other"), Access::Read), Some(model::Code::E0421));
        assert_eq!(code(StoreCaller::Worker(NodeId(9)), &link("users"), Access::Read), Some(model::Code::E0421));
        assert_eq!(code(worker, &Target::Bucket(bucket.clone()), Access::Read), Some(model::Code::E0421));
        assert_eq!(code(StoreCaller::Api, &Target::Bucket(bucket), Access::Write), None);
    }

    #[test]
    fn a_worker_reaches_a_volume_only_with_a_grant() {
        let id = ObjectId { namespace: Name::default_namespace(), name: "files".parse().unwrap() };
        let volume = PutVolume { id: id.clone(), metadata: Default::default(), max_bytes: 1 << 20, provider: None, expected_version: None };
        let shop = app("shop", "web: {source: \"SOURCE\", volume: {to: files, paths: {data: /data}}}");
        let component: ComponentId = "shop/web".parse().unwrap();
        let revision = RevisionNumber(1);
        let plan = |step| Command::V1(CommandV1::ApplyPlan(Plan { at: Timestamp(5), based_on: Index(4), steps: vec![step] }));
        let place = PlanStep::Place { instance: InstanceId { component: component.clone(), ordinal: 1 }, revision, node: FOUNDER };
        let mut state = cluster(SCHEMA);
        state.apply(Index(3), &Command::user(Timestamp(3), "ann", Change::PutVolume(volume))).unwrap();
        state.apply(Index(4), &Command::user(Timestamp(4), "ann", Change::Deploy(Deploy::of(&shop).unwrap()))).unwrap();
        state.apply(Index(5), &plan(place)).unwrap();

        let parsed = |revision: &state::Revision| serde_json::from_str(&revision.frozen.canonical).ok().map(Arc::new);
        let target = Target::Volume { component, revision };
        let code =
            |state: &State| resolve(state, &parsed, StoreCaller::Worker(FOUNDER), &target, Access::Read).err().map(|error| error.code());
        assert_eq!(code(&state), Some(model::Code::E0421));
        let placement = state.placements().next().unwrap().id;
        state.apply(Index(6), &plan(PlanStep::Volume { volume: id, step: VolumeStep::Grant { placement, after: 0 } })).unwrap();
        assert_eq!(code(&state), None);
    }
}
