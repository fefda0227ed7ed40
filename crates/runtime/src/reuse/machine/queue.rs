//! The queue of the instances that share their sandboxes: what each request waits for, and when it is refused.
//!
//! An event visits only the requests whose state changes, so its cost does not grow with an overload.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::Room;
use crate::{error::SandboxError, limits, memory_budget::Shortage};

pub(super) struct Queue<Request> {
    /// The requests are in the order of their arrival, which also sorts them by `number` and by `awaits`.
    waiters: VecDeque<Waiter<Request>>,
    /// The number of requests of each instance.
    lengths: BTreeMap<u32, usize>,
    schedule: Schedule,
    blocker: Blocker,
}

/// The numbers of the requests, sorted by time.
#[derive(Default)]
struct Schedule {
    /// When each request must be checked next.
    checks: BTreeSet<(Instant, u64)>,
    /// When `queue.wait` ends for each blocked request.
    blocked: BTreeSet<(Instant, u64)>,
}

/// Identifies a queued request.
#[derive(Debug, Clone, Copy)]
pub(in crate::reuse) struct Ticket {
    pub(super) ordinal: u32,
    pub(super) number: u64,
}

/// What a request causes at its scheduled check.
pub(super) enum Due<Request> {
    Refuse(Request, Refusal),
    Displace { ordinal: u32, age_min: Duration },
}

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

struct Waiter<Request> {
    request: Request,
    ticket: Ticket,
    deadlines: Deadlines,
    awaits: Awaits,
    /// When `awaits` last changed.
    classified: Instant,
    check_at: Instant,
    has_awaited_cpu: bool,
}

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Awaits {
    /// A running sandbox has room for it.
    Pickup,
    Spare,
    Cpu,
    /// The request is *blocked*, and its `queue.wait` runs.
    Blocker,
    /// The request has just arrived.
    Classification,
}

/// What all blocked requests of a queue wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Blocker {
    /// The end of another request.
    #[default]
    Vacancy,
    /// A shared sandbox that is not full is ending or starting.
    Recycling,
    /// Memory or a slot for another sandbox.
    Resources,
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
    pub(super) blocker: Blocker,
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
        if room.is_recycling {
            self.blocker = Blocker::Recycling;
        }
    }
}

impl<Request> Default for Queue<Request> {
    fn default() -> Self {
        Self { waiters: VecDeque::new(), lengths: BTreeMap::new(), schedule: Schedule::default(), blocker: Blocker::default() }
    }
}

impl<Request> Queue<Request> {
    pub(super) fn push(&mut self, request: Request, ticket: Ticket, deadlines: Deadlines) {
        *self.lengths.entry(ticket.ordinal).or_default() += 1;
        self.waiters.push_back(Waiter {
            request,
            ticket,
            deadlines,
            awaits: Awaits::Classification,
            classified: deadlines.arrived,
            check_at: deadlines.timeout,
            has_awaited_cpu: false,
        });
    }

