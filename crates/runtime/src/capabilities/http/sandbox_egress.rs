//! The limit of the outgoing requests of one sandbox, and the log of what it has denied or delayed.

use std::sync::Arc;

use model::egress::Egress;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{capabilities::denial_log::DenialLog, limits, logs::SandboxLog};

pub(super) struct SandboxEgress {
    in_flight: Arc<Semaphore>,
    in_flight_max: usize,
    pub(super) denials: DenialLog,
}

impl SandboxEgress {
    pub(super) fn new(egress: &Egress) -> Self {
        let in_flight_max = egress.max_in_flight.map_or(limits::EGRESS_IN_FLIGHT_OF_SANDBOX_DEFAULT, |count| count as usize);
        Self { in_flight: Arc::new(Semaphore::new(in_flight_max)), in_flight_max, denials: DenialLog::default() }
    }

    /// Waits until one more request may be in flight. A long wait is logged, because the timeout of the guest runs meanwhile.
    pub(super) async fn permit(self: Arc<Self>, log: SandboxLog) -> OwnedSemaphorePermit {
        let mut permit = std::pin::pin!(Arc::clone(&self.in_flight).acquire_owned());
        let acquired = match tokio::time::timeout(limits::EGRESS_WAIT_UNREPORTED_MAX, &mut permit).await {
            Ok(acquired) => acquired,
            Err(_) => {
                let count = self.in_flight_max;
                let text =
                    || format!("E0316: outgoing requests wait, because the sandbox has {count} in flight; raise `egress.maxInFlight`");
                self.denials.log(&log, text);
                permit.await
            }
        };
        acquired.expect("the semaphore is never closed")
    }
}
