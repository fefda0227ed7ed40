//! Drives the sandbox of a program with `listen`, from the start of `main` to its return. One task polls the guest and the host's
//! connections to it in turns. The sandbox is never idle in the pool, so its timers and background tasks always run.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::FutureExt as _;
use model::upstream::Protocol;
use tokio::time::{Instant, Sleep, sleep_until};
use wasmtime_wasi::I32Exit;

use super::{
    exchange::{Exchange, not_listening},
    machine::{Phase, Refusal, SandboxId},
    pool::Reusable,
    report,
    shared_sandbox::{SandboxFailure, SharedSandbox},
};
use crate::{
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    limits::REUSE_TURNS_MAX,
    listen::{
        connections::{Connections, Peer, Receipt},
        limits::{CPU_REFILL_FACTOR, STOP_TIMEOUT, SWEEP_INTERVAL},
        port::Port,
        wakers::Wakers,
    },
    logs::SandboxLog,
    program::Program,
    request::Purpose,
    sandbox::Sandbox,
    volumes::turn::unless_interrupted,
};

const NO_REQUESTS_READ: &str = "the program has read no request within `resources.timeout`";
const SUCCESSOR_WAITS: &str = "the program takes no more requests, and requests wait for its successor";
const STOP_IGNORED: &str = "the program has not exited in time after its listener was closed";

struct Process {
    program: Arc<Program>,
    id: SandboxId,
    shared: Arc<SharedSandbox>,
    port: Arc<Port>,
    protocol: Protocol,
    connections: Connections,
    wakers: Wakers,
    /// Requests that it has taken, for which the guest is not ready yet.
    waiting: VecDeque<Exchange>,
    /// Of the last request that was sent, until the guest reads it.
    unread: Option<Receipt>,
    /// It takes no request before it listens.
    is_spare: bool,
    times: Times,
    timer: Pin<Box<Sleep>>,
}

/// Since when each state has lasted.
struct Times {
    /// The guest has not listened, or not read a request that is there for it.
    unresponsive: Option<Instant>,
    idle: Option<Instant>,
    /// It is closed, and requests are queued.
    blocking: Option<Instant>,
    /// Its listener is closed.
    stopping: Option<Instant>,
    unrefilled: Instant,
}

/// Runs the program in `sandbox` until it ends.
pub(super) fn drive(
    program: &Arc<Program>,
    shared: Arc<SharedSandbox>,
    sandbox: Box<Reusable>,
    is_spare: bool,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let port = shared.port.clone().expect("the program listens");
    let (now, id, meter) = (Instant::now(), sandbox.id, Arc::clone(&sandbox.meter));
    shared.set_starting(true);
    let process = Process {
        program: Arc::clone(program),
        id,
        shared,
        protocol: program.reuse.policy.listen.as_ref().map(|listen| listen.protocol).unwrap_or_default(),
        connections: Connections::new(Arc::clone(&port)),
        port,
        wakers: Wakers::new(),
        waiting: VecDeque::new(),
        unread: None,
        is_spare,
        times: Times { unresponsive: None, idle: None, blocking: None, stopping: None, unrefilled: now },
        timer: Box::pin(sleep_until(now + SWEEP_INTERVAL)),
    };
    // A failure was logged and reported to all requests.
    Box::pin(GuestTask::new(process.execute(sandbox), meter, program.share(), id.home).map(drop))
}

/// The life of the process.
impl Process {
    async fn execute(mut self, mut warm: Box<Reusable>) -> GuestExit {
        // The start gate counts a guest that computes. This guest may wait for as long as it lives.
        warm.claim = None;
        if let Err(error) = warm.instantiate(&self.program.handler).await {
            self.is_spare = true;
            return self.fail(error, warm.sandbox);
        }
        let ended = self.run_main(&mut warm).await;
        let has_exited = ended.as_ref().err().is_none_or(|error| error.is::<I32Exit>());
        let code = ended.as_ref().map_or_else(|error| error.downcast_ref().map(|I32Exit(code)| *code), |code| Some(*code));
        if self.times.stopping.is_some() && has_exited {
            // Shutdown code often saves files, and the Volume is detached next.
            if let Some(volume) = &self.program.volume {
                let _ = volume.volume().commit().await;
            }
            return GuestExit { result: Ok(()), sandbox: Some(warm.sandbox), on_exit: None };
        }
        let error = warm.sandbox.failure(&ended.map_or_else(|error| error, |code| I32Exit(code).into()));
        if code == Some(0) && !self.port.has_listened() {
            let reason = format!("has exited without listening on port {}", self.port.number);
            return self.fail(SandboxError::NotServing { reason, is_certain: true }, warm.sandbox);
        }
        if code == Some(0) {
            self.report_failure(error.clone(), "the program has exited");
        }
        self.fail(error, warm.sandbox)
    }

