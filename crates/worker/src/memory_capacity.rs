//! What the sandboxes of this node may hold: all that nothing else uses. It is measured, so buffers, stacks, the compiler, the control plane and
//! other programs of the machine count without being known here.

use std::sync::Arc;

use procfs::MemoryGauge;
use runtime::Runtime;

use crate::limits::MEMORY_READING_EVERY;

/// Sets the capacity of `runtime` now, and at intervals for as long as the future runs.
pub fn follow(gauge: Arc<MemoryGauge>, runtime: Arc<Runtime>) -> impl Future<Output = ()> {
    let measure = move || {
        // What a sandbox releases during the reading must not look like the memory of something else.
        let resident = || runtime.memory().held_bytes.min(gauge.own_bytes().unwrap_or(u64::MAX));
        let (before, spare) = (resident(), gauge.spare_bytes());
        if gauge.total_bytes() > 0 {
            runtime.set_memory_capacity(capacity(gauge.total_bytes(), before.max(resident()), spare.unwrap_or(i64::MAX)));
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

/// At most what the node offers. At least an eighth, since a machine that looks full may have swap, or a cache such as that of ZFS.
fn capacity(total: u64, resident: u64, spare: i64) -> u64 {
    resident.saturating_add_signed(spare).clamp(total / 8, total - total / 10)
}

#[cfg(test)]
mod tests {
    #[test]
    fn sandboxes_get_what_nothing_else_uses() {
        for (resident, spare, expected) in [(0, 850, 850), (600, 250, 850), (600, -50, 550), (0, -50, 125), (600, i64::MAX, 900)] {
            assert_eq!(super::capacity(1_000, resident, spare), expected, "{resident} {spare}");
        }
    }
}
