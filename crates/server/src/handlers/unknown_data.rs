//! Lists, adopts and discards stored data that the cluster does not know or own. `control::data` decides.

use std::sync::Arc;

use api::v1::{AdoptAnswer, AdoptQuery, DataOwner, DiscardQuery, StoredData, UnknownData};
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, principal, proposal::ChangeRequest},
    data::{
        adoption::{self, Adoptions},
        claims::DeclaredPart,
        unknown::{self, Found},
    },
};
use model::{Code, id::ObjectId};
use providers::Part;
use state::{
    Refused,
    command::{AdoptPart, Change, Claim, DiscardData, ExternalAction},
};

use crate::{
    api_error::ApiError,
    audit, clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
    stores::{
        databases::patiently,
        member::{Declared, Inventories},
    },
};

/// A token of one namespace sees what has a name in that.
pub(crate) async fn list(State(context): State<Arc<ServerContext>>, Extension(caller): Extension<Caller>) -> JsonResponse<UnknownData> {
    let (declared, inventories) = look(&context).await;
    let only = caller.principal.namespace;
    let namespace = |data: &StoredData| Some(data.name.as_ref()?.rsplit_once('/')?.0.parse::<ObjectId>().ok()?.namespace);
    let all = unknown::list(&declared.state, &declared.claims, &inventories.found).into_iter().map(|found| found.view);
    let errors = inventories.failed.iter().filter(|_| only.is_none()).map(|(_, error)| error.to_string()).collect();
    JsonResponse(UnknownData { items: all.filter(|data| only.is_none() || namespace(data) == only).collect(), errors })
}

pub(crate) async fn discard(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<DiscardQuery>,
) -> Result<JsonResponse<StoredData>, ApiError> {
    refuse_bound(&caller)?;
    let (declared, inventories) = look(&context).await;
    let all = unknown::list(&declared.state, &declared.claims, &inventories.found);
    let found = unknown::named_for_deletion(&all, &query.id, query.from.as_deref())?;
    if found.view.owner != DataOwner::This {
        if !matches!(found.claim, Claim::Part { .. }) {
            return Err(ApiError::new(
                Code::E0442,
                format!("the {} belongs to another cluster", found.view),
                "take its topic over first:   shoal store adopt",
            ));
        }
        audit::record_intent(&context.write_queue, &caller, ExternalAction::Adopt, format!("data/{}", found.view.title())).await?;
        take(&context, found, found.holding.origin, found.holding.name.as_deref().unwrap_or_default()).await?;
    }
    let discard = DiscardData { claim: found.claim.clone(), place: found.place.clone(), name: found.view.title() };
    context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), Change::DiscardData(discard))).await?;
    Ok(JsonResponse(found.view.clone()))
}

pub(crate) async fn plan_adoption(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<AdoptQuery>,
) -> Result<JsonResponse<AdoptAnswer>, ApiError> {
    refuse_bound(&caller)?;
    let (declared, inventories) = look(&context).await;
    let mut adoptions = adoption::plan(&declared.state, &declared.claims, &inventories.found, &query)?;
    refuse_attached_volumes(&declared.state, &adoptions)?;
    adoptions.skipped.extend(inventories.failed.iter().map(|(_, error)| error.to_string()));
    Ok(answer(adoptions))
}