    /// Returns the exit code.
    async fn run_main(&mut self, warm: &mut Reusable) -> wasmtime::Result<i32> {
        let host = warm.sandbox.store.data_mut();
        // Its memory grows for as long as it lives, which says nothing about the next start.
        host.memory.set_starting(false);
        host.set_port(Arc::clone(&self.port));
        host.set_trace_lookup(Arc::clone(&self.shared) as _);
        let (holding, interruption, unused) = (host.memory.holding(), host.interruption(), host.memory.unused_reservation());
        let (mut unused, born) = (unused, warm.born);
        let mut main = pin!(warm.instance.as_ref().expect("it is instantiated").run(&mut warm.sandbox.store));
        let mut ending = pin!(self.program.shared.ending.clone().cancelled_owned().fuse());
        let mut requests = 0;
        self.times.unresponsive = Some(Instant::now());
        let run = pin!(poll_fn(|context| {
            self.shared.waker.register(context.waker());
            let _ = ending.poll_unpin(context);
            self.wakers.begin_turn(context.waker());
            let polled = self.poll_rounds(main.as_mut(), &mut requests, born);
            if let Some(unused) = unused.take_if(|_| self.port.has_listened()) {
                unused.release();
                self.note_listening();
            }
            let polled = if polled.is_ready() { polled } else { self.poll_limits(context).map(|error| Err(error.into())) };
            self.wakers.end_turn();
            polled
        }));
        let ran = holding.unless_revoked(pin!(unless_interrupted(interruption, run))).await;
        ran.map_err(wasmtime::Error::from).flatten().flatten().map(|result| i32::from(result.is_err()))
    }

    fn note_listening(&mut self) {
        self.shared.set_starting(false);
        if std::mem::take(&mut self.is_spare) {
            report(&self.program, |machine, _| machine.enters(self.id, Phase::Shared(Arc::clone(&self.shared))));
        }
    }

    /// Reports `error` before the sandbox closes its connections.
    fn fail(mut self, error: SandboxError, sandbox: Sandbox) -> GuestExit {
        self.report_failure(error.clone(), "another request in it failed");
        // As after the end of a process, clients can still read what it has written, unless its changes are lost.
        if !matches!(error, SandboxError::VolumeLost { .. }) {
            let connections = std::mem::replace(&mut self.connections, Connections::new(Arc::clone(&self.port)));
            self.program.shared.tasks.spawn(connections.finish());
        }
        GuestExit { result: Err(error), sandbox: Some(sandbox), on_exit: None }
    }

    fn report_failure(&mut self, error: SandboxError, reason: &'static str) {
        self.shared.close();
        if error != (SandboxError::Exit { code: 0 }) && !self.shared.failure.initialized() {
            self.port.note_crash();
        }
        let has_listened = self.port.has_listened();
        for exchange in std::mem::take(&mut self.waiting) {
            exchange.fail(if has_listened { SandboxError::Ended { reason } } else { error.clone() });
        }
        if std::mem::take(&mut self.is_spare) {
            report(&self.program, |machine, now| machine.failed(self.id, Refusal::Start(error.clone()), now));
        }
        let failed_request = self.shared.running_request();
        let _ = self.shared.failure.set(SandboxFailure { failed_request, error, reason });
    }
}

