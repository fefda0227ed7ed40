//! Decides which computing guest gets the next turn: start-time fair queuing between instances, weighted by `resources.cpu`,
//! and a token bucket for each booking. The instances without a booking have one together. Reads no clock.

use std::collections::{BTreeMap, VecDeque};

use crate::limits;

/// What an instance may ask of the processors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) instance: InstanceKey,
    /// Its weight, in thousandths of a processor. Not 0.
    pub(crate) cpu_millis: u32,
    /// The weight is also a guaranteed rate.
    pub(crate) is_booked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InstanceKey {
    /// Unique in this process.
    pub(crate) program: u64,
    pub(crate) ordinal: u32,
}

/// The threads that give a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Of normal priority, for instances that have used less than they booked.
    Booked,
    /// For all others. Of idle priority, unless other programs keep the machine busy.
    Spare,
}

/// Guests that wait for a turn. Those of one instance take turns in order.
pub(crate) struct FairQueue<T> {
    /// Also without guests: an instance must not gain by pausing for a moment.
    accounts: BTreeMap<InstanceKey, Account<T>>,
    /// The instances with guests.
    waiting: Vec<InstanceKey>,
    /// The highest virtual time at which a spare turn began.
    virtual_now: u128,
    /// Of all instances without a booking. Threads of idle priority get nothing while short requests fill the node.
    common: Booking,
}

struct Account<T> {
    claim: Claim,
    guests: VecDeque<T>,
    /// Processor time per weight, of the turns that no booking of its own has paid for.
    virtual_nanos: u128,
    booking: Option<Booking>,
}

/// A rate at normal priority.
#[derive(Debug, Clone, Copy)]
struct Booking {
    cpu_millis: u32,
    /// It pays for what was used up to this time.
    paid_until_nanos: u64,
}

impl<T> FairQueue<T> {
    /// For a machine with that many processors.
    pub(crate) fn new(processors: usize) -> Self {
        let common = Booking::new(limits::COMMON_BOOKING_MILLIS.saturating_mul(processors.try_into().unwrap_or(u32::MAX)));
        Self { accounts: BTreeMap::new(), waiting: Vec::new(), virtual_now: 0, common }
    }

    pub(crate) fn push(&mut self, claim: Claim, guest: T) {
        let booking = claim.is_booked.then(|| Booking::new(claim.cpu_millis));
        let new = || Account { claim, guests: VecDeque::new(), virtual_nanos: 0, booking };
        let account = self.accounts.entry(claim.instance).or_insert_with(new);
        account.virtual_nanos = account.virtual_nanos.max(self.virtual_now.saturating_sub(limits::SHARE_SAVED_NANOS_MAX.into()));
        if account.guests.is_empty() {
            self.waiting.push(claim.instance);
        }
        account.guests.push_back(guest);
    }

    /// The guest whose turn it is in `lane`.
    pub(crate) fn pop(&mut self, lane: Lane, now_nanos: u64) -> Option<T> {
        let rank = |account: &Account<T>| match lane {
            Lane::Booked => (self.booking_of(account).paid_until_nanos, account.virtual_nanos),
            Lane::Spare => (0, account.virtual_nanos),
        };
        let in_lane = self.waiting().enumerate().filter(|(_, account)| self.booking_of(account).lane(now_nanos) == lane);
        let (index, _) = in_lane.min_by_key(|(_, account)| rank(account))?;
        let account = self.accounts.get_mut(&self.waiting[index]).expect("a waiting instance has an account");
        if account.is_shared_turn(lane) {
            self.virtual_now = self.virtual_now.max(account.virtual_nanos);
        }
        let guest = account.guests.pop_front();
        if account.guests.is_empty() {
            self.waiting.remove(index);
        }
        guest
    }

    /// Charges a turn. A spare turn uses up the booking too, so an instance gets the larger of booking and share, not their sum.
    pub(crate) fn charge(&mut self, instance: InstanceKey, lane: Lane, cpu_nanos: u64, now_nanos: u64) {
        let Some(account) = self.accounts.get_mut(&instance) else { return };
        account.booking.as_mut().unwrap_or(&mut self.common).charge(lane, cpu_nanos, now_nanos);
        if account.is_shared_turn(lane) {
            account.virtual_nanos += u128::from(weighted(cpu_nanos, account.claim.cpu_millis));
        }
    }

