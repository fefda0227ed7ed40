//! How the consumers of a worker ask for messages, with a bounded number of requests for any number of them.
//!
//! A busy consumer keeps a pull waiting at the leader. Idle ones share a watch, which tells when to pull.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
};

use antidote::Mutex;
use api::node::AssignedProgram;
use futures_util::{StreamExt, stream::FuturesUnordered};
use model::id::ComponentId;
use storage::{
    StoreError,
    limits::PULL_WAIT,
    queue::{Delivery, Pull},
    wire::{PullOptions, Target, Watched},
};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use crate::{
    control_plane::connection::ControlPlaneTransport,
    limits::{PULL_MAX, PULL_RETRY_PAUSE, PULLS_IMMEDIATE_MAX, PULLS_WAITING_MAX, WATCH_PAUSE},
};

pub struct Pulls {
    transport: ControlPlaneTransport,
    /// Tells the leader when this node has another worker process.
    process: [u8; 16],
    waiting: Semaphore,
    immediate: Semaphore,
    idle: Mutex<BTreeMap<Watched, IdleConsumer>>,
    became_idle: Notify,
}

struct IdleConsumer {
    /// Dropping it wakes the consumer.
    wake: oneshot::Sender<Infallible>,
    /// The number of the last watch that names it, while that is open.
    watch: Option<u64>,
}

/// The pulls of one consumer.
pub struct Puller<'a> {
    pulls: &'a Pulls,
    id: [u8; 16],
    component: ComponentId,
    target: Arc<Target>,
    last: LastPull,
    sent_at: Instant,
    /// The leader may count messages as held by this consumer.
    has_lease: bool,
}

#[derive(Clone, Copy)]
enum LastPull {
    /// With the id of the topic.
    Answered(u64),
    /// So many in a row.
    Failed(u32),
}

impl Pulls {
    pub fn new(transport: ControlPlaneTransport) -> Self {
        Self {
            transport,
            process: uuid::Uuid::now_v7().into_bytes(),
            waiting: Semaphore::new(PULLS_WAITING_MAX),
            immediate: Semaphore::new(PULLS_IMMEDIATE_MAX),
            idle: Mutex::default(),
            became_idle: Notify::new(),
        }
    }

    /// Watches for all idle consumers, and never returns. One watch names all of them. Those that become idle while it is open get a small one until the
    /// next: replacing it instead could go on for ever without an answer.
    pub async fn watch(&self) {
        let mut open = FuturesUnordered::new();
        let mut of_all = None;
        for number in 0..u64::MAX {
            let consumers = self.assign_watch(number, of_all.is_none());
            if !consumers.is_empty() {
                of_all.get_or_insert(number);
                open.push(self.watch_once(number, consumers));
            }
            let earliest = Instant::now() + WATCH_PAUSE;
            let mut has_news = false;
            loop {
                tokio::select! {
                    Some(ended) = open.next() => of_all = of_all.filter(|number| *number != ended),
                    () = self.became_idle.notified() => {}
                    () = sleep_until(earliest), if has_news => break,
                }
                has_news = true;
            }
        }
    }

    /// The consumers for the watch `number`: all, or those without a watch.
    fn assign_watch(&self, number: u64, is_of_all: bool) -> Vec<Watched> {
        let mut idle = self.idle.lock();
        idle.retain(|_, consumer| !consumer.wake.is_closed());
        let assign = |(watched, consumer): (&Watched, &mut IdleConsumer)| {
            consumer.watch = Some(number);
            watched.clone()
        };
        idle.iter_mut().filter(|(_, consumer)| is_of_all || consumer.watch.is_none()).map(assign).collect()
    }