/// One turn of its task.
impl Process {
    /// Passes requests and responses between the host and the guest, until both wait or the guest computes.
    fn poll_rounds<T>(&mut self, mut main: Pin<&mut impl Future<Output = T>>, requests: &mut u32, born: Instant) -> Poll<T> {
        let now = Instant::now();
        self.shared.mark_polled();
        let mut computes = false;
        for round in 1.. {
            self.take_requests(requests, born, now);
            self.wakers.host.take();
            self.connections.poll(&mut Context::from_waker(&self.wakers.host.waker));
            // A connection that has just become free may serve a request that waits.
            if self.send_waiting(now) {
                self.connections.poll(&mut Context::from_waker(&self.wakers.host.waker));
            }
            if computes || round > REUSE_TURNS_MAX || !self.wakers.guest.take() {
                break;
            }
            self.shared.name_only_request();
            let polled = main.as_mut().poll(&mut Context::from_waker(&self.wakers.guest.waker));
            if polled.is_ready() {
                return polled;
            }
            // A guest that is interrupted at the end of its time slice wakes itself.
            computes = self.wakers.guest.is_woken();
            self.note_progress();
        }
        self.note_progress();
        let is_busy = !self.is_alone() && (computes || !self.is_ready());
        self.shared.set_computing(is_busy);
        self.shared.answer_summons();
        if self.program.reuse.has_queued_requests() {
            if is_busy || self.shared.is_closed() || self.shared.free_capacity() == 0 {
                report(&self.program, |_, _| ());
            } else if self.take_requests(requests, born, now) {
                self.wakers.host.waker.wake_by_ref();
            }
        }
        Poll::Pending
    }

    /// A guest is responsive when it reads a request, and when it waits for one and has left none unread.
    fn note_progress(&mut self) {
        let has_read = self.unread.take_if(|receipt| !receipt.is_unread()).is_some_and(|receipt| receipt.is_read());
        let waits = || self.unread.is_none() && self.connections.find_way(self.protocol, Peer::default()).is_some();
        if self.times.unresponsive.is_some() && (has_read || waits()) {
            self.times.unresponsive = None;
        }
        // A server that handles one connection at a time reads nothing during a long response.
        if self.shared.take_output_mark() && self.times.unresponsive.is_some() {
            self.times.unresponsive = Some(Instant::now());
        }
    }

    /// No other sandbox could take a request of its instance.
    fn is_alone(&self) -> bool {
        self.program.reuse.policy.sandboxes_max == 1
    }

    /// Whether a further request would be the next that the guest reads.
    fn is_ready(&self) -> bool {
        let is_first = !self.is_spare && self.shared.is_starting();
        self.waiting.is_empty()
            && self.unread.is_none()
            && (is_first || self.connections.find_way(self.protocol, Peer::default()).is_some())
    }

    /// Returns whether it has taken any.
    fn take_requests(&mut self, requests: &mut u32, born: Instant, now: Instant) -> bool {
        // Its successor could not start before its last request ends, and that may be a long stream.
        if *requests > 0 && !self.shared.has_waiters() && self.program.reuse.policy.is_expired(*requests, born) {
            self.shared.close();
        }
        let before = self.waiting.len();
        while !self.shared.is_closed()
            && self.shared.free_capacity() > 0
            && (self.is_alone() || self.is_ready())
            && let Some(job) = self.program.reuse.take_request(self.id.home, &self.shared)
        {
            let exchange = Exchange::new(job, &self.shared, self.protocol);
            *requests += u32::from(exchange.purpose() == Purpose::Client);
            if exchange.purpose() != Purpose::Wake {
                self.times.unresponsive.get_or_insert(now);
            }
            self.times.idle = None;
            self.waiting.push_back(exchange);
        }
        self.waiting.len() > before
    }

    /// Returns whether it has sent any.
    fn send_waiting(&mut self, now: Instant) -> bool {
        let mut has_sent = false;
        while let Some(next) = self.waiting.front() {
            let way = self.connections.choose_way(next.protocol, Peer::default(), now);
            let is_wake = next.purpose() == Purpose::Wake && self.port.has_listened();
            let Some(exchange) = self.waiting.pop_front_if(|next| is_wake || way.is_some() || next.is_abandoned()) else { break };
            match way {
                _ if is_wake => exchange.answer_wake(),
                Some(way) if !exchange.is_abandoned() => {
                    self.shared.meter.begin_concurrent_request(self.shared.in_flight() - 1);
                    self.times.unrefilled = now;
                    let receipt = exchange.send(&mut self.connections, way, now);
                    self.unread = receipt.or(self.unread.take());
                    self.times.unresponsive.get_or_insert(now);
                    has_sent = true;
                }
                _ => {}
            }
        }
        has_sent
    }