    pub(crate) fn has_guest(&self, lane: Lane, now_nanos: u64) -> bool {
        self.waiting().any(|account| self.booking_of(account).lane(now_nanos) == lane)
    }

    /// The earliest time at which a waiting guest belongs in the booked lane.
    pub(crate) fn next_booked_nanos(&self) -> Option<u64> {
        self.waiting().map(|account| self.booking_of(account).due_nanos()).min()
    }

    /// Drops all guests.
    pub(crate) fn clear(&mut self) {
        self.accounts.clear();
        self.waiting.clear();
    }

    /// Removes the instances of a program that has ended.
    pub(crate) fn forget(&mut self, program: u64) {
        self.accounts.retain(|instance, _| instance.program != program);
        self.waiting.retain(|instance| instance.program != program);
    }

    fn waiting(&self) -> impl Iterator<Item = &Account<T>> {
        self.waiting.iter().map(|instance| &self.accounts[instance])
    }

    fn booking_of(&self, account: &Account<T>) -> Booking {
        account.booking.unwrap_or(self.common)
    }
}

impl<T> Account<T> {
    /// Whether a turn in `lane` is time that it shares with other instances.
    fn is_shared_turn(&self, lane: Lane) -> bool {
        lane == Lane::Spare || self.booking.is_none()
    }
}

impl Booking {
    fn new(cpu_millis: u32) -> Self {
        Self { cpu_millis, paid_until_nanos: 0 }
    }

    fn charge(&mut self, lane: Lane, cpu_nanos: u64, now_nanos: u64) {
        let paid_until = self.paid_until_nanos.max(now_nanos.saturating_sub(limits::BOOKING_SAVED_NANOS_MAX));
        self.paid_until_nanos = paid_until.saturating_add(weighted(cpu_nanos, self.cpu_millis));
        if lane == Lane::Spare {
            let debt_until = now_nanos.saturating_add(weighted(limits::SPARE_DEBT_NANOS_MAX, self.cpu_millis));
            self.paid_until_nanos = self.paid_until_nanos.min(paid_until.max(debt_until));
        }
    }

    /// When it has saved a whole turn.
    fn due_nanos(self) -> u64 {
        self.paid_until_nanos.saturating_add(weighted(limits::HEAVY_CPU_NANOS, self.cpu_millis))
    }

    fn lane(self, now_nanos: u64) -> Lane {
        if self.due_nanos() <= now_nanos { Lane::Booked } else { Lane::Spare }
    }
}

