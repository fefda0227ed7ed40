//! Keeps the ledger of stored data, on the leader of the control plane. `control::data::claims` decides.

use std::sync::Arc;

use state::{Command, command::CommandV1};
use tokio::time::{Instant, sleep};

use super::member::{Declared, StorageMember};
use crate::{
    leading::while_deciding,
    limits::{CONSUMER_SCAN_PAUSE_FACTOR, DATABASE_SURVEY_EVERY},
};

/// Runs until the process stops.
pub(crate) async fn run(member: Arc<StorageMember>) {
    // Apart, so that a database that is away delays no new entry.
    let lead = || async {
        tokio::join!(enter_claims(&member), drop_claims(&member));
    };
    while_deciding(&member.replica, lead).await;
}

async fn enter_claims(member: &StorageMember) {
    let mut applied = member.replica.consensus.applied_index();
    loop {
        applied.mark_unchanged();
        let begin = Instant::now();
        let declared = member.declared();
        let pause = (begin.elapsed() * CONSUMER_SCAN_PAUSE_FACTOR).min(DATABASE_SURVEY_EVERY);
        let is_written = update(member, &declared, &[]).await;
        drop(declared);
        sleep(pause).await;
        if !is_written || applied.changed().await.is_err() {
            sleep(DATABASE_SURVEY_EVERY).await;
        }
    }
}

async fn drop_claims(member: &StorageMember) {
    let mut applied = member.replica.consensus.applied_index();
    loop {
        sleep(DATABASE_SURVEY_EVERY).await;
        applied.mark_unchanged();
        let declared = member.declared();
        let places = declared.claims.places_with_deletions();
        if places.is_empty() {
            let _ = applied.changed().await;
            continue;
        }
        let inventories = member.inventories(&declared.state, |place| places.contains(place)).await;
        update(member, &declared, &inventories.found).await;
    }
}

/// Returns false if the log took no entry.
async fn update(
    member: &StorageMember,
    Declared { state, claims, .. }: &Declared,
    inventories: &[control::data::claims::Inventory],
) -> bool {
    let Some(update) = claims.update(state, inventories) else { return true };
    member.replica.consensus.propose(Command::V1(CommandV1::UpdateLedger(update))).await.is_ok()
}
