//! Reads over links with `reads: local`. This server answers from its own copy, as long as it knows that copy to be younger than `maxAge`.

use std::time::Duration;

use control::admission::store_access::{Resource, StoreCaller, local_age_max};
use model::{quantity::Millis, store::Access};
use storage::{
    StoreError,
    wire::{Read, ReadAnswer, ReadBatch},
};
use tokio::time::{Instant, sleep};

use super::{
    member::{StorageConsensus, StorageMember},
    service::StoreService,
};
use crate::limits::{LOCAL_COPY_CONFIRM_EVERY, READ_BARRIER_MAX};

/// Keeps finding out until when the copy of this server has every acknowledged write. Never returns.
pub(super) async fn confirm_copy(member: &StorageMember, consensus: &StorageConsensus) {
    loop {
        let asked_at = Instant::now();
        if consensus.read_barrier(READ_BARRIER_MAX).await.is_ok() {
            member.confirmed_at.store(Some(asked_at.into()));
        }
        sleep(LOCAL_COPY_CONFIRM_EVERY).await;
    }
}

impl StoreService {
    pub(crate) async fn read_local(&self, caller: StoreCaller, batch: &ReadBatch) -> ReadAnswer {
        let mut resources = self.resolve(caller, &batch.requests, Access::Read).await?;
        match self.own_copy(batch, &mut resources) {
            Some(own) => self.answer_reads(batch, resources, std::future::ready(Ok(own))).await,
            None => self.read(caller, batch).await,
        }
    }

    /// The log, if it answers `batch` without asking the leader. Refuses those of `resources` for which it is too old.
    fn own_copy(&self, batch: &ReadBatch, resources: &mut [Result<Resource, StoreError>]) -> Option<StorageConsensus> {
        let (consensus, state) = (self.member.consensus().ok()?, self.member.replica.consensus.state());
        let age = self.member.confirmed_at.load().as_deref()?.elapsed();
        let revision = consensus.state().0.revision();
        let mut refusals = Vec::new();
        for (target, read) in &batch.requests {
            let limit = local_age_max(&state.0, &|revision| self.member.apps.get(revision), target)?;
            // The caller may have its revision from a write, or from another server.
            let is_ahead = matches!(read, Read::List { query, .. } if query.since > Some(revision));
            refusals.push((age > limit.duration()).then(|| too_old(age, limit)).or_else(|| is_ahead.then(behind)));
        }
        let has_leader = consensus.last_quorum_contact().is_some_and(|silence| silence <= consensus.response_timeout());
        if has_leader && refusals.iter().any(Option::is_some) {
            return None;
        }
        for (resource, refusal) in resources.iter_mut().zip(refusals) {
            let is_held = matches!(resource, Ok(Resource::Bucket(bucket)) if state.0.provider_of(bucket.id).is_none());
            if let Some(refusal) = refusal.filter(|_| is_held) {
                *resource = Err(refusal);
            }
        }
        Some(consensus)
    }
}

fn behind() -> StoreError {
    StoreError::Unavailable("no majority of the servers answers, and the server in this region has not reached `since`".to_owned())
}

fn too_old(age: Duration, limit: Millis) -> StoreError {
    let seconds = age.as_secs();
    StoreError::Unavailable(format!("no majority of the servers has answered for {seconds} s, and the link has a `maxAge` of {limit}"))
}
