//! What the sandboxes of this node may hold: all that nothing else uses. It is measured, so buffers, stacks, the compiler, the control plane and
//! other programs of the machine count without being known here.

use std::sync::Arc;

use procfs::MemoryGauge;
use runtime::Runtime;

use crate::{
    limits::{MEMORY_READING_EVERY, QUIET_READINGS_MIN},
    programs::engine::Engine,
};

/// Sets the capacity of `runtime` now, and at intervals for as long as the future runs.
pub fn follow(gauge: Arc<MemoryGauge>, runtime: Arc<Runtime>) -> impl Future<Output = ()> {
    let mut estimate = Estimate::new(gauge.total_bytes());
    let mut measure = move || {
        gauge.read_limits();
        estimate.total = gauge.total_bytes();
        // A node books nine tenths of its memory, and Shoal itself needs a part of the last.
        runtime.set_memory_headroom(gauge.margin_bytes() / 4 * 3);
        let mut resident = || {
            // Images are shared memory, which is not among the worker's own bytes.
            let memory = runtime.memory();
            estimate.resident(memory.held_bytes.saturating_sub(memory.image_bytes), gauge.own_bytes()) + memory.image_bytes
        };
        let (before, spare, after) = (resident(), gauge.spare_bytes(), resident());
        if gauge.total_bytes() > 0 {
            runtime.set_memory_capacity(estimate.capacity([before, after], spare.unwrap_or(i64::MAX)));
        }
    };
    measure();
    async move {
        loop {
            tokio::time::sleep(MEMORY_READING_EVERY).await;
            measure();
        }
    }
}

/// Buffers of forwarded requests and of shared sandboxes are charged to no component. Uploads stand still while these fill the node.
pub async fn pause_uploads(gauge: Arc<MemoryGauge>, engine: Arc<impl Engine>, gateway: gateway::Handle) {
    loop {
        let (spare, eighth) = (gauge.spare_bytes().unwrap_or(i64::MAX), gauge.total_bytes() / 8);
        let uncharged = || gauge.own_bytes().unwrap_or(0).saturating_sub(engine.used_memory().unwrap_or(0));
        gateway.set_node_memory(gauge.total_bytes());
        gateway.pause_uploads(spare < 0 && uncharged() > eighth);
        tokio::time::sleep(if spare < eighth.cast_signed() { MEMORY_READING_EVERY / 8 } else { MEMORY_READING_EVERY }).await;
    }
}

/// Turns readings into a capacity that is never more than there is. In bytes.
#[derive(Debug)]
struct Estimate {
    total: u64,
    /// What the worker needed for itself when its sandboxes last held little for some time; none before the first reading.
    worker: Option<u64>,
    /// The number of readings in a row in which they have held little, and the least that it has needed in them.
    quiet: Option<(u32, u64)>,
    capacity: u64,
}

impl Estimate {
    fn new(total: u64) -> Self {
        Self { total, worker: None, quiet: None, capacity: 0 }
    }

    /// How much of what sandboxes have `held` is among the `own` resident bytes of the worker. They may not have touched the rest yet.
    fn resident(&mut self, held: u64, own: Option<u64>) -> u64 {
        let Some(own) = own else { return held };
        // A sandbox releases its memory before its pages are freed, and buffers have peaks.
        let needed = own.saturating_sub(held).min(self.total / 8);
        let (readings, least) = self.quiet.unwrap_or((0, needed));
        self.quiet = (held <= self.total / 64).then_some((readings + 1, least.min(needed)));
        let settled = self.quiet.take_if(|(readings, _)| *readings >= QUIET_READINGS_MIN).map(|(_, least)| least);
        let worker = self.worker.insert(settled.or(self.worker).unwrap_or(needed).min(own));
        held.min(own - *worker)
    }

    /// `spare` was read between the two readings of `resident`, and may belong to either: within that range the capacity stays as it is.
    ///
    /// At most what the node offers. At least an eighth, since a machine that looks full may have swap, or a cache such as that of ZFS.
    fn capacity(&mut self, resident: [u64; 2], spare: i64) -> u64 {
        let [one, other] = resident.map(|bytes| bytes.saturating_add_signed(spare).clamp(self.total / 8, self.total - self.total / 10));
        self.capacity = self.capacity.clamp(one.min(other), one.max(other));
        self.capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sandboxes_get_what_nothing_else_uses() {
        for (resident, spare, expected) in [(0, 850, 850), (600, 250, 850), (600, -50, 550), (0, -50, 125), (600, i64::MAX, 900)] {
            assert_eq!(Estimate::new(1_000).capacity([resident; 2], spare), expected, "{resident} {spare}");
        }
    }

    #[test]
    fn only_a_lasting_need_counts_as_that_of_the_worker() {
        let mut estimate = Estimate::new(1_000);
        estimate.resident(0, Some(20));
        for (quiet_readings, expected) in [(2, 500), (QUIET_READINGS_MIN, 420)] {
            estimate.resident(500, Some(520));
            (0..quiet_readings).for_each(|_| _ = estimate.resident(0, Some(100)));
            assert_eq!(estimate.resident(500, Some(520)), expected);
        }
    }

    /// The worker needs 60 of 1,000, and others and the margin 240.
    #[test]
    fn what_sandboxes_do_never_raises_the_capacity() {
        let mut estimate = Estimate::new(1_000);
        // What sandboxes hold and have touched, before and after the spare memory is read; and what they have touched in between.
        for (readings, touched) in
            [([(0, 0); 2], 0), ([(600, 100); 2], 100), ([(600, 600), (200, 200)], 200), ([(600, 200), (600, 600)], 200)]
        {
            let resident = readings.map(|(held, touched)| estimate.resident(held, Some(60 + touched)));
            assert_eq!(estimate.capacity(resident, 700 - touched), 700, "{readings:?}");
        }
    }
}
