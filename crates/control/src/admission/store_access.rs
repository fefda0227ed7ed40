//! Which bucket a call reaches, and whether it may.

use model::{
    id::NodeId,
    store::{Access, BucketId},
};
use state::State;
use storage::{StoreError, command::BucketSettings, wire::Target};

use crate::admission::parse_revision::ParseRevision;

/// Who sends a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreCaller {
    Worker(NodeId),
    /// The API of this server, which has authorized the user.
    Api,
}

/// The bucket behind `target`.
///
/// # Errors
/// The bucket does not exist, or `caller` has no link to it that allows `access`.
pub fn resolve(
    state: &State,
    parsed: ParseRevision<'_>,
    caller: StoreCaller,
    target: &Target,
    access: Access,
) -> Result<BucketSettings, StoreError> {
    let (node, component, revision, name) = match (caller, target) {
        (StoreCaller::Api, Target::Bucket(bucket)) => return settings(state, bucket),
        (StoreCaller::Worker(node), Target::Link { component, revision, name }) => (node, component, *revision, name),
        _ => return Err(StoreError::Denied("a worker reaches buckets only over the links of its components".to_owned())),
    };
    let mut placements = state.placements_of(&component.app);
    if !placements.any(|placement| placement.node == node && placement.revision == revision && placement.instance.component == *component) {
        return Err(StoreError::Denied(format!("{revision} of component `{component}` is no longer placed on this node")));
    }
    let app = state.revision(&component.app, revision).and_then(parsed);
    let link = app.as_ref().and_then(|app| app.spec.components.get(&component.component)?.links.store.get(name));
    let link = link.ok_or_else(|| StoreError::Denied(format!("component `{component}` has no link `{name}` to a bucket")))?;
    if link.access < access {
        let message = format!("the link `{name}` of component `{component}` only allows reading: add   access: write   to it");
        return Err(StoreError::Denied(message));
    }
    settings(state, &link.bucket_in(&component.app.namespace))
}

fn settings(state: &State, id: &BucketId) -> Result<BucketSettings, StoreError> {
    let missing = || StoreError::NotFound(format!("the bucket `{id}` does not exist in the namespace `{}`", id.store.namespace));
    let bucket = state.bucket(id).ok_or_else(missing)?;
    Ok(BucketSettings { id: bucket.id, ttl_ms: bucket.limits.ttl_ms, max_bytes: bucket.limits.max_bytes })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::id::{ComponentId, Index, InstanceId, Name, RevisionNumber, Timestamp};
    use state::{
        FOUNDER,
        command::{BucketLimits, Change, Command, CommandV1, Deploy, Plan, PlanStep, PutStore, SCHEMA},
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
        let place = PlanStep::Place { instance: InstanceId { component: component.clone(), ordinal: 0 }, revision, node: FOUNDER };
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
        assert_eq!(code(worker, &link("users"), Access::Read), None);
        assert_eq!(code(worker, &link("users"), Access::Write), Some("E0421"));
        assert_eq!(code(worker, &link("other"), Access::Read), Some("E0421"));
        assert_eq!(code(StoreCaller::Worker(NodeId(9)), &link("users"), Access::Read), Some("E0421"));
        assert_eq!(code(worker, &Target::Bucket(bucket.clone()), Access::Read), Some("E0421"));
        assert_eq!(code(StoreCaller::Api, &Target::Bucket(bucket), Access::Write), None);
    }
}
