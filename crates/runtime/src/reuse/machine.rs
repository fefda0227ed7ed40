//! Decides which request gets which sandbox of a program, when a sandbox starts or ends, and when a request is refused.
//!
//! The machine has no clock, lock or I/O. The caller reports an event, calls [`Machine::settle`], and carries out the actions. Requests
//! and sandboxes leave the machine only by value, so none is lost or used twice. See docs/design/runtime.md.

mod queue;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use self::queue::{Blocker, Due, Queue, Supply};
pub(super) use self::queue::{Deadlines, Refusal, Ticket};
use crate::limits;

/// What the machine observes of requests, guests and CPUs.
pub(super) trait Host {
    type Request;
    type Sandbox;
    /// A running sandbox that takes requests from the queue by itself.
    type Shared: Clone;
    /// The permission to start a sandbox.
    type Start;
    /// Dropping it cancels the start.
    type StartGuard;

    fn is_expired(&self, sandbox: &Self::Sandbox) -> bool;
    /// Returns `None` for a serial sandbox.
    fn share(&self, sandbox: &Self::Sandbox, now: Instant) -> Option<Self::Shared>;
    fn room(&self, shared: &Self::Shared, now: Instant) -> Room;
    /// Returns `None` while the guests of the program occupy all CPUs.
    fn begin_start(&self) -> Option<(Self::Start, Self::StartGuard)>;
    /// Identifies the calling thread.
    fn thread(&self) -> usize;
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// The most sandboxes of one instance.
    pub(super) sandboxes: usize,
    /// The most requests in one sandbox.
    pub(super) capacity: usize,
    /// The most queued requests of one instance.
    pub(super) queue: usize,
    pub(super) queue_wait: Duration,
    pub(super) idle_timeout: Duration,
    /// Whether a request may take a sandbox of another instance.
    pub(super) lends: bool,
}

/// The state of a running shared sandbox.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    /// The requests that it can take soon.
    pub(super) free: usize,
    pub(super) is_closed: bool,
    /// It is ending or starting, and would otherwise have room.
    pub(super) is_recycling: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SandboxId {
    /// The instance whose memory the sandbox uses.
    pub(super) home: u32,
    number: u64,
}

/// What a sandbox does while it is not idle.
pub(super) enum Phase<Shared> {
    /// A spare runs its top level, so that no request is bound to this start.
    Spare(Option<Shared>),
    /// A serial sandbox handles a request of this instance.
    Serial(u32),
    Shared(Shared),
    /// It counts towards the limit until its connections are closed.
    Ending,
}

pub(super) enum Action<H: Host> {
    /// Hand the serial sandbox to the request.
    Grant(H::Request, H::Sandbox),
    /// Run the shared sandbox.
    Resume(H::Shared, H::Sandbox),
    /// Tell a running shared sandbox that requests wait.
    Summon(H::Shared),
    /// Get memory before `until`, and create a sandbox. Then report [`Machine::created`], [`Machine::adopt`] or [`Machine::failed`].
    Start {
        id: SandboxId,
        start: H::Start,
        until: Instant,
        has_alternative: bool,
    },
    End {
        sandbox: H::Sandbox,
        is_recycled: bool,
    },
    Refuse(H::Request, Refusal),
    /// End a sandbox of the instance that has worked without a client for at least `age_min`.
    Displace {
        ordinal: u32,
        age_min: Duration,
    },
    /// Count a request that waits for a CPU.
    CountStartWait,
    /// Call [`Machine::advance_timer`]. With `is_for_queue`, that is needless if the earlier actions have emptied the queue.
    SetTimer {
        is_for_queue: bool,
    },
}

/// The sandboxes and the queue of one program.
pub(super) struct Machine<H: Host> {
    limits: Limits,
    /// The queue of each group.
    queues: BTreeMap<u32, Queue<H::Request>>,
    /// The sandboxes that wait for memory: at most one for each instance.
    starts: Vec<(SandboxId, H::StartGuard)>,
    busy: Vec<(SandboxId, Phase<H::Shared>)>,
    /// The most recently used sandbox is last. It is reused first, so that the others expire.
    idle: VecDeque<Idle<H::Sandbox>>,
    /// Whether one idle sandbox outlasts the idle timeout.
    pub(super) keeps_one: bool,
    /// Requests and sandboxes are numbered together, which shows whether a request is older than a start.
    last_number: u64,
    /// Until when each group starts no sandbox.
    paused_until: BTreeMap<u32, Instant>,
    check_at: Option<Instant>,
    expiry_at: Option<Instant>,
    timer_at: Option<Instant>,
    actions: Vec<Action<H>>,
}

