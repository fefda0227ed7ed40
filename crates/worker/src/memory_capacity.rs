//! What the sandboxes of this node may hold: all that nothing else uses. It is measured, so buffers, stacks, the compiler, the control plane and
//! other programs of the machine count without being known here.

use std::sync::Arc;

use procfs::MemoryGauge;
use runtime::Runtime;

use crate::{limits::MEMORY_READING_EVERY, programs::engine::Engine};

/// Sets the capacity of `runtime` now, and at intervals for as long as the future runs.
pub fn follow(gauge: Arc<MemoryGauge>, runtime: Arc<Runtime>) -> impl Future<Output = ()> {
    // A node books nine tenths of its memory, and Shoal itself needs a part of the last.
    runtime.set_memory_headroom(gauge.margin_bytes() / 4 * 3);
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

/// Buffers of forwarded requests and of shared sandboxes are charged to no component. Uploads stand still while these fill the node.
pub async fn pause_uploads(gauge: Arc<MemoryGauge>, engine: Arc<impl Engine>, gateway: gateway::Handle) {
    loop {
        let (spare, eighth) = (gauge.spare_bytes().unwrap_or(i64::MAX), gauge.total_bytes() / 8);
        let uncharged = || gauge.own_bytes().unwrap_or(0).saturating_sub(engine.used_memory().unwrap_or(0));
        gateway.pause_uploads(spare < 0 && uncharged() > eighth);
        tokio::time::sleep(if spare < eighth.cast_signed() { MEMORY_READING_EVERY / 8 } else { MEMORY_READING_EVERY }).await;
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
