//! Renews the certificate of this worker. Owns when it is renewed, and the retries.

use std::time::Duration;

use api::peer::{CertificateRequest, NodeRole, RenewRequest};
use model::{backoff::Backoff, problem::chain};
use tokio::time::{MissedTickBehavior, interval, sleep};
use transport::{Credentials, KeyDigest};

use crate::{
    control_plane::ControlPlaneClient,
    limits::{RENEWAL_CHECK_EVERY, RENEWAL_RETRY_MAX, RENEWAL_RETRY_MIN, RENEWAL_SPREAD, RETRY_WAIT_MAX},
    worker_identity::WorkerIdentity,
};

impl WorkerIdentity {
    /// Renews the certificate when [`Credentials::needs_renewal`] says so; ends with the worker.
    pub async fn renew_periodically(self, control: ControlPlaneClient) {
        let mut changes = self.subscribe();
        let mut ticks = interval(RENEWAL_CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut failures = 0_u32;
        loop {
            tokio::select! {
                changed = changes.changed() => match changed {
                    Err(_) => return,
                    // With a wrong clock every new certificate is due at once.
                    Ok(()) if self.identity.current().is_signed_by_current_authority() => continue,
                    Ok(()) => {}
                },
                _ = ticks.tick() => {}
            }
            let current = self.identity.current();
            if !current.needs_renewal(self.clock.now()) {
                continue;
            }
            if !current.is_signed_by_current_authority() {
                // All workers of the cluster notice the new authority at about the same time.
                sleep(jitter(RENEWAL_SPREAD, &current.key_digest())).await;
            }
            match self.renew(&current, &control).await {
                Ok(()) => {
                    failures = 0;
                    tracing::info!("the certificate of this worker is renewed");
                    let renewed = self.identity.current();
                    if renewed.is_signed_by_current_authority() && renewed.needs_renewal(self.clock.now()) {
                        tracing::warn!("the clocks of this machine and of the leader differ by hours");
                    }
                }
                Err(why) => {
                    tracing::warn!(error = why, "the certificate of this worker cannot be renewed yet");
                    // A rotation of authorities waits for this renewal.
                    let most = if current.is_signed_by_current_authority() { RENEWAL_RETRY_MAX } else { RETRY_WAIT_MAX };
                    failures = failures.saturating_add(1);
                    ticks.reset_after(Backoff::with_jitter(RENEWAL_RETRY_MIN, most).delay_after(failures));
                }
            }
        }
    }

    async fn renew(&self, current: &Credentials, control: &ControlPlaneClient) -> Result<(), String> {
        let request = CertificateRequest { role: NodeRole::Worker, request: current.key().request() };
        let certified = control.renew(&RenewRequest { request, node: None }).await.map_err(|error| chain(&error))?;
        let renewed = self.identity.renew(&certified.certificate, certified.authorities.as_ref(), &self.directories.identity());
        renewed.map_err(|error| chain(&error))
    }
}

/// A part of `spread` that differs for almost every key.
fn jitter(spread: Duration, key: &KeyDigest) -> Duration {
    let [first, second, ..] = key.to_bytes();
    spread * u32::from(u16::from_be_bytes([first, second])) / u32::from(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(first: u8, second: u8) -> KeyDigest {
        let mut bytes = [7; 32];
        bytes[0] = first;
        bytes[1] = second;
        KeyDigest::from_bytes(bytes)
    }

    #[test]
    fn jitter_spreads_keys_over_the_period() {
        let share = |first, second| jitter(Duration::from_secs(2), &key(first, second));
        assert_eq!((share(0, 0), share(255, 255)), (Duration::ZERO, Duration::from_secs(2)));
        assert!(share(127, 255) < Duration::from_secs(1) && share(128, 1) > Duration::from_secs(1));
    }
}