struct Idle<Sandbox> {
    id: SandboxId,
    since: Instant,
    /// The thread that used the sandbox last.
    thread: usize,
    sandbox: Sandbox,
}

/// The events.
impl<H: Host> Machine<H> {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            queues: BTreeMap::new(),
            starts: Vec::new(),
            busy: Vec::new(),
            idle: VecDeque::new(),
            keeps_one: false,
            last_number: 0,
            paused_until: BTreeMap::new(),
            check_at: None,
            expiry_at: None,
            timer_at: None,
            actions: Vec::new(),
        }
    }

    /// Gives a new request an idle serial sandbox, unless other requests wait for it.
    pub(super) fn take_idle(&mut self, host: &H, ordinal: u32) -> Option<H::Sandbox> {
        let is_first = self.queues.get(&self.limits.group(ordinal)).is_none_or(Queue::is_empty);
        let idle = is_first.then(|| self.pop_idle(host, ordinal)).flatten()?;
        self.busy.push((idle.id, Phase::Serial(ordinal)));
        Some(idle.sandbox)
    }

    pub(super) fn enqueue(&mut self, request: H::Request, ordinal: u32, deadlines: Deadlines) -> Ticket {
        self.last_number += 1;
        let ticket = Ticket { ordinal, number: self.last_number };
        let queue = self.queues.entry(self.limits.group(ordinal)).or_default();
        if queue.length_of(ordinal) < self.limits.queue {
            queue.push(request, ticket, deadlines);
        } else {
            self.actions.push(Action::Refuse(request, Refusal::Busy));
        }
        ticket
    }

    /// The client has left. Returns its request if that request was still queued.
    pub(super) fn cancel(&mut self, ticket: Ticket) -> Option<H::Request> {
        self.queues.get_mut(&self.limits.group(ticket.ordinal))?.remove(ticket.number)
    }

    /// Gives a shared sandbox the oldest request of its instance.
    pub(super) fn take_request(&mut self, ordinal: u32) -> Option<H::Request> {
        self.queues.get_mut(&self.limits.group(ordinal))?.pop()
    }

    /// A start or a spare has failed. A broken program costs a request that has waited since before that start, so a start is repeated at
    /// most once per request. Other requests keep waiting for the other sandboxes until their queue deadline.
    pub(super) fn failed(&mut self, id: SandboxId, refusal: Refusal, now: Instant) {
        let group = self.limits.group(id.home);
        self.starts.retain(|(other, _)| *other != id);
        let is_alone = !self.sandboxes().any(|other| other != id && self.limits.group(other.home) == group);
        let queue = self.queues.entry(group).or_default();
        if let Refusal::Start(error) = &refusal
            && let Some(oldest) = queue.oldest()
            && (is_alone || (!error.is_transient() && oldest.number < id.number))
        {
            return self.actions.extend(queue.pop().map(|request| Action::Refuse(request, refusal)));
        }
        self.paused_until.insert(group, now + limits::START_PAUSE);
        while let Some(request) = queue.pop_overdue(now) {
            self.actions.push(Action::Refuse(request, refusal.clone()));
        }
    }

    /// Registers a sandbox that already runs: the spare of the start `id`, or a sandbox that was started elsewhere.
    pub(super) fn adopt(&mut self, id: SandboxId, phase: Phase<H::Shared>) -> bool {
        self.starts.retain(|(other, _)| *other != id);
        let has_room = self.sandboxes().filter(|other| other.home == id.home).count() < self.limits.sandboxes;
        if has_room {
            self.busy.push((id, phase));
        }
        has_room
    }

    /// The start `id` has created its sandbox. The sandbox ends unless a request takes it now.
    pub(super) fn created(&mut self, host: &H, id: SandboxId, sandbox: H::Sandbox, now: Instant) {
        if !self.adopt(id, Phase::Ending) {
            return self.actions.push(Action::End { sandbox, is_recycled: false });
        }
        self.free(host, id, sandbox, now);
        self.serve_queue(host, now);
        if let Some(unused) = self.idle.pop_back_if(|idle| idle.id == id) {
            self.end(unused, false);
        }
    }

    /// A shared spare has run its top level, or a sandbox is about to be replaced.
    pub(super) fn enters(&mut self, id: SandboxId, phase: Phase<H::Shared>) {
        self.ended(id);
        self.busy.push((id, phase));
    }

    /// The sandbox has finished its work, and can be reused.
    pub(super) fn free(&mut self, host: &H, id: SandboxId, sandbox: H::Sandbox, now: Instant) {
        self.ended(id);
        self.idle.push_back(Idle { id, since: now, thread: host.thread(), sandbox });
        self.expiry_at.get_or_insert_with(|| now + self.limits.idle_timeout);
    }

    /// The sandbox was dropped.
    pub(super) fn ended(&mut self, id: SandboxId) {
        if let Some(index) = self.busy.iter().position(|(other, _)| *other == id) {
            self.busy.swap_remove(index);
        }
    }

    /// Ends the sandboxes that have been idle for the idle timeout.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.expiry_at.is_none_or(|at| at > now) {
            return;
        }
        self.queues.retain(|_, queue| !queue.is_empty());
        // The instance with the lowest ordinal is the most likely to remain when the component scales down.
        let kept = self.idle.iter().rev().min_by_key(|idle| idle.id.home).map(|idle| idle.id).filter(|_| self.keeps_one);
        let timeout = self.limits.idle_timeout;
        self.end_idle(|id, since| Some(id) != kept && since + timeout <= now);
        let deadlines = self.idle.iter().map(|idle| if Some(idle.id) == kept { now } else { idle.since } + timeout);
        self.expiry_at = deadlines.min();
    }

    /// Ends the idle sandboxes that are selected by their ID and by the start of their idle time.
    pub(super) fn end_idle(&mut self, is_selected: impl Fn(SandboxId, Instant) -> bool) {
        for idle in std::mem::take(&mut self.idle) {
            if is_selected(idle.id, idle.since) { self.end(idle, false) } else { self.idle.push_back(idle) }
        }
    }

    /// Ends the sandbox that has been idle for the longest time. Returns whether there was an idle sandbox.
    pub(super) fn evict_oldest(&mut self) -> bool {
        self.idle.pop_front().map(|idle| self.end(idle, true)).is_some()
    }

    /// Decides what follows from the events since the last call, and from the time.
    pub(super) fn settle(&mut self, host: &H, now: Instant) -> Vec<Action<H>> {
        self.serve_queue(host, now);
        if self.next_check().is_some_and(|at| self.is_before_timer(at)) {
            let is_for_queue = self.starts.is_empty() && !self.next_expiry().is_some_and(|at| self.is_before_timer(at));
            self.actions.push(Action::SetTimer { is_for_queue });
        }
        self.take_actions()
    }

    pub(super) fn take_actions(&mut self) -> Vec<Action<H>> {
        std::mem::take(&mut self.actions)
    }

    /// Returns the time of the next check, if the timer must be moved forward to that time.
    pub(super) fn advance_timer(&mut self) -> Option<Instant> {
        let at = self.next_check().filter(|at| self.is_before_timer(*at))?;
        Some(*self.timer_at.insert(at))
    }

    /// The timer has fired. Returns when it must fire again.
    pub(super) fn restart_timer(&mut self) -> Option<Instant> {
        self.timer_at = self.next_check();
        self.timer_at
    }

    pub(super) fn next_id(&mut self, home: u32) -> SandboxId {
        self.last_number += 1;
        SandboxId { home, number: self.last_number }
    }
}

