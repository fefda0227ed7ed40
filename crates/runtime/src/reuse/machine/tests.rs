//! Drives the machine with random events in a model of its surroundings, and checks its rules after each event.

use std::{collections::BTreeSet, rc::Rc};

use proptest::{collection::vec, prelude::*};

use super::*;
use crate::{error::SandboxError, memory_budget::Shortage};

const TIMEOUT: Duration = Duration::from_secs(30);
const QUEUE_WAIT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// An index selects among the requests or sandboxes to which the event can happen.
#[derive(Debug, Clone, Copy)]
enum Event {
    Arrives(u32),
    Leaves(usize),
    Starts(usize, Start),
    /// A spare has run its top level, a serial sandbox has finished, or a shared sandbox has finished a request and takes others.
    Progresses(usize),
    Crashes(usize),
    Ages(usize),
    Evicts,
    FreesCpu(bool),
    Passes(u64),
}

#[derive(Debug, Clone, Copy)]
enum Start {
    Quickly,
    Slowly,
    WithoutMemory,
    WithoutSlot,
    Broken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Guest {
    Idle,
    Spare,
    /// With this many requests.
    Running(usize),
}

/// Requests are numbered in the order of their arrival.
#[derive(Default)]
struct Model {
    capacity: usize,
    has_free_cpu: bool,
    is_recycling: bool,
    expired: BTreeSet<SandboxId>,
    guests: BTreeMap<SandboxId, Guest>,
    thread: usize,
}

impl Host for Model {
    type Request = usize;
    type Sandbox = SandboxId;
    type Shared = SandboxId;
    type Start = std::rc::Weak<()>;
    type StartGuard = Rc<()>;

    fn is_expired(&self, sandbox: &SandboxId) -> bool {
        self.expired.contains(sandbox)
    }

    fn share(&self, sandbox: &SandboxId, _: Instant) -> Option<SandboxId> {
        (self.capacity > 1).then_some(*sandbox)
    }

    fn room(&self, shared: &SandboxId, _: Instant) -> Room {
        let requests = if let Guest::Running(requests) = self.guests[shared] { requests } else { 0 };
        let is_recycling = self.is_recycling;
        Room { free: if is_recycling { 0 } else { self.capacity - requests }, is_closed: is_recycling, is_recycling }
    }

    fn begin_start(&self) -> Option<(Self::Start, Rc<()>)> {
        self.has_free_cpu.then(Rc::default).map(|guard| (Rc::downgrade(&guard), guard))
    }

    fn thread(&self) -> usize {
        self.thread
    }
}

struct PendingStart {
    id: SandboxId,
    guard: std::rc::Weak<()>,
    until: Instant,
}

struct World {
    machine: Machine<Model>,
    model: Model,
    now: Instant,
    timer: Option<Instant>,
    starts: Vec<PendingStart>,
    arrivals: Vec<(u32, Instant)>,
    tickets: BTreeMap<usize, Ticket>,
    /// A request that was served or cancelled has no refusal.
    outcomes: BTreeMap<usize, Option<Refusal>>,
}

impl World {
    fn new(sandboxes: usize, capacity: usize) -> Self {
        let lends = capacity == 1 && sandboxes > 1;
        let limits = Limits { sandboxes, capacity, queue: 12, queue_wait: QUEUE_WAIT, idle_timeout: IDLE_TIMEOUT, lends };
        let model = Model { capacity, has_free_cpu: true, ..Model::default() };
        let (starts, arrivals) = (Vec::new(), Vec::new());
        Self {
            machine: Machine::new(limits),
            model,
            now: Instant::now(),
            timer: None,
            starts,
            arrivals,
            tickets: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        }
    }

    fn play(&mut self, events: &[Event]) {
        for event in events {
            self.apply(*event);
            self.settle();
        }
    }

    fn apply(&mut self, event: Event) {
        let running: Vec<_> = self.model.guests.iter().filter(|(_, guest)| **guest != Guest::Idle).map(|(id, _)| *id).collect();
        match event {
            Event::Arrives(ordinal) => self.arrive(ordinal),
            Event::Leaves(index) => pick(&self.waiting(), index).into_iter().for_each(|request| self.leave(request)),
            Event::Starts(index, how) if !self.starts.is_empty() => {
                let start = self.starts.remove(index % self.starts.len());
                self.start(start.id, how);
            }
            Event::Starts(..) => {}
            Event::Progresses(index) => pick(&running, index).into_iter().for_each(|id| self.progress(id)),
            Event::Crashes(index) => pick(&running, index).into_iter().for_each(|id| self.drop_sandbox(id)),
            Event::Ages(index) => self.model.expired.extend(pick(&self.model.guests.keys().copied().collect::<Vec<_>>(), index)),
            Event::Evicts => drop(self.machine.evict_oldest()),
            Event::FreesCpu(is_free) => self.model.has_free_cpu = is_free,
            Event::Passes(millis) => self.pass(Duration::from_millis(millis)),
        }
    }

