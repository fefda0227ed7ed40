//! The calls to Stores and Queues that wait for a batch, and when a batch leaves. Most of what a small batch costs the servers is the same for a large
//! one, so calls are collected while more are coming. Must never hold up a call on a node that has nothing else to do.

use std::sync::Arc;

use storage::{
    StoreError,
    limits::{VALUE_BYTES_MAX, WRITES_MAX},
    wire::Target,
};
use tokio::{
    sync::{Mutex, mpsc, oneshot},
    task::yield_now,
    time::Instant,
};

use crate::limits::STORE_LINGER_MAX;

pub(crate) struct Call<Q, A> {
    pub(crate) request: (Arc<Target>, Q),
    pub(crate) deadline: Instant,
    pub(crate) answer: Answer<A>,
}

type Answer<A> = oneshot::Sender<Result<A, StoreError>>;

pub(crate) struct CallQueue<Q, A> {
    /// Idle lanes take turns at the lock.
    calls: Mutex<mpsc::Receiver<Call<Q, A>>>,
    /// The operations and bytes of a request.
    size: fn(&Q) -> (usize, usize),
}

pub(crate) struct Collected<Q, A> {
    pub(crate) requests: Vec<(Arc<Target>, Q)>,
    pub(crate) answers: Vec<Answer<A>>,
    /// That of the oldest call.
    pub(crate) deadline: Instant,
}

impl<Q, A> CallQueue<Q, A> {
    pub(crate) fn new(calls: mpsc::Receiver<Call<Q, A>>, size: fn(&Q) -> (usize, usize)) -> Self {
        Self { calls: Mutex::new(calls), size }
    }

    /// The next batch; none when all senders are gone.
    pub(crate) async fn collect(&self) -> Option<Collected<Q, A>> {
        let mut queue = self.calls.lock().await;
        loop {
            let mut calls = vec![queue.recv().await?];
            self.fill(&mut calls, &mut queue).await;
            // A caller that has left expects that nothing is written any more.
            calls.retain(|call| !call.answer.is_closed());
            let Some(deadline) = calls.first().map(|call| call.deadline) else { continue };
            let (requests, answers) = calls.into_iter().map(|call| (call.request, call.answer)).unzip();
            return Some(Collected { requests, answers, deadline });
        }
    }

    /// Lets the tasks that are ready run, until they add no call to the first or the batch is full.
    async fn fill(&self, calls: &mut Vec<Call<Q, A>>, queue: &mut mpsc::Receiver<Call<Q, A>>) {
        let until = Instant::now() + STORE_LINGER_MAX;
        let (mut operations, mut bytes) = (self.size)(&calls[0].request.1);
        while operations < WRITES_MAX && bytes < VALUE_BYTES_MAX {
            if queue.is_empty() && Instant::now() < until {
                yield_now().await;
            }
            let Ok(call) = queue.try_recv() else { return };
            let (more_operations, more_bytes) = (self.size)(&call.request.1);
            operations += more_operations;
            bytes += more_bytes;
            calls.push(call);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    type Answered = oneshot::Receiver<Result<(), StoreError>>;

    struct Caller(mpsc::Sender<Call<(), ()>>);

    impl Caller {
        fn call(&self, count: usize) -> Vec<Answered> {
            let target = Arc::new(Target::Trigger { component: "shop/web".parse().unwrap(), revision: model::id::RevisionNumber(1) });
            let send = |_| {
                let (answer, answered) = oneshot::channel();
                assert!(self.0.try_send(Call { request: (target.clone(), ()), deadline: Instant::now(), answer }).is_ok());
                answered
            };
            (0..count).map(send).collect()
        }
    }

    fn queue() -> (Caller, CallQueue<(), ()>) {
        let (sender, calls) = mpsc::channel(2 * WRITES_MAX);
        (Caller(sender), CallQueue::new(calls, |()| (1, 0)))
    }

    /// The size of the next batch, and how long it took.
    async fn next(queue: &CallQueue<(), ()>) -> (usize, Duration) {
        let begin = Instant::now();
        (queue.collect().await.unwrap().requests.len(), begin.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_call_leaves_at_once() {
        let (caller, queue) = queue();
        let _only = caller.call(1);
        assert_eq!(next(&queue).await, (1, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn takes_the_calls_of_ready_tasks_up_to_a_full_batch() {
        let (caller, queue) = queue();
        let _first = caller.call(1);
        let ready = tokio::spawn(async move { caller.call(WRITES_MAX) });
        assert_eq!(next(&queue).await, (WRITES_MAX, Duration::ZERO));
        assert_eq!(next(&queue).await, (1, Duration::ZERO));
        drop(ready);
    }

    #[tokio::test(start_paused = true)]
    async fn drops_a_call_whose_caller_left_while_it_waited() {
        let (caller, queue) = queue();
        let (_stays, leaves) = (caller.call(1), caller.call(1));
        tokio::spawn(async move { drop(leaves) });
        assert_eq!(next(&queue).await, (1, Duration::ZERO));
    }
}