    /// Closes, stops or ends the process when its time has come. Ready with the reason for its end.
    fn poll_limits(&mut self, context: &mut Context<'_>) -> Poll<SandboxError> {
        let (now, is_due) = (Instant::now(), self.timer.is_elapsed());
        if is_due {
            self.connections.sweep(now);
            self.wakers.host.waker.wake_by_ref();
        }
        self.update_times(now);
        let Self { program, shared, times, .. } = self;
        let policy = &program.reuse.policy;
        let refill_interval = shared.meter.limit() * CPU_REFILL_FACTOR;
        if now >= times.unrefilled + refill_interval {
            shared.meter.begin_request();
            times.unrefilled = now;
        }
        // The requests for a successor that needs the Volume may wait on another node.
        let stop_timeout = if program.volume.is_some() { STOP_TIMEOUT.min(policy.volume_grace()) } else { STOP_TIMEOUT };
        let ends = [
            (times.unresponsive.filter(|_| times.stopping.is_none()).map(|since| since + program.timeout), NO_REQUESTS_READ),
            (times.blocking.map(|since| since + policy.volume_grace()), SUCCESSOR_WAITS),
            (times.stopping.map(|since| since + stop_timeout), STOP_IGNORED),
            // It could not learn that its listener is closed.
            (times.stopping.filter(|_| !self.port.has_listened()), "the program was stopped before it listened"),
        ];
        if let Some((_, reason)) = ends.iter().find(|(at, _)| at.is_some_and(|at| at <= now)) {
            let cause = not_listening(&self.port, program.timeout).filter(|_| *reason == NO_REQUESTS_READ);
            return Poll::Ready(cause.unwrap_or(SandboxError::Ended { reason }));
        }
        let idle_end = times.idle.filter(|_| !shared.is_closed()).map(|since| since + program.shared.reuse_idle_timeout);
        let sweep = (!self.connections.is_empty()).then(|| now + SWEEP_INTERVAL);
        let next = ends.iter().filter_map(|(at, _)| *at).chain(idle_end).chain(sweep).min().unwrap_or(now + refill_interval);
        if is_due || next < self.timer.deadline() {
            self.timer.as_mut().reset(next);
        }
        if self.timer.poll_unpin(context).is_ready() {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn update_times(&mut self, now: Instant) {
        let Self { program, shared, times, .. } = self;
        let since = |time: Option<Instant>, applies: bool| applies.then(|| time.unwrap_or(now));
        let has_queue = program.reuse.has_queued_requests();
        times.idle = since(times.idle, !shared.has_waiters() && !program.keeps_running());
        let has_expired = times.idle.is_some_and(|since| now >= since + program.shared.reuse_idle_timeout);
        if !has_queue && (has_expired || program.shared.ending.is_cancelled()) {
            shared.close();
        }
        if !shared.is_closed() {
            return;
        }
        times.blocking = since(times.blocking, has_queue && !shared.is_aborted());
        if times.stopping.is_none() && !shared.has_waiters() {
            times.stopping = Some(now);
            shared.meter.begin_request();
            self.connections.close_all();
            self.wakers.host.waker.wake_by_ref();
            self.port.close();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let (error, reason) = self.shared.cause_of_drop();
        self.report_failure(error, reason);
    }
}

impl Program {
    /// Whether a request can fail with [`SandboxError::Unprocessed`].
    pub fn may_refuse_requests(&self) -> bool {
        self.reuse.policy.listen.as_ref().is_some_and(|listen| listen.protocol == Protocol::Http2)
    }

    /// Logs that a request fails with [`SandboxError::Unprocessed`] for good.
    pub fn log_refusal(&self, request_id: Arc<str>) {
        SandboxLog::new(self.log(), Some(request_id)).log_failure(&SandboxError::Unprocessed.to_string(), "");
    }

    /// Lets the sandboxes of an instance with `listen` run their shutdown code, and waits until they have ended.
    pub async fn stop_instance(&self, ordinal: u32) {
        self.stop_processes(|home| home == ordinal).await;
    }

    /// The same for all instances. The program then keeps no sandbox running.
    pub async fn stop(&self) {
        if self.reuse.policy.listen.is_some() && !self.reuse.policy.takes_streams {
            self.retire();
            self.stop_processes(|_| true).await;
        }
    }

    async fn stop_processes(&self, is_selected: impl Fn(u32) -> bool) {
        let mut sandboxes = self.reuse.shared_sandboxes();
        sandboxes.retain(|(home, sandbox)| is_selected(*home) && sandbox.port.is_some());
        sandboxes.iter().for_each(|(_, sandbox)| sandbox.abort());
        let ended = futures_util::future::join_all(sandboxes.iter().map(|(_, sandbox)| sandbox.failure.wait()));
        // A sandbox that still waits for its Volume has no timer of its own.
        let _ = tokio::time::timeout(STOP_TIMEOUT + SWEEP_INTERVAL, ended).await;
    }
}