/// The queries.
impl<H: Host> Machine<H> {
    pub(super) fn queued(&self) -> usize {
        self.queues.values().map(Queue::len).sum()
    }

    /// The queued requests for which no sandbox runs or starts.
    pub(super) fn unserved(&self) -> usize {
        self.queues.values().map(Queue::unserved).sum()
    }

    /// Whether a blocked request could use the place of a sandbox of the instance `home`.
    pub(super) fn is_place_wanted(&self, home: u32) -> bool {
        let queue = self.queues.get(&self.limits.group(home)).filter(|queue| queue.blocked_until().is_some());
        queue.is_some_and(|queue| queue.has_blocked_request(home) || self.borrowers().contains(&home))
    }

    pub(super) fn idle_since(&self) -> Option<Instant> {
        self.idle.front().map(|idle| idle.since)
    }

    /// The running shared sandboxes, each with its instance.
    pub(super) fn shared(&self) -> impl Iterator<Item = (u32, &H::Shared)> {
        self.busy.iter().filter_map(|(id, phase)| match phase {
            Phase::Shared(shared) | Phase::Spare(Some(shared)) => Some((id.home, shared)),
            _ => None,
        })
    }

    /// Whether the instance has a serial request for each sandbox that it may have.
    pub(super) fn is_occupied(&self, ordinal: u32) -> bool {
        self.serial_requests().filter(|other| *other == ordinal).count() >= self.limits.sandboxes
    }

