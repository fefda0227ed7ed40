//! Shares a resource of the node among its upstreams, so that slow targets and slow clients leave file descriptors and memory to other apps.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The connections or the buffers of one upstream.
pub struct Budget {
    node: Arc<Semaphore>,
    open: Arc<AtomicUsize>,
}

pub struct Permit {
    _node: OwnedSemaphorePermit,
    open: Arc<AtomicUsize>,
}

impl Budget {
    pub fn new(node: Arc<Semaphore>) -> Self {
        Self { node, open: Arc::default() }
    }

    /// An upstream gets a permit only while it holds fewer than the node has left, which leaves some to other upstreams.
    pub fn try_acquire(&self) -> Option<Permit> {
        if self.open.load(Relaxed) >= self.node.available_permits() {
            return None;
        }
        let node = self.node.clone().try_acquire_owned().ok()?;
        self.open.fetch_add(1, Relaxed);
        Some(Permit { _node: node, open: self.open.clone() })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_takes_at_most_half_of_what_the_others_leave() {
        let node = Arc::new(Semaphore::new(16));
        let budgets = [(); 3].map(|()| Budget::new(node.clone()));
        for _ in 0..2 {
            let held = budgets.each_ref().map(|budget| std::iter::from_fn(|| budget.try_acquire()).collect::<Vec<_>>());
            assert_eq!(held.map(|permits| permits.len()), [8, 4, 2]);
        }
    }
}
