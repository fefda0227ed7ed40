//! The limit of the outgoing requests of one sandbox, and the log of what it has denied or delayed.

use std::sync::Arc;

use model::egress::Egress;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{capabilities::denial_log::DenialLog, limits, logs::SandboxLog};

pub(super) struct SandboxEgress {
    in_flight: Arc<Semaphore>,
    in_flight_max: usize,
    data_calls: Arc<Semaphore>,
    pub(super) denials: DenialLog,
}

impl SandboxEgress {
    pub(super) fn new(egress: &Egress) -> Self {
        let in_flight_max = egress.max_in_flight.map_or(limits::EGRESS_IN_FLIGHT_OF_SANDBOX_DEFAULT, |count| count as usize);
        let [in_flight, data_calls] = [in_flight_max, limits::DATA_CALLS_OF_SANDBOX_MAX].map(|count| Arc::new(Semaphore::new(count)));
        Self { in_flight, in_flight_max, data_calls, denials: DenialLog::default() }
    }

    /// Waits until one more request may be in flight.
    pub(super) async fn permit(self: Arc<Self>, log: SandboxLog) -> OwnedSemaphorePermit {
        let cause = || format!("the sandbox has {} in flight; raise `egress.maxInFlight`", self.in_flight_max);
        acquire(&self.in_flight, || self.report_wait(&log, cause)).await
    }

    /// Waits until one more call to a Store or a Queue may be in flight.
    pub(super) async fn data_permits(self: Arc<Self>, log: SandboxLog) -> [OwnedSemaphorePermit; 2] {
        [Arc::clone(&self).permit(log).await, acquire(&self.data_calls, || {}).await]
    }

    pub(super) fn report_wait(&self, log: &SandboxLog, cause: impl FnOnce() -> String) {
        self.denials.log(log, || format!("E0316: outgoing requests wait, because {}", cause()));
    }
}

/// A long wait is reported, because the timeout of the guest runs meanwhile.
pub(super) async fn acquire(semaphore: &Arc<Semaphore>, report_wait: impl FnOnce()) -> OwnedSemaphorePermit {
    let mut permit = std::pin::pin!(Arc::clone(semaphore).acquire_owned());
    let acquired = match tokio::time::timeout(limits::EGRESS_WAIT_UNREPORTED_MAX, &mut permit).await {
        Ok(acquired) => acquired,
        Err(_) => {
            report_wait();
            permit.await
        }
    };
    acquired.expect("the semaphore is never closed")
}
