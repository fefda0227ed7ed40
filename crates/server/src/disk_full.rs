//! Transfers leadership when the disk of the leader is full: all writes need it, and other servers may have space.

use consensus::{Consensus, Health, StateMachine, TransferError};
use model::problem::chain;
use tokio::time::sleep;

use crate::limits::{DISK_FULL_GRACE, DISK_FULL_TRANSFER_RETRY, TRANSFER_MAX};

pub(crate) async fn run<M: StateMachine>(consensus: Consensus<M>) {
    let mut health = consensus.health();
    while health.wait_for(|health| matches!(health, Health::Refusing { .. })).await.is_ok() {
        sleep(DISK_FULL_GRACE).await;
        match consensus.transfer_if_disk_full(TRANSFER_MAX).await {
            Ok(true) => tracing::warn!("the disk is full: leadership transferred to another server"),
            // There is space again, or another server already leads.
            Ok(false) | Err(TransferError::NotLeader { .. }) => continue,
            Err(error) => tracing::warn!(error = %chain(&error), "the disk is full, and leadership cannot be transferred"),
        }
        sleep(DISK_FULL_TRANSFER_RETRY).await;
    }
}