    pub(super) fn pop(&mut self) -> Option<Request> {
        self.remove_at(0)
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Request> {
        self.remove_at(self.position(number)?)
    }

    /// Removes a blocked request whose `queue.wait` has ended.
    pub(super) fn pop_overdue(&mut self, now: Instant) -> Option<Request> {
        let &(_, number) = self.schedule.blocked.first().filter(|(at, _)| *at <= now)?;
        self.remove(number)
    }

    /// Determines what each request waits for. Returns how many requests wait for a CPU for the first time.
    pub(super) fn classify(&mut self, supply: &Supply, now: Instant) -> usize {
        self.blocker = supply.blocker;
        let mut cpu_waits = 0;
        let mut end = 0_usize;
        for (awaits, places) in
            [(Awaits::Pickup, supply.room), (Awaits::Spare, supply.spares), (Awaits::Cpu, supply.awaits_cpu), (Awaits::Blocker, usize::MAX)]
        {
            let start = end;
            end = start.saturating_add(places).min(self.len());
            let mut change = |waiter: &mut Waiter<Request>| {
                self.schedule.remove(waiter);
                waiter.set_awaits(awaits, now);
                self.schedule.insert(waiter, supply.blocker);
                cpu_waits += usize::from(awaits == Awaits::Cpu && !std::mem::replace(&mut waiter.has_awaited_cpu, true));
            };
            // The range is sorted by `awaits`, so the requests that change are at its ends.
            self.waiters.range_mut(start..end).take_while(|waiter| waiter.awaits < awaits).for_each(&mut change);
            self.waiters.range_mut(start..end).rev().take_while(|waiter| waiter.awaits > awaits).for_each(&mut change);
            if end == self.len() {
                break;
            }
        }
        cpu_waits
    }

    /// Returns the next refusal or displacement whose time has come.
    pub(super) fn next_due(&mut self, now: Instant) -> Option<Due<Request>> {
        loop {
            let &(_, number) = self.schedule.checks.first().filter(|(at, _)| *at <= now)?;
            let index = self.position(number).expect("only queued requests are scheduled");
            let waiter = &mut self.waiters[index];
            let displaces = waiter.is_blocked() && waiter.deadlines.displace <= now;
            if displaces {
                waiter.deadlines.displace = now + limits::DISPLACE_INTERVAL;
            } else if waiter.deadline(self.blocker) <= now {
                let refusal = waiter.refusal(self.blocker, now);
                return self.remove_at(index).map(|request| Due::Refuse(request, refusal));
            }
            self.schedule.remove(waiter);
            self.schedule.insert(waiter, self.blocker);
            if displaces {
                return Some(Due::Displace { ordinal: waiter.ticket.ordinal, age_min: waiter.deadlines.linger_min });
            }
        }
    }

    /// Guests stall and CPUs become free without an event, so the queue is also checked between deadlines.
    pub(super) fn next_check(&self, now: Instant) -> Option<Instant> {
        let newest = self.waiters.back()?;
        let interval_max = if self.ahead_of(Awaits::Cpu) < self.ahead_of(Awaits::Blocker) {
            limits::START_RETRY_INTERVAL
        } else if self.blocker == Blocker::Resources {
            limits::START_PAUSE
        } else {
            limits::REUSE_CHECK_INTERVAL_MAX
        };
        // The checks become rarer while nothing arrives.
        let interval = (now - newest.deadlines.arrived).clamp(limits::REUSE_STALL_TIMEOUT, interval_max);
        self.schedule.checks.first().map(|(at, _)| (now + interval).min(*at))
    }

    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// The number of requests of each instance.
    pub(super) fn lengths(&self) -> impl Iterator<Item = (u32, usize)> {
        self.lengths.iter().map(|(ordinal, length)| (*ordinal, *length))
    }

    pub(super) fn length_of(&self, ordinal: u32) -> usize {
        self.lengths.get(&ordinal).copied().unwrap_or(0)
    }

    pub(super) fn oldest(&self) -> Option<Ticket> {
        self.waiters.front().map(|waiter| waiter.ticket)
    }

    /// The requests for which no sandbox runs or starts.
    pub(super) fn unserved(&self) -> usize {
        self.len() - self.ahead_of(Awaits::Cpu)
    }

    /// The earliest end of `queue.wait` among the blocked requests.
    pub(super) fn blocked_until(&self) -> Option<Instant> {
        self.schedule.blocked.first().map(|(at, _)| *at)
    }

    pub(super) fn has_blocked_request(&self, ordinal: u32) -> bool {
        let unblocked = self.waiters.range(..self.ahead_of(Awaits::Blocker));
        unblocked.filter(|waiter| waiter.ticket.ordinal == ordinal).count() < self.length_of(ordinal)
    }

    fn ahead_of(&self, awaits: Awaits) -> usize {
        self.waiters.partition_point(|waiter| waiter.awaits < awaits)
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.waiters.binary_search_by_key(&number, |waiter| waiter.ticket.number).ok()
    }

    fn remove_at(&mut self, index: usize) -> Option<Request> {
        let waiter = self.waiters.remove(index)?;
        self.schedule.remove(&waiter);
        self.lengths.entry(waiter.ticket.ordinal).and_modify(|length| *length -= 1);
        Some(waiter.request)
    }

    #[cfg(test)]
    pub(super) fn check_indexes(&self) {
        assert!(self.waiters.iter().is_sorted_by_key(|waiter| waiter.awaits));
        assert_eq!(self.schedule.checks, self.waiters.iter().map(|waiter| (waiter.check_at, waiter.ticket.number)).collect());
        let blocked = self.waiters.iter().filter(|waiter| waiter.is_blocked());
        assert_eq!(self.schedule.blocked, blocked.map(|waiter| (waiter.deadlines.queue, waiter.ticket.number)).collect());
        assert_eq!(self.lengths.values().sum::<usize>(), self.len());
    }

    #[cfg(test)]
    pub(super) fn classified_at(&self, now: Instant) -> usize {
        self.waiters.iter().filter(|waiter| waiter.classified == now).count()
    }
}

impl Schedule {
    /// A change of the blocker needs no new schedule, because a request near its deadline is checked at every displacement.
    fn insert<Request>(&mut self, waiter: &mut Waiter<Request>, blocker: Blocker) {
        waiter.check_at = waiter.deadline(blocker);
        if waiter.is_blocked() {
            waiter.check_at = waiter.check_at.min(waiter.deadlines.displace);
            self.blocked.insert((waiter.deadlines.queue, waiter.ticket.number));
        }
        self.checks.insert((waiter.check_at, waiter.ticket.number));
    }