    /// The instances that have more serial requests than they may have sandboxes, and so take the places of other instances.
    fn borrowers(&self) -> Vec<u32> {
        let mut requests = BTreeMap::<u32, usize>::new();
        self.serial_requests().for_each(|ordinal| *requests.entry(ordinal).or_default() += 1);
        requests.into_iter().filter(|(_, requests)| *requests > self.limits.sandboxes).map(|(ordinal, _)| ordinal).collect()
    }

    fn next_check(&self) -> Option<Instant> {
        let check_at = self.check_at.filter(|_| self.queued() > 0 || !self.starts.is_empty());
        check_at.into_iter().chain(self.next_expiry()).min()
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.expiry_at.filter(|_| !self.idle.is_empty())
    }

    fn is_before_timer(&self, at: Instant) -> bool {
        self.timer_at.is_none_or(|timer_at| at < timer_at)
    }

    fn sandboxes(&self) -> impl Iterator<Item = SandboxId> {
        self.starts.iter().map(|(id, _)| *id).chain(self.busy.iter().map(|(id, _)| *id)).chain(self.idle.iter().map(|idle| idle.id))
    }

    fn serial_requests(&self) -> impl Iterator<Item = u32> {
        self.busy.iter().filter_map(|(_, phase)| if let Phase::Serial(ordinal) = phase { Some(*ordinal) } else { None })
    }
}

impl Limits {
    /// The instances of one group share their sandboxes.
    fn group(self, ordinal: u32) -> u32 {
        if self.lends { 0 } else { ordinal }
    }
}

/// The decisions about sandboxes.
impl<H: Host> Machine<H> {
    fn serve_queue(&mut self, host: &H, now: Instant) {
        let mut queues = std::mem::take(&mut self.queues);
        self.check_at = None;
        for (group, queue) in queues.iter_mut().filter(|(_, queue)| !queue.is_empty()) {
            self.serve_group(host, *group, queue, now);
            self.enforce_deadlines(queue, now);
        }
        self.starts.retain(|(id, _)| queues.get(&self.limits.group(id.home)).is_some_and(|queue| !queue.is_empty()));
        self.queues = queues;
    }

    /// Refuses overdue requests, lets blocked requests displace sandboxes, and schedules the next check.
    fn enforce_deadlines(&mut self, queue: &mut Queue<H::Request>, now: Instant) {
        let mut borrowers = None;
        while let Some(due) = queue.next_due(now) {
            match due {
                Due::Refuse(request, refusal) => self.actions.push(Action::Refuse(request, refusal)),
                Due::Displace { ordinal, age_min } => {
                    let others = borrowers.get_or_insert_with(|| self.borrowers()).iter().copied().filter(|home| *home != ordinal);
                    self.actions.extend(others.chain([ordinal]).map(|ordinal| Action::Displace { ordinal, age_min }));
                }
            }
        }
        self.check_at = self.check_at.into_iter().chain(queue.next_check(now)).min();
    }