/// The time in which a rate of `cpu_millis` yields `cpu_nanos`.
fn weighted(cpu_nanos: u64, cpu_millis: u32) -> u64 {
    cpu_nanos.saturating_mul(1_000) / u64::from(cpu_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;
    const BEGIN: u64 = 1_000_000 * MILLI;

    fn claim(program: usize, cpu_millis: u32) -> Claim {
        Claim { instance: InstanceKey { program: program as u64, ordinal: 0 }, cpu_millis, is_booked: cpu_millis > 100 }
    }

    /// Runs endless guests on two processors for `millis` from `begin`, in turns of 1 ms. Requests leave `spare` processors to
    /// threads of idle priority. Returns the turns of each program.
    fn simulate(queue: &mut FairQueue<Claim>, spare: usize, begin: u64, millis: u64) -> BTreeMap<u64, u64> {
        let mut turns = BTreeMap::new();
        for now in (0..millis).map(|step| begin + step * MILLI) {
            let mut running: Vec<_> = (0..2).filter_map(|_| Some((Lane::Booked, queue.pop(Lane::Booked, now)?))).collect();
            running.extend((running.len()..spare).filter_map(|_| Some((Lane::Spare, queue.pop(Lane::Spare, now)?))).collect::<Vec<_>>());
            for (lane, guest) in running {
                *turns.entry(guest.instance.program).or_default() += 1;
                queue.charge(guest.instance, lane, MILLI, now + MILLI);
                queue.push(guest, guest);
            }
        }
        turns
    }

    /// Each instance is `resources.cpu`, its guests, and the thousandths of a processor that it gets once savings are spent.
    fn check(what: &str, spare: usize, instances: &[(u32, usize, u64)]) {
        let mut queue = FairQueue::new(2);
        for (program, (cpu_millis, guests, _)) in instances.iter().enumerate() {
            (0..*guests).for_each(|_| queue.push(claim(program, *cpu_millis), claim(program, *cpu_millis)));
        }
        simulate(&mut queue, spare, BEGIN, 20_000);
        let turns = simulate(&mut queue, spare, BEGIN + 20_000 * MILLI, 10_000);
        for (program, (.., expected)) in instances.iter().enumerate() {
            let got = turns.get(&(program as u64)).map_or(0, |turns| turns / 10);
            assert!(got.abs_diff(*expected) <= 1 + expected / 50, "{what}: {turns:?}");
        }
    }

    #[test]
    fn divides_processors_by_weight_and_keeps_bookings() {
        check("alone", 2, &[(1, 4, 2_000)]);
        check("the number of guests does not count", 2, &[(100, 2, 1_000), (100, 1_000, 1_000)]);
        check("one to three", 2, &[(25, 8, 500), (75, 8, 1_500)]);
        check("one of them booked", 2, &[(100, 8, 500), (300, 8, 1_500)]);
        check("both booked", 2, &[(250, 8, 500), (750, 8, 1_500)]);
        check("a guest uses one processor", 2, &[(100, 8, 1_000), (900, 1, 1_000)]);
        check("requests take all", 0, &[(100, 8, 100), (500, 8, 500), (1_200, 8, 1_200)]);
        check("those without a booking share a twentieth", 0, &[(25, 100, 25), (75, 8, 75)]);
        check("also beside bookings of all processors", 0, &[(100, 8, 95), (1_000, 8, 952), (1_000, 8, 952)]);
        check("requests take half", 1, &[(100, 8, 250), (300, 8, 750)]);
        check("a booking above the share", 2, &[[(1_000, 8, 1_000)].as_slice(), &[(100, 8, 25); 40]].concat());
    }

    #[test]
    fn newcomer_goes_first_and_has_saved_little() {
        let mut queue = FairQueue::new(2);
        (0..100).for_each(|_| queue.push(claim(0, 100), claim(0, 100)));
        simulate(&mut queue, 2, BEGIN, 5_000);
        (0..2).for_each(|_| queue.push(claim(1, 100), claim(1, 100)));
        assert_eq!(simulate(&mut queue, 2, BEGIN + 5_000 * MILLI, 3), [(1, 6)].into());
        let turns = simulate(&mut queue, 2, BEGIN + 5_003 * MILLI, 100);
        assert!(turns[&0] >= 95, "{turns:?}");
    }

    /// A thread of idle priority may stand still with a guest for many seconds.
    #[test]
    fn moderate_use_needs_no_spare_thread() {
        let (mut queue, unbooked) = (FairQueue::new(2), claim(0, 100));
        for now in (0..600).map(|request| BEGIN + request * 100 * MILLI) {
            queue.push(unbooked, unbooked);
            assert_eq!((queue.pop(Lane::Spare, now), queue.pop(Lane::Booked, now)), (None, Some(unbooked)));
            queue.charge(unbooked.instance, Lane::Booked, 10 * MILLI, now + 10 * MILLI);
        }
    }

    #[test]
    fn booking_saves_two_seconds_and_spare_time_leaves_little_debt() {
        let (mut queue, booked) = (FairQueue::new(2), claim(0, 500));
        (0..2).for_each(|_| queue.push(booked, booked));
        assert!(simulate(&mut queue, 0, BEGIN, 2_000)[&0].abs_diff(2_000) <= 3, "one second saved, one accrued");
        simulate(&mut queue, 2, BEGIN + 2_000 * MILLI, 8_000);
        let now = BEGIN + 10_000 * MILLI;
        assert_eq!(queue.next_booked_nanos(), Some(now + 20 * MILLI));
        assert!(queue.has_guest(Lane::Spare, now) && !queue.has_guest(Lane::Booked, now));
        queue.forget(0);
        assert_eq!((queue.next_booked_nanos(), queue.pop(Lane::Spare, now)), (None, None));
    }
}
