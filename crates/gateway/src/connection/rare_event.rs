//! Waits for an event of the whole gateway without its lock. A connection is polled for every request, and each poll of a shared
//! `CancellationToken` or `Notify` locks it.

use futures_util::{StreamExt as _, stream::FuturesUnordered};

/// Polls `event` once, and afterwards only when it has woken the task itself.
pub(super) async fn rare<F: Future>(event: F) -> F::Output {
    FuturesUnordered::from_iter([event]).next().await.expect("the set has one future")
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn, pin::pin};

    use futures_util::FutureExt as _;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn other_wakeups_of_the_task_do_not_poll_the_event() {
        let (token, polls) = (CancellationToken::new(), Cell::new(0));
        let mut cancelled = pin!(token.cancelled());
        let mut event = pin!(rare(poll_fn(|context| {
            polls.set(polls.get() + 1);
            cancelled.as_mut().poll(context)
        })));
        assert!((0..100).all(|_| event.as_mut().now_or_never().is_none()));
        assert_eq!(polls.get(), 1);
        token.cancel();
        assert_eq!(event.now_or_never(), Some(()));
    }
}