/// A database that is away does not hold up the others, and it can be repeated.
pub(crate) async fn adopt(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<AdoptQuery>,
) -> Result<JsonResponse<AdoptAnswer>, ApiError> {
    refuse_bound(&caller)?;
    let (declared, inventories) = look(&context).await;
    let state = &declared.state;
    let adoptions = adoption::plan(state, &declared.claims, &inventories.found, &query)?;
    refuse_attached_volumes(state, &adoptions)?;
    for (target, found) in adoptions.taken.iter().filter(|(target, found)| target.id != found.holding.id) {
        if state.part_ids().any(|id| id == found.holding.id) {
            let message = format!("the {} cannot get the {}: another bucket or topic has its number", target.part, found.view);
            return Err(ApiError::new(
                Code::E0417,
                message,
                "delete the empty Stores and Queues that have these numbers, and apply them again",
            ));
        }
    }
    if !adoptions.taken.is_empty() {
        audit::record_intent(&context.write_queue, &caller, ExternalAction::Adopt, "cluster/providers".to_owned()).await?;
    }
    for (target, found) in &adoptions.taken {
        adopt_one(&context, &caller, target, found).await?;
    }
    let failure = |url: &String| inventories.failed.iter().find(|(place, _)| place.as_ref() == Some(url)).map(|(_, error)| error);
    let failed =
        state.provided().filter_map(|one| Some((format!("the {} `{}`", one.kind.words()[0], one.id), failure(&one.provider.url)?)));
    let (names, errors): (Vec<_>, Vec<_>) = failed.filter(|_| query.id.is_none()).unzip();
    let Some(error) = errors.first() else { return Ok(answer(adoptions)) };
    let message = format!("buckets and topics taken over: {}; failed for {}: {error}", adoptions.taken.len(), names.join(", "));
    Err(ApiError::new(error.code(), message, "check the database, and the URL and the Secret in `provider`; then run it again")
        .status(error.status()))
}

/// The state machine would refuse only after the data has changed its owner in the database.
fn refuse_attached_volumes(state: &state::State, adoptions: &Adoptions) -> Result<(), ApiError> {
    let replaced = adoptions.taken.iter().filter(|(target, found)| target.id != found.holding.id);
    let mut volumes = replaced.filter_map(|(target, _)| state.volume(&target.part.object).filter(|volume| volume.bucket == target.id));
    let Some(volume) = volumes.find(|volume| state.is_attached(volume)) else { return Ok(()) };
    let holder = state.volume_holder(volume).map(|placement| placement.instance.component.clone());
    Err(Refused::VolumeAttached { volume: volume.id.clone(), action: "replace the data of", holder }.into())
}

/// The database comes first: if the rest fails, the data is unknown data of this cluster, which a repetition finds.
async fn adopt_one(context: &ServerContext, caller: &Caller, target: &DeclaredPart, found: &Found) -> Result<(), ApiError> {
    take(context, &Found { place: target.place.clone(), ..found.clone() }, target.origin, &target.name()).await?;
    if target.id != found.holding.id {
        let adopt =
            AdoptPart { object: target.part.object.clone(), name: target.part.name.clone(), replaced: target.id, id: found.holding.id };
        // One key cannot stand for several changes, and `replaced` makes each happen once.
        let caller = Caller { idempotency_key: None, ..caller.clone() };
        context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), Change::AdoptPart(adopt))).await?;
    }
    Ok(())
}

/// Makes this cluster the owner, where the data is in a database.
async fn take(context: &ServerContext, Found { place, holding, .. }: &Found, origin: [u8; 16], name: &str) -> Result<(), ApiError> {
    let Some(url) = place else { return Ok(()) };
    let open = context.stores.member.databases.at(&context.state(), url)?;
    let part = Part::named(origin, holding.id, holding.is_topic, name);
    Ok(patiently(|| open.database.adopt(holding, &part)).await?)
}

/// The state is the later one, so that nothing new looks unknown.
async fn look(context: &ServerContext) -> (Arc<Declared>, Inventories) {
    let member = &context.stores.member;
    let inventories = member.inventories(&context.state(), |_| true).await;
    (member.declared(), inventories)
}

fn answer(Adoptions { taken, skipped }: Adoptions) -> JsonResponse<AdoptAnswer> {
    JsonResponse(AdoptAnswer { adopted: taken.len() as u64, items: taken.into_iter().map(|(_, found)| found.view).collect(), skipped })
}

fn refuse_bound(caller: &Caller) -> Result<(), ApiError> {
    match caller.principal.namespace {
        Some(_) => {
            Err(principal::cluster_scope_denied(&caller.principal, "a database", "use a token that is not bound to a namespace").into())
        }
        None => Ok(()),
    }
}