    /// Uses running sandboxes first, then idle sandboxes, and starts a sandbox only for the remaining requests.
    fn serve_group(&mut self, host: &H, group: u32, queue: &mut Queue<H::Request>, now: Instant) {
        let limits = self.limits;
        let is_member = |ordinal| limits.group(ordinal) == group;
        let mut supply = self.summon_running(host, group, now);
        while queue.len() > supply.backlog {
            let Ticket { ordinal, .. } = queue.oldest().expect("a request waits");
            let Some(Idle { id, sandbox, .. }) = self.pop_idle(host, ordinal) else { break };
            if let Some(shared) = host.share(&sandbox, now) {
                supply.add(Room { free: limits.capacity, is_closed: false, is_recycling: false });
                self.busy.push((id, Phase::Shared(shared.clone())));
                self.actions.push(Action::Resume(shared, sandbox));
            } else {
                self.busy.push((id, Phase::Serial(ordinal)));
                self.actions.push(Action::Grant(queue.pop().expect("a request waits"), sandbox));
            }
        }
        let mut start = None;
        if queue.len() > supply.backlog + supply.spares {
            let vacancies = self.vacancies(group, queue);
            let is_paused = self.paused_until.get(&group).is_some_and(|until| now < *until);
            start = vacancies.keys().next().filter(|_| !is_paused).and_then(|home| Some((*home, host.begin_start()?)));
            if start.is_none() && !is_paused {
                supply.awaits_cpu = vacancies.values().sum::<usize>().saturating_mul(limits.capacity);
            }
            let is_reserving = start.is_some() || self.starts.iter().any(|(id, _)| is_member(id.home));
            if is_reserving || (is_paused && !vacancies.is_empty()) {
                supply.blocker = Blocker::Resources;
            }
        } else {
            self.starts.retain(|(id, _)| !is_member(id.home));
        }
        self.actions.extend((0..queue.classify(&supply, now)).map(|_| Action::CountStartWait));
        if let Some((home, (start, guard))) = start {
            let until = queue.blocked_until().unwrap_or(now + limits.queue_wait.max(limits::REUSE_BLOCKED_MIN));
            let id = self.next_id(home);
            self.starts.push((id, guard));
            self.actions.push(Action::Start { id, start, until, has_alternative: supply.has_open_sandbox });
        }
    }

    /// Sums up the sandboxes of `group` that are not idle, and summons the fullest shared sandbox that has room.
    fn summon_running(&mut self, host: &H, group: u32, now: Instant) -> Supply {
        let mut supply = Supply::default();
        let mut fullest: Option<(usize, &H::Shared)> = None;
        for (_, phase) in self.busy.iter().filter(|(id, _)| self.limits.group(id.home) == group) {
            match phase {
                Phase::Shared(shared) => {
                    let room = host.room(shared, now);
                    supply.add(room);
                    if room.free > 0 && fullest.is_none_or(|(best, _)| room.free < best) {
                        fullest = Some((room.free, shared));
                    }
                }
                Phase::Spare(_) => {
                    supply.spares += 1;
                    supply.has_open_sandbox = true;
                }
                Phase::Serial(_) => supply.has_open_sandbox = true,
                Phase::Ending => supply.room += self.limits.capacity,
            }
        }
        self.actions.extend(fullest.map(|(_, shared)| Action::Summon(shared.clone())));
        supply
    }

    /// How many sandboxes each instance of `group` may start now. Among instances that lend, a new sandbox belongs to an instance that has
    /// more requests than sandboxes, so that a lender keeps its capacity.
    fn vacancies(&self, group: u32, queue: &Queue<H::Request>) -> BTreeMap<u32, usize> {
        let Limits { sandboxes, lends, .. } = self.limits;
        let mut vacancies = BTreeMap::from([(group, if lends { 0 } else { sandboxes })]);
        for (ordinal, requests) in self.serial_requests().map(|ordinal| (ordinal, 1)).chain(queue.lengths()).filter(|_| lends) {
            let vacancy = vacancies.entry(ordinal).or_default();
            *vacancy = sandboxes.min(*vacancy + requests);
        }
        for id in self.sandboxes() {
            vacancies.entry(id.home).and_modify(|vacancy| *vacancy = vacancy.saturating_sub(1));
        }
        vacancies.retain(|home, vacancy| *vacancy > 0 && self.starts.iter().all(|(id, _)| id.home != *home));
        vacancies
    }

    /// Prefers a sandbox of the instance, and among the recently used sandboxes the last that this thread has used. The state of a guest
    /// fills hundreds of cache lines, which another core would have to load.
    fn pop_idle(&mut self, host: &H, ordinal: u32) -> Option<Idle<H::Sandbox>> {
        let thread = host.thread();
        loop {
            let own = || (0..self.idle.len()).rev().filter(|index| self.idle[*index].id.home == ordinal);
            let local = own().take(limits::REUSE_IDLE_SEARCH_MAX).find(|index| self.idle[*index].thread == thread);
            let borrowed = self.idle.len().checked_sub(1).filter(|_| self.limits.lends);
            let index = local.or_else(|| own().next()).or(borrowed)?;
            let idle = self.idle.remove(index)?;
            if !host.is_expired(&idle.sandbox) {
                return Some(idle);
            }
            self.end(idle, true);
        }
    }

    fn end(&mut self, Idle { id, sandbox, .. }: Idle<H::Sandbox>, is_recycled: bool) {
        self.busy.push((id, Phase::Ending));
        self.actions.push(Action::End { sandbox, is_recycled });
    }
}
