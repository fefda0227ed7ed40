//! Sandboxes that work on without a client and take no further request. No request is refused for the place of such a
//! sandbox: once the request has waited for half of its time, the oldest one of its instance ends. Not earlier, since what
//! it does may matter, such as sending a mail.

use std::{collections::VecDeque, pin::pin, time::Duration};

use antidote::Mutex;
use tokio::{sync::oneshot, time::Instant};

use crate::limits;

/// The lingering sandboxes of one program, in the order in which they end.
#[derive(Default)]
pub(crate) struct LingeringSandboxes(Mutex<VecDeque<Lingering>>);

struct Lingering {
    ordinal: u32,
    since: Instant,
    displace: oneshot::Sender<()>,
}

/// Resolves when the sandbox must end. Dropping it takes the sandbox off the list.
pub(crate) type Displaced = oneshot::Receiver<()>;

/// A request that needs a sandbox of the instance `ordinal`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlaceWanted {
    pub(crate) ordinal: u32,
    /// The longest time that it waits, in all queues together.
    pub(crate) wait_max: Duration,
    pub(crate) waited: Duration,
}

impl LingeringSandboxes {
    pub(crate) fn add(&self, ordinal: u32) -> Displaced {
        self.insert(ordinal, VecDeque::push_back)
    }

    /// Adds the sandbox of an abandoned request. It ends before those whose client has got a response.
    pub(crate) fn add_first(&self, ordinal: u32) -> Displaced {
        self.insert(ordinal, VecDeque::push_front)
    }

    fn insert(&self, ordinal: u32, push: fn(&mut VecDeque<Lingering>, Lingering)) -> Displaced {
        let (displace, displaced) = oneshot::channel();
        let mut all = self.0.lock();
        all.retain(|other| !other.displace.is_closed());
        push(&mut all, Lingering { ordinal, since: Instant::now(), displace });
        displaced
    }

    /// Runs `wait`, and ends lingering sandboxes for it one by one.
    pub(crate) async fn displace_during<T>(&self, wanted: PlaceWanted, wait: impl Future<Output = T>) -> T {
        let mut wait = pin!(wait);
        let mut pause = (wanted.wait_max / 2).saturating_sub(wanted.waited);
        loop {
            match tokio::time::timeout(pause, &mut wait).await {
                Ok(outcome) => return outcome,
                Err(_) => self.displace_first(wanted.ordinal, limits::LINGER_MIN.min(wanted.wait_max / 2)),
            }
            pause = limits::DISPLACE_INTERVAL;
        }
    }

    pub(crate) fn displace_first(&self, ordinal: u32, age_min: Duration) {
        let mut all = self.0.lock();
        let first =
            all.iter().position(|other| other.ordinal == ordinal && other.since.elapsed() >= age_min && !other.displace.is_closed());
        let first = first.and_then(|index| all.remove(index));
        drop(all);
        if let Some(first) = first {
            // It may just have ended by itself.
            let _ = first.displace.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_guest_that_has_just_responded_is_not_displaced() {
        let wanted = PlaceWanted { ordinal: 0, wait_max: Duration::from_secs(10), waited: Duration::from_secs(6) };
        for (wait, is_displaced) in [(limits::LINGER_MIN / 2, false), (limits::LINGER_MIN * 2, true)] {
            let sandboxes = LingeringSandboxes::default();
            let mut displaced = sandboxes.add(0);
            sandboxes.displace_during(wanted, tokio::time::sleep(wait)).await;
            assert_eq!(displaced.try_recv().is_ok(), is_displaced);
        }
    }
}
