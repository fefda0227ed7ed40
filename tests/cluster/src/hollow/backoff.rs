//! The delays of a hollow node between retries, which are those of a worker.

use std::time::Duration;

const WAIT_MIN: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Delays that double with each retry.
#[derive(Debug, Default)]
pub struct Backoff {
    last: Duration,
}

impl Backoff {
    /// Waits for the next delay, of which up to half is left out at random.
    pub async fn wait(&mut self) {
        self.last = (self.last * 2).clamp(WAIT_MIN, WAIT_MAX);
        tokio::time::sleep(self.last - random_part(self.last / 2)).await;
    }
}

/// Between nothing and `span`.
pub fn random_part(span: Duration) -> Duration {
    span * u32::from(u16::from_le_bytes(transport::random())) / u32::from(u16::MAX)
}