    /// Returns `number`. After a failure all `consumers` pull: the server may have been replaced by one without watches.
    async fn watch_once(&self, number: u64, consumers: Vec<Watched>) -> u64 {
        let due = if let Ok(Ok(due)) = timeout(PULL_MAX, self.transport.watch_messages(&consumers)).await {
            due
        } else {
            sleep(PULL_RETRY_PAUSE).await;
            consumers
        };
        let mut idle = self.idle.lock();
        for watched in &due {
            idle.remove(watched);
        }
        idle.values_mut().for_each(|consumer| consumer.watch = consumer.watch.filter(|watch| *watch != number));
        number
    }

    /// Returns when `watched` should pull.
    async fn until_due(&self, watched: Watched) {
        let (wake, woken) = oneshot::channel();
        self.idle.lock().insert(watched, IdleConsumer { wake, watch: None });
        self.became_idle.notify_one();
        let _ = woken.await;
    }
}

impl<'a> Puller<'a> {
    pub fn new(pulls: &'a Pulls, program: &AssignedProgram) -> Self {
        let component = program.component.clone();
        let target = Arc::new(Target::Trigger { component: component.clone(), revision: program.revision });
        let id = uuid::Uuid::now_v7().into_bytes();
        Self { pulls, id, component, target, last: LastPull::Failed(0), sent_at: Instant::now(), has_lease: false }
    }

    /// Renews the leases of `holding`, and takes up to `room` messages, each with the crashes of workers that held it.
    pub async fn pull(&mut self, holding: BTreeSet<u64>, room: usize) -> Result<Vec<(Delivery, u32)>, StoreError> {
        let Pulls { transport, process, waiting, immediate, .. } = self.pulls;
        let permit = (room > 0 && self.has_lease).then(|| waiting.try_acquire().ok()).flatten();
        let options = PullOptions { process: *process, may_wait: permit.is_some() };
        let _permit = if permit.is_some() { permit } else { immediate.acquire().await.ok() };
        let is_holding = !holding.is_empty();
        let pull = Pull { puller: self.id, holding, free: u32::try_from(room).unwrap_or(u32::MAX) };
        let request = (self.target.clone(), pull, options);
        // Stays set if this pull is dropped: its answer may have had messages.
        let had_lease = std::mem::replace(&mut self.has_lease, true);
        self.sent_at = Instant::now();
        let late = |_| StoreError::Unavailable("no server answered in time".to_owned());
        let (deliveries, notes) = timeout(PULL_MAX, transport.pull(&request)).await.map_err(late).flatten().inspect_err(|_| {
            self.has_lease = had_lease;
            self.last = LastPull::Failed(if let LastPull::Failed(before) = self.last { before.saturating_add(1) } else { 1 });
        })?;
        self.has_lease = is_holding || !deliveries.is_empty();
        self.last = LastPull::Answered(notes.topic);
        let with_crashes = |delivery: Delivery| {
            let crashes = notes.crashes.get(&delivery.id).copied().unwrap_or(0);
            (delivery, crashes)
        };
        Ok(deliveries.into_iter().map(with_crashes).collect())
    }

    /// After a pull without messages: returns when the next one may find some, or must renew the leases.
    pub async fn pause(&self) {
        let renew_at = self.sent_at + PULL_WAIT;
        match self.last {
            LastPull::Failed(_) if self.has_lease => sleep(PULL_RETRY_PAUSE).await,
            LastPull::Failed(failures) => sleep(PULL_RETRY_PAUSE.saturating_mul(failures).min(PULL_WAIT)).await,
            LastPull::Answered(topic) if !self.has_lease => self.pulls.until_due((topic, self.component.clone())).await,
            LastPull::Answered(topic) if Instant::now() < renew_at => {
                let _ = timeout_at(renew_at, self.pulls.until_due((topic, self.component.clone()))).await;
            }
            LastPull::Answered(_) => {}
        }
    }

    /// Tells the leader that this consumer holds nothing, so that the next start of the worker is not taken for a crash with its messages.
    pub async fn release(mut self) {
        if self.has_lease {
            // The leases end by themselves too.
            let _ = self.pull(BTreeSet::new(), 0).await;
        }
    }
}
