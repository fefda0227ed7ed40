//! The one queue of a program: what each request waits for, and when it is refused.

use std::time::Duration;

use tokio::time::Instant;

use super::{Action, Host, Machine, Room, SandboxId};
use crate::{error::SandboxError, limits, memory_budget::Shortage};

/// The deadlines of a request that has no sandbox yet.
#[derive(Debug, Clone, Copy)]
pub(in crate::reuse) struct Deadlines {
    arrived: Instant,
    /// The end of `queue.wait`. It is postponed by the time in which a sandbox or a CPU is about to become available.
    queue: Instant,
    /// When the request ends the next sandbox that works without a client.
    displace: Instant,
    linger_min: Duration,
    timeout: Instant,
    /// Replaces `timeout` once the request waits for a spare.
    pub(in crate::reuse) spare_timeout: Instant,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::reuse) enum Refusal {
    /// The client has left.
    Left,
    /// No sandbox or no CPU became free.
    Busy,
    /// The sandbox that would have taken the request was too slow.
    Timeout {
        after: Duration,
    },
    /// A start has given up waiting for memory.
    Memory(Shortage),
    /// The request timed out while a start still waited for memory of this instance.
    AwaitsMemory {
        ordinal: u32,
        after: Duration,
    },
    Start(SandboxError),
}

pub(super) struct Waiter<Request> {
    pub(super) request: Request,
    pub(super) ordinal: u32,
    deadlines: Deadlines,
    awaits: Awaits,
    /// When `awaits` was determined.
    classified: Instant,
    has_awaited_cpu: bool,
    /// The number of the newest sandbox when the request arrived.
    newest_sandbox: u64,
}

/// What a request waits for. From `Resources` on, it is *blocked*, and its `queue.wait` runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Awaits {
    /// A running sandbox has room for it.
    Pickup,
    Spare,
    Cpu,
    /// Memory or a slot for another sandbox.
    Resources,
    /// The end of another request.
    Vacancy,
}

/// For how many requests of a group there is or will be a sandbox.
#[derive(Debug, Default)]
pub(super) struct Supply {
    /// The requests that running sandboxes can take, or the successors of ending sandboxes.
    pub(super) room: usize,
    /// The requests that may queue for running sandboxes before another sandbox is used.
    pub(super) backlog: usize,
    pub(super) spares: usize,
    pub(super) awaits_cpu: usize,
    pub(super) awaits_resources: bool,
    pub(super) has_open_sandbox: bool,
}

impl Deadlines {
    /// For a request that must be answered within `limit`, and has used `waited` of `queue_wait` elsewhere.
    pub(in crate::reuse) fn new(now: Instant, limit: Duration, queue_wait: Duration, waited: Duration) -> Self {
        let half = queue_wait.min(limit + waited) / 2;
        // A request that timed out just after it got a sandbox would end that sandbox.
        let timeout = now + (limit - limit / 10);
        Self {
            arrived: now,
            queue: now + queue_wait.saturating_sub(waited),
            displace: now + half.saturating_sub(waited),
            linger_min: limits::LINGER_MIN.min(half),
            timeout,
            spare_timeout: timeout,
        }
    }
}

impl Supply {
    pub(super) fn add(&mut self, room: Room) {
        self.room += room.free;
        self.backlog += room.free.min(limits::REUSE_BACKLOG_MAX);
        self.has_open_sandbox |= !room.is_closed;
    }

    fn awaited_at(&self, position: usize) -> Awaits {
        match position.checked_sub(self.room) {
            None => Awaits::Pickup,
            Some(behind) if behind < self.spares => Awaits::Spare,
            Some(behind) if behind - self.spares < self.awaits_cpu => Awaits::Cpu,
            Some(_) if self.awaits_resources => Awaits::Resources,
            Some(_) => Awaits::Vacancy,
        }
    }
}

impl<Request> Waiter<Request> {
    fn is_blocked(&self) -> bool {
        self.awaits >= Awaits::Resources
    }

    fn set_awaits(&mut self, awaits: Awaits, now: Instant) {
        if !self.is_blocked() {
            // A sandbox needs a moment to become free, even for a request that may not wait.
            let earliest = now + limits::REUSE_BLOCKED_MIN;
            self.deadlines.queue = (self.deadlines.queue + (now - self.classified)).max(earliest);
            self.deadlines.displace = self.deadlines.displace.max(earliest);
        }
        if awaits == Awaits::Spare {
            self.deadlines.timeout = self.deadlines.spare_timeout;
        }
        self.awaits = awaits;
        self.classified = now;
    }

    fn deadline(&self) -> Instant {
        match self.awaits {
            Awaits::Pickup | Awaits::Spare | Awaits::Cpu => self.deadlines.timeout,
            // The start usually gives up first, and reports what was missing.
            Awaits::Resources => self.deadlines.timeout.min(self.deadlines.queue + limits::BOOKED_WAIT_MIN + limits::START_PAUSE),
            Awaits::Vacancy => self.deadlines.timeout.min(self.deadlines.queue),
        }
    }

    fn refusal(&self, now: Instant) -> Refusal {
        let after = now - self.deadlines.arrived;
        match self.awaits {
            Awaits::Pickup | Awaits::Spare => Refusal::Timeout { after },
            Awaits::Resources => Refusal::AwaitsMemory { ordinal: self.ordinal, after },
            Awaits::Cpu | Awaits::Vacancy => Refusal::Busy,
        }
    }
}