    fn arrive(&mut self, ordinal: u32) {
        let request = self.arrivals.len();
        self.arrivals.push((ordinal, self.now));
        match (self.model.capacity == 1).then(|| self.machine.take_idle(&self.model, ordinal)).flatten() {
            Some(id) => self.serve(request, id),
            None => {
                let deadlines = Deadlines::new(self.now, TIMEOUT, self.machine.limits.queue_wait, Duration::ZERO);
                self.tickets.insert(request, self.machine.enqueue(request, ordinal, deadlines));
            }
        }
    }

    fn leave(&mut self, request: usize) {
        assert_eq!(self.machine.cancel(self.tickets[&request]), Some(request));
        assert_eq!(self.machine.cancel(self.tickets[&request]), None);
        self.record(request, None);
    }

    /// A start may also finish after it was cancelled.
    fn start(&mut self, id: SandboxId, how: Start) {
        let refusal = match how {
            Start::Quickly => {
                self.model.guests.insert(id, Guest::Idle);
                return self.machine.created(&self.model, id, id, self.now);
            }
            Start::Slowly => {
                let is_adopted = self.machine.adopt(id, Phase::Spare(self.model.share(&id, self.now)));
                return self.model.guests.extend(is_adopted.then_some((id, Guest::Spare)));
            }
            Start::WithoutMemory => Refusal::Memory(Shortage::Node),
            Start::WithoutSlot => Refusal::Start(SandboxError::SlotsExhausted { slots: 1 }),
            Start::Broken => Refusal::Start(SandboxError::Exit { code: 1 }),
        };
        self.machine.failed(id, refusal, self.now);
    }

    fn progress(&mut self, id: SandboxId) {
        if self.model.capacity > 1 {
            if self.model.guests[&id] == Guest::Spare {
                self.machine.enters(id, Phase::Shared(id));
            }
            let requests = if let Guest::Running(requests) = self.model.guests[&id] { requests.saturating_sub(1) } else { 0 };
            self.model.guests.insert(id, Guest::Running(requests));
            self.take_requests(id);
        }
        if self.model.capacity == 1 || self.model.guests[&id] == Guest::Running(0) {
            self.model.guests.insert(id, Guest::Idle);
            self.machine.free(&self.model, id, id, self.now);
        }
    }

    fn take_requests(&mut self, id: SandboxId) {
        while self.model.room(&id, self.now).free > 0
            && let Some(request) = self.machine.take_request(id.home)
        {
            self.serve(request, id);
        }
    }

    fn serve(&mut self, request: usize, id: SandboxId) {
        let ordinal = self.arrivals[request].0;
        assert!(self.machine.limits.lends || id.home == ordinal, "only serial sandboxes are lent");
        assert!(self.waiting().iter().all(|other| *other >= request || self.arrivals[*other].0 != ordinal), "no request is overtaken");
        let requests = if let Guest::Running(requests) = self.model.guests[&id] { requests } else { 0 };
        assert!(requests < self.model.capacity);
        self.model.guests.insert(id, Guest::Running(requests + 1));
        self.record(request, None);
    }

    fn record(&mut self, request: usize, outcome: Option<Refusal>) {
        assert!(self.outcomes.insert(request, outcome).is_none(), "a request has one outcome");
    }

    fn drop_sandbox(&mut self, id: SandboxId) {
        assert!(self.model.guests.remove(&id).is_some(), "a sandbox ends once");
        self.machine.ended(id);
    }

