//! Tells the store client which links lead to a database. Each Volume also gets its own batches, so that uploads do not delay calls to Stores.

use api::store_client::{Backend, StoreClient};
use model::{data_parts::DataKind, id::ObjectId};
use storage::wire::Target;
use tokio::sync::watch;

use super::state::{AgentStatus, AssignmentState};

/// By the current assignment, since a program may have been loaded from an earlier assignment.
pub fn follow(stores: &StoreClient, status: watch::Receiver<AgentStatus>) {
    stores.locate_with(move |target| locate(&status.borrow().assignment, target));
}

fn locate(assignment: &AssignmentState, target: &Target) -> Backend {
    let (Target::Link { component, revision, .. }
    | Target::QueueLink { component, revision, .. }
    | Target::Volume { component, revision }
    | Target::Trigger { component, revision }) = target
    else {
        return None;
    };
    let mut programs = assignment.apps().get(&component.app)?.programs.iter();
    let program = programs.find(|program| program.revision == *revision && program.component == *component)?;
    let provided = program.provided.as_ref();
    let (kind, name) = match target {
        Target::Link { name, .. } => (DataKind::Store, provided?.stores.get(name)?),
        Target::QueueLink { name, .. } => (DataKind::Queue, provided?.queues.get(name)?),
        Target::Volume { .. } => (DataKind::Volume, &program.volume.as_ref()?.name),
        _ => (DataKind::Queue, provided?.trigger.as_ref()?),
    };
    Some((kind, ObjectId { namespace: component.app.namespace.clone(), name: name.clone() }))
}