    fn remove<Request>(&mut self, waiter: &Waiter<Request>) {
        self.checks.remove(&(waiter.check_at, waiter.ticket.number));
        self.blocked.remove(&(waiter.deadlines.queue, waiter.ticket.number));
    }
}

impl<Request> Waiter<Request> {
    fn is_blocked(&self) -> bool {
        self.awaits == Awaits::Blocker
    }

    fn set_awaits(&mut self, awaits: Awaits, now: Instant) {
        if !self.is_blocked() {
            self.deadlines.queue += now - self.classified;
        }
        if awaits == Awaits::Blocker {
            // A sandbox needs a moment to become free, even for a request that may not wait.
            let earliest = now + limits::REUSE_BLOCKED_MIN;
            self.deadlines.queue = self.deadlines.queue.max(earliest);
            self.deadlines.displace = self.deadlines.displace.max(earliest);
        }
        if awaits == Awaits::Spare {
            self.deadlines.timeout = self.deadlines.spare_timeout;
        }
        self.awaits = awaits;
        self.classified = now;
    }

    fn deadline(&self, blocker: Blocker) -> Instant {
        let Deadlines { arrived, queue, timeout, .. } = self.deadlines;
        match blocker {
            _ if !self.is_blocked() => timeout,
            // The start usually gives up first, and reports what was missing.
            Blocker::Resources => timeout.min(queue + limits::BOOKED_WAIT_MIN + limits::START_PAUSE),
            Blocker::Recycling => timeout.min(queue.max(arrived + limits::REUSE_RECYCLING_WAIT_MIN)),
            Blocker::Vacancy => timeout.min(queue),
        }
    }

    fn refusal(&self, blocker: Blocker, now: Instant) -> Refusal {
        let after = now - self.deadlines.arrived;
        match self.awaits {
            Awaits::Pickup | Awaits::Spare => Refusal::Timeout { after },
            Awaits::Blocker if blocker == Blocker::Resources => Refusal::AwaitsMemory { ordinal: self.ticket.ordinal, after },
            Awaits::Cpu | Awaits::Blocker | Awaits::Classification => Refusal::Busy,
        }
    }
}