    /// The machine runs only when its timer fires, and a start gives up at its deadline.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.timer.into_iter().chain(self.starts.iter().map(|start| start.until)).min().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            if let Some(index) = self.starts.iter().position(|start| start.until <= self.now) {
                let start = self.starts.remove(index);
                start.guard.upgrade().into_iter().for_each(|_| self.start(start.id, Start::WithoutMemory));
            }
            self.machine.expire(self.now);
            self.settle();
            self.timer = self.machine.restart_timer();
        }
        self.now = end;
        assert!(self.waiting().iter().all(|request| self.now < self.arrivals[*request].1 + TIMEOUT), "no request outlasts its timeout");
    }

    fn settle(&mut self) {
        let mut has_ended = false;
        for action in self.machine.settle(&self.model, self.now) {
            match action {
                Action::Grant(request, id) => self.serve(request, id),
                Action::Resume(id, _) => assert_eq!(self.model.guests.insert(id, Guest::Running(0)), Some(Guest::Idle)),
                Action::Start { id, start, until, .. } => self.starts.push(PendingStart { id, guard: start, until }),
                Action::End { sandbox, .. } => {
                    assert_eq!(self.model.guests[&sandbox], Guest::Idle, "only an idle sandbox is ended");
                    self.drop_sandbox(sandbox);
                    has_ended = true;
                }
                Action::Refuse(request, refusal) => self.record(request, Some(refusal)),
                Action::SetTimer { .. } => self.timer = self.machine.advance_timer().or(self.timer),
                Action::Summon(_) | Action::Displace { .. } | Action::CountStartWait => {}
            }
        }
        if has_ended { self.settle() } else { self.check() }
    }

    fn check(&self) {
        let limits = self.machine.limits;
        let starting: Vec<_> = self.starts.iter().filter(|start| start.guard.strong_count() > 0).map(|start| start.id).collect();
        let alive: BTreeSet<_> = self.model.guests.keys().chain(&starting).copied().collect();
        assert_eq!(self.machine.sandboxes().collect::<BTreeSet<_>>(), alive, "no place leaks");
        assert_eq!(self.machine.sandboxes().count(), alive.len());
        self.machine.queues.values().for_each(Queue::check_indexes);
        let waiting = self.waiting();
        assert_eq!(self.machine.queued(), waiting.len(), "no request is lost");
        assert!(waiting.is_empty() || self.timer.is_some_and(|at| at <= self.now + limits::REUSE_CHECK_INTERVAL_MAX));
        for ordinal in 0..3 {
            let is_member = |other| limits.group(other) == limits.group(ordinal);
            let own = alive.iter().filter(|id| id.home == ordinal).count();
            assert!(own <= limits.sandboxes);
            let guests = || self.model.guests.iter().filter(|(id, _)| is_member(id.home)).map(|(_, guest)| *guest);
            let room: usize = guests().map(|guest| if let Guest::Running(requests) = guest { limits.capacity - requests } else { 0 }).sum();
            let unserved = waiting.iter().filter(|request| is_member(self.arrivals[**request].0)).count().saturating_sub(room);
            assert!(unserved == 0 || guests().all(|guest| guest != Guest::Idle), "nothing waits while a sandbox is free");
            let is_stuck = own == 0 && guests().next().is_none() && !starting.iter().any(|id| is_member(id.home));
            let may_start =
                self.model.has_free_cpu && self.machine.paused_until.get(&limits.group(ordinal)).is_none_or(|until| *until <= self.now);
            assert!(unserved == 0 || !is_stuck || !may_start, "a request without any sandbox causes a start");
        }
    }

    fn waiting(&self) -> Vec<usize> {
        (0..self.arrivals.len()).filter(|request| !self.outcomes.contains_key(request)).collect()
    }

    fn refusals(&self) -> Vec<Refusal> {
        self.outcomes.values().flatten().cloned().collect()
    }

    /// Lets all starts succeed and all guests finish.
    fn finish(&mut self) {
        self.play(&[Event::FreesCpu(true)]);
        while !self.waiting().is_empty() || !self.starts.is_empty() || self.model.guests.values().any(|guest| *guest != Guest::Idle) {
            self.play(&[Event::Starts(0, Start::Quickly), Event::Progresses(0), Event::Passes(1)]);
        }
    }
}

fn pick<T: Copy>(items: &[T], index: usize) -> Option<T> {
    items.get(index.checked_rem(items.len())?).copied()
}

fn healthy_event() -> impl Strategy<Value = Event> {
    let start = prop_oneof![Just(Start::Quickly), Just(Start::Slowly)];
    prop_oneof![
        4 => (0..3_u32).prop_map(Event::Arrives),
        3 => (0..8_usize, start).prop_map(|(index, how)| Event::Starts(index, how)),
        3 => (0..8_usize).prop_map(Event::Progresses),
        1 => (0..8_usize).prop_map(Event::Ages),
        1 => Just(Event::Evicts),
        1 => any::<bool>().prop_map(Event::FreesCpu),
        1 => (0..20_u64).prop_map(Event::Passes),
    ]
}

