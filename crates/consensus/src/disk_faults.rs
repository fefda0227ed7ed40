//! A leader that cannot write its log transfers leadership, provided that a majority can write.

use std::{io, time::Duration};

use futures_util::future::join;
use openraft::AsyncRuntime;

use crate::{
    errors::TransferError,
    health::Health,
    limits::{DISK_FAULT_GRACE_MS, DISK_FAULT_TRANSFER_MS, SINGLE_VOTER_STALL_MS, STALL_MS},
    member::Member,
};

impl<R: AsyncRuntime> Member<R> {
    pub(crate) async fn monitor_disk(&self) {
        let limit_ms = || if self.membership.borrow().voters.len() > 1 { STALL_MS } else { SINGLE_VOTER_STALL_MS };
        let stalls = self.log.flushes.run::<R>(limit_ms, || match self.refresh_health() {
            Ok(()) => tracing::info!("the log is writable again"),
            Err(error) => tracing::warn!(error = %error, "the log is not writable"),
        });
        join(stalls, self.transfer_while_refusing()).await;
    }

    fn refresh_health(&self) -> io::Result<()> {
        let writable = self.log.check_writable(0);
        self.status.report_space(&writable);
        writable
    }

    async fn transfer_while_refusing(&self) {
        let within = Duration::from_millis(DISK_FAULT_TRANSFER_MS);
        let mut health = self.status.subscribe();
        while health.wait_for(|health| matches!(health, Health::Refusing { .. })).await.is_ok() {
            R::sleep(Duration::from_millis(DISK_FAULT_GRACE_MS)).await;
            if !self.leadership.borrow().is_leading() {
                continue;
            }
            let Err(cause) = self.refresh_health() else { continue };
            let voters = self.membership.borrow().voters.iter().map(|peer| peer.id).collect();
            match self.transfer_to_writable(voters, within).await {
                Ok(()) => tracing::warn!(cause = %cause, "the log is not writable: leadership transferred to another server"),
                Err(TransferError::NotLeader { .. }) => continue,
                Err(error) => {
                    tracing::warn!(cause = %cause, error = %error, "the log is not writable, and leadership cannot be transferred")
                }
            }
            R::sleep(within).await;
        }
    }
}