impl<H: Host> Machine<H> {
    pub(in crate::reuse) fn enqueue(&mut self, host: &H, request: H::Request, ordinal: u32, deadlines: Deadlines) {
        let ahead = self.queue.iter().filter(|waiter| waiter.ordinal == ordinal && !host.has_left(&waiter.request));
        if self.queue.len() >= self.limits.queue && ahead.count() >= self.limits.queue {
            return self.actions.push(Action::Refuse(request, Refusal::Busy));
        }
        self.queue.push_back(Waiter {
            request,
            ordinal,
            deadlines,
            awaits: Awaits::Pickup,
            classified: deadlines.arrived,
            has_awaited_cpu: false,
            newest_sandbox: self.sandboxes_created,
        });
    }

    /// Gives a shared sandbox the oldest request of its instance.
    pub(in crate::reuse) fn take_request(&mut self, ordinal: u32) -> Option<H::Request> {
        let index = self.queue.iter().position(|waiter| waiter.ordinal == ordinal)?;
        self.queue.remove(index).map(|waiter| waiter.request)
    }

    /// A start or a spare has failed. A broken program costs a request that has waited since before that start, so a start is repeated at
    /// most once per request. Other requests keep waiting for the other sandboxes until their queue deadline.
    pub(in crate::reuse) fn failed(&mut self, id: SandboxId, refusal: Refusal, now: Instant) {
        let limits = self.limits;
        let is_member = |ordinal| limits.group(ordinal) == limits.group(id.home);
        self.starts.retain(|(other, _)| *other != id);
        let is_alone = !self.sandboxes().any(|other| other != id && is_member(other.home));
        if let Refusal::Start(error) = &refusal
            && let Some(oldest) = self.queue.iter().position(|waiter| is_member(waiter.ordinal))
            && (is_alone || (!error.is_transient() && self.queue[oldest].newest_sandbox < id.number))
        {
            return self.actions.extend(self.queue.remove(oldest).map(|waiter| Action::Refuse(waiter.request, refusal)));
        }
        self.paused_until.insert(limits.group(id.home), now + limits::START_PAUSE);
        let is_overdue = |waiter: &Waiter<_>| is_member(waiter.ordinal) && waiter.is_blocked() && waiter.deadlines.queue <= now;
        self.refuse_where(|waiter| is_overdue(waiter).then(|| refusal.clone()));
    }

    pub(in crate::reuse) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The queued requests for which no sandbox runs or starts.
    pub(in crate::reuse) fn unserved(&self) -> usize {
        self.queue.iter().filter(|waiter| waiter.awaits >= Awaits::Cpu).count()
    }

    /// Whether a blocked request could use the place of a sandbox of the instance `home`.
    pub(in crate::reuse) fn is_place_wanted(&self, home: u32) -> bool {
        let is_borrower = self.borrowers().contains(&home);
        self.queue.iter().any(|waiter| waiter.is_blocked() && (is_borrower || waiter.ordinal == home))
    }

    /// Determines what each request of `group` waits for. Returns until when a start may wait for memory.
    pub(super) fn classify(&mut self, group: u32, supply: &Supply, now: Instant) -> Instant {
        let limits = self.limits;
        let mut until = now + limits.queue_wait.max(limits::REUSE_BLOCKED_MIN);
        for (position, waiter) in self.queue.iter_mut().filter(|waiter| limits.group(waiter.ordinal) == group).enumerate() {
            waiter.set_awaits(supply.awaited_at(position), now);
            if waiter.awaits == Awaits::Cpu && !std::mem::replace(&mut waiter.has_awaited_cpu, true) {
                self.actions.push(Action::CountStartWait);
            }
            if waiter.is_blocked() {
                until = until.min(waiter.deadlines.queue);
            }
        }
        until
    }

    /// Refuses overdue requests, lets blocked requests displace sandboxes, and schedules the next check.
    pub(super) fn enforce_deadlines(&mut self, now: Instant) {
        // Guests stall and CPUs become free without an event. The checks become rarer while nothing arrives.
        let quiet = self.queue.back().map_or(Duration::ZERO, |newest| now - newest.deadlines.arrived);
        let mut check_at = now + quiet.clamp(limits::REUSE_STALL_TIMEOUT, limits::REUSE_CHECK_INTERVAL_MAX);
        let displaces = |waiter: &Waiter<_>| waiter.is_blocked() && waiter.deadlines.displace <= now;
        let borrowers = if self.queue.iter().any(displaces) { self.borrowers() } else { Vec::new() };
        for waiter in &mut self.queue {
            if displaces(waiter) {
                waiter.deadlines.displace = now + limits::DISPLACE_INTERVAL;
                let homes = borrowers.iter().copied().filter(|home| *home != waiter.ordinal).chain([waiter.ordinal]);
                self.actions.extend(homes.map(|ordinal| Action::Displace { ordinal, age_min: waiter.deadlines.linger_min }));
            }
            let next = match waiter.awaits {
                Awaits::Pickup | Awaits::Spare => check_at,
                Awaits::Cpu => now + limits::START_RETRY_INTERVAL,
                Awaits::Resources => waiter.deadlines.displace.min(now + limits::START_PAUSE),
                Awaits::Vacancy => waiter.deadlines.displace,
            };
            check_at = check_at.min(next).min(waiter.deadline());
        }
        self.check_at = Some(check_at);
        self.refuse_where(|waiter| (waiter.deadline() <= now).then(|| waiter.refusal(now)));
    }

    pub(super) fn refuse_where(&mut self, refusal: impl Fn(&Waiter<H::Request>) -> Option<Refusal>) {
        let mut index = 0;
        while let Some(waiter) = self.queue.get(index) {
            match refusal(waiter) {
                Some(refusal) => self.actions.extend(self.queue.remove(index).map(|waiter| Action::Refuse(waiter.request, refusal))),
                None => index += 1,
            }
        }
    }
}
