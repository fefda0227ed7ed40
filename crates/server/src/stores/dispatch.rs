//! Answers the pulls of workers. The leader of the storage group decides which worker gets which message.

use std::sync::PoisonError;

use api::peer::STORAGE_PULL_PATH;
use consensus::Leadership;
use control::admission::store_access::{Resource, StoreCaller, wrong_kind};
use model::store::Access;
use storage::{
    StoreError,
    limits::PULL_WAIT,
    wire::{LeaderPull, PullAnswer, PullRequest},
};
use tokio::time::{Instant, timeout};

use super::service::{StoreService, no_leader, while_leader_is};
use crate::{clock, limits::DELAYED_CHECK_EVERY, peers::Lane};

impl StoreService {
    pub(crate) async fn pull(&self, caller: StoreCaller, request: PullRequest) -> PullAnswer {
        let resource = self.resolve(caller, std::slice::from_ref(&request), Access::Write).await?.pop();
        let Some(Resource::Subscription { topic, consumer, .. }) = resource.transpose()? else { return Err(wrong_kind()) };
        let pull = (topic, consumer, request.1);
        while_leader_is(&self.member.consensus()?, async |known| match known {
            Leadership::Leading { .. } => self.pull_as_leader(&pull).await,
            Leadership::Following { leader, .. } => self.forward(leader.id, (Lane::Pulls, STORAGE_PULL_PATH), &pull).await,
            Leadership::Unknown => Err(no_leader()),
        })
        .await
    }

    /// Waits until there is a message for `pull`. Needs no read barrier: a stale state only delivers a message again.
    pub(crate) async fn pull_as_leader(&self, (topic, consumer, pull): &LeaderPull) -> PullAnswer {
        let consensus = self.member.consensus()?;
        let until = Instant::now() + PULL_WAIT;
        let mut applied = consensus.applied_index();
        loop {
            if !consensus.leadership().borrow().is_leading() {
                return Err(no_leader());
            }
            applied.mark_unchanged();
            let deliveries = {
                let mut leases = self.member.leases.lock().unwrap_or_else(PoisonError::into_inner);
                // Read under the lock: with an older state, a message that another worker has settled and released would look free.
                leases.take(&consensus.state().0, (*topic, consumer), pull, clock::now())
            };
            if !deliveries.is_empty() || pull.free == 0 || Instant::now() >= until {
                return Ok(deliveries);
            }
            if let Ok(Err(_)) = timeout(DELAYED_CHECK_EVERY, applied.changed()).await {
                return Err(StoreError::Unavailable("this server stops".to_owned()));
            }
        }
    }
}