fn any_event() -> impl Strategy<Value = Event> {
    let failure = prop_oneof![Just(Start::WithoutMemory), Just(Start::WithoutSlot), Just(Start::Broken)];
    prop_oneof![
        12 => healthy_event(),
        1 => (0..8_usize).prop_map(Event::Leaves),
        1 => (0..8_usize, failure).prop_map(|(index, how)| Event::Starts(index, how)),
        1 => (0..8_usize).prop_map(Event::Crashes),
        1 => (0..6_000_u64).prop_map(Event::Passes),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn every_request_gets_one_outcome_and_nothing_leaks(sandboxes in 1..4_usize, capacity in 1..4_usize, events in vec(any_event(), 0..80)) {
        let mut world = World::new(sandboxes, capacity);
        world.play(&events);
        world.finish();
        world.play(&[Event::Passes(IDLE_TIMEOUT.as_millis() as u64)]);
        assert_eq!((world.outcomes.len(), world.machine.sandboxes().count(), world.timer), (world.arrivals.len(), 0, None));
    }

    #[test]
    fn a_healthy_program_refuses_nothing(sandboxes in 1..4_usize, capacity in 1..4_usize, events in vec(healthy_event(), 0..80)) {
        let mut world = World::new(sandboxes, capacity);
        world.machine.limits.queue = usize::MAX;
        world.play(&events);
        world.finish();
        assert_eq!(world.refusals(), []);
    }
}

#[test]
fn only_the_time_without_a_prospect_counts_as_queue_time() {
    use Event::{Arrives, FreesCpu, Passes, Starts};
    let occupied = [Arrives(0), Starts(0, Start::Quickly), Arrives(0)];
    let memory = Refusal::Memory(Shortage::Node);
    let timeout = Refusal::Timeout { after: TIMEOUT * 9 / 10 };
    for (events, refused_after_ms, refusal) in [
        (&occupied[..], 5_000, Refusal::Busy),
        (&[Arrives(0)], 5_000, memory.clone()),
        (&[FreesCpu(false), Arrives(0)], 27_000, Refusal::Busy),
        (&[FreesCpu(false), Arrives(0), Passes(8_000), FreesCpu(true)], 5_000, memory),
        (&[Arrives(0), Starts(0, Start::Slowly)], 27_000, timeout),
    ] {
        let mut world = World::new(1, 1);
        world.play(events);
        world.play(&[Passes(refused_after_ms - 1)]);
        assert_eq!(world.refusals(), [], "{events:?}");
        world.play(&[Passes(1)]);
        assert_eq!(world.refusals(), [refusal], "{events:?}");
    }
}

#[test]
fn a_request_that_may_not_wait_outlasts_the_replacement_of_a_sandbox() {
    use Event::{Arrives, Crashes, Passes, Progresses, Starts};
    for (requests, is_recycling, millis, refusals) in [(1, true, 999, 0), (1, true, 1_000, 1), (2, false, 4, 1)] {
        let mut world = World::new(1, 2);
        world.machine.limits.queue_wait = Duration::ZERO;
        world.play(&vec![Arrives(0); requests]);
        world.play(&[Starts(0, Start::Quickly), Progresses(0)]);
        world.model.is_recycling = is_recycling;
        world.play(&[Arrives(0), Passes(millis), Crashes(0)]);
        world.model.is_recycling = false;
        world.finish();
        assert_eq!(world.refusals(), vec![Refusal::Busy; refusals], "{millis} ms");
    }
}

#[test]
fn an_event_leaves_the_rest_of_a_long_queue_alone() {
    use Event::{Arrives, Crashes, Leaves, Passes, Progresses, Starts};
    for capacity in [1, 3] {
        let mut world = World::new(2, capacity);
        world.machine.limits.queue = usize::MAX;
        world.play(&[Arrives(0); 100]);
        let starts = Starts(0, Start::Quickly);
        for event in [starts, starts, Progresses(0), Arrives(0), Leaves(50), Crashes(0), starts] {
            world.play(&[Passes(1), event]);
            assert!(world.machine.queues[&0].classified_at(world.now) <= capacity, "{event:?}");
        }
    }
}

#[test]
fn a_broken_start_costs_only_a_request_that_waited_for_it() {
    use Event::{Arrives, Progresses, Starts};
    let (second_starts, served_by_first) = ([Arrives(0), Starts(0, Start::Quickly), Arrives(0)], [Arrives(0), Progresses(0)]);
    for (events, refusals) in [(second_starts.to_vec(), 1), ([&second_starts[..], &served_by_first].concat(), 0)] {
        let mut world = World::new(2, 1);
        world.play(&events);
        world.play(&[Starts(0, Start::Broken)]);
        world.finish();
        assert_eq!(world.refusals().len(), refusals, "{events:?}");
    }
}

#[test]
fn a_request_prefers_the_last_idle_sandbox_of_its_thread() {
    for (threads, expected) in [(&[2][..], 0), (&[2, 3, 4], 2), (&[1, 2, 1, 3, 4], 2)] {
        let mut world = World::new(8, 1);
        let ids: Vec<_> = threads.iter().map(|_| world.machine.next_id(0)).collect();
        for (id, thread) in ids.iter().zip(threads) {
            world.model.thread = *thread;
            world.machine.free(&world.model, *id, *id, world.now);
        }
        world.model.thread = 1;
        assert_eq!(world.machine.take_idle(&world.model, 0), Some(ids[expected]), "{threads:?}");
    }
}
