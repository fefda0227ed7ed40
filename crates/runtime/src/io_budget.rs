//! Keeps I/O-bound guests inline. A large body, an event stream or many calls to a database need more processor time than
//! a light request, but the background pool of a busy machine would stall them. So I/O pays for processor time, within
//! a budget per program.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::limits;

/// The I/O budget of one program. Stored as the time since when it accrues, so no timer has to refill it.
pub(crate) struct IoBudget {
    processors: u64,
    since_nanos: AtomicU64,
}

impl IoBudget {
    /// The budget on a node with `processors` processors.
    pub(crate) fn new(processors: usize) -> Self {
        Self { processors: processors as u64, since_nanos: AtomicU64::new(0) }
    }

    /// Spends budget for a guest that used `owed_nanos`. False when its I/O is not worth the time, or when the budget is
    /// used up.
    pub(crate) fn try_spend(&self, owed_nanos: u64, io: IoUsage, now_nanos: u64) -> bool {
        // A heavy guest moves after its current turn, and its time in the background pool does not affect others.
        let price_nanos = owed_nanos.min(2 * limits::HEAVY_CPU_NANOS);
        io.cpu_allowance_nanos() >= price_nanos && self.try_take(price_nanos, now_nanos)
    }

    /// Takes `price_nanos`, unless less has accrued.
    pub(crate) fn try_take(&self, price_nanos: u64, now_nanos: u64) -> bool {
        let spend = |since_nanos| spend(since_nanos, now_nanos, price_nanos, self.processors);
        self.since_nanos.try_update(Relaxed, Relaxed, spend).is_ok()
    }

    /// Returns a part of what was taken.
    pub(crate) fn refund(&self, nanos: u64) {
        self.since_nanos.fetch_sub(nanos * limits::IO_CPU_DIVISOR / self.processors, Relaxed);
    }
}

/// The I/O of a guest.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct IoUsage {
    /// Transferred between guest and client.
    pub(crate) bytes: u64,
    /// Processor time of the turns that ended in waiting.
    pub(crate) turn_nanos: u64,
}

impl IoUsage {
    /// Processor time that the guest may use for it. Turns count twice: half of the time may go to longer ones.
    pub(crate) fn cpu_allowance_nanos(self) -> u64 {
        self.bytes.saturating_mul(limits::CPU_NANOS_PER_BYTE).saturating_add(2 * self.turn_nanos)
    }
}

/// The new accrual start after spending `price` at `now`; none when too little has accrued. All in nanoseconds.
fn spend(since: u64, now: u64, price: u64, processors: u64) -> Option<u64> {
    let time_to_save = |nanos: u64| nanos * limits::IO_CPU_DIVISOR / processors;
    let since = since.max(now.saturating_sub(time_to_save(limits::IO_BUDGET_NANOS_MAX)));
    let after = since + time_to_save(price);
    (after <= now).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;
    const TURN: u64 = MILLI / 10;

    #[test]
    fn spends_saved_time_once() {
        let begin = 1_000 * MILLI;
        // On two processors, an eighth of the time accrues, at most 32 ms.
        let check = |saved_ms: u64, price_ms: u64, left_ms: Option<u64>| {
            let after = spend(begin, begin + 8 * saved_ms * MILLI, price_ms * MILLI, 2);
            assert_eq!(after.map(|after| saved_ms - (after - begin) / MILLI / 8), left_ms, "{price_ms} of {saved_ms}");
        };
        check(0, 2, None);
        check(1, 2, None);
        check(2, 2, Some(0));
        check(10, 4, Some(6));
        check(32, 32, Some(0));
        check(1_000, 33, None);
        check(1_000, 2, Some(30));
    }

    #[test]
    fn refund_can_be_taken_again() {
        let (budget, now) = (IoBudget::new(2), 1_000 * MILLI);
        assert!(budget.try_take(32 * MILLI, now) && !budget.try_take(MILLI, now));
        budget.refund(MILLI);
        assert!(budget.try_take(MILLI, now) && !budget.try_take(MILLI, now));
    }

    /// Milliseconds that guests run inline within ten seconds. All have a turn of 100 µs with `io` at the same time, and
    /// pause for `pause_micros`.
    fn inline_cpu_millis(guests: usize, io: IoUsage, pause_micros: u64) -> u64 {
        let budget = IoBudget::new(2);
        let mut guests = vec![(0, IoUsage::default()); guests];
        let mut now = 1_000 * MILLI;
        let mut inline = 0;
        while now < 11_000 * MILLI {
            now += TURN + pause_micros * 1_000;
            for (owed, done) in &mut guests {
                inline += if *owed > limits::HEAVY_CPU_NANOS { 0 } else { TURN };
                (*owed, *done) = (*owed + TURN, IoUsage { bytes: done.bytes + io.bytes, turn_nanos: done.turn_nanos + io.turn_nanos });
                if *owed > limits::HEAVY_CPU_NANOS && budget.try_spend(*owed, *done, now) {
                    (*owed, *done) = (0, IoUsage::default());
                }
            }
        }
        inline / MILLI
    }

    #[test]
    fn io_bound_guests_stay_inline_and_heavy_ones_move() {
        let bytes = |bytes| IoUsage { bytes, turn_nanos: 0 };
        let waits = IoUsage { bytes: 0, turn_nanos: TURN };
        assert_eq!(inline_cpu_millis(1, bytes(0), 0), 2, "a loop");
        assert_eq!(inline_cpu_millis(1, bytes(1), 0), 2, "a loop that writes a few bytes");
        assert_eq!(inline_cpu_millis(1, bytes(64 << 10), 900), 1_000, "a download at 64 MB/s");
        assert_eq!(inline_cpu_millis(1, bytes(4 << 10), 900), 1_000, "a slow download in small pieces");
        assert_eq!(inline_cpu_millis(1, waits, 900), 1_000, "a thousand queries per second");
        for (guests, io) in [(1, bytes(64 << 10)), (10, bytes(64 << 10)), (1, waits), (10, waits)] {
            let inline = inline_cpu_millis(guests, io, 0);
            assert!((500..1_250).contains(&inline), "{guests} guests that never pause, with {io:?}: {inline}");
        }
    }
}
