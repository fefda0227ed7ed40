//! The memory that the caches of Volumes borrow. No booking covers it, so they get only what the node can spare, and lose it first.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use antidote::Mutex;
use volume::{Borrower, Volume};

use super::pool::{NodeMemory, Urgency};

#[derive(Default)]
pub(crate) struct VolumeCaches(Mutex<Vec<Borrower>>);

/// Dropping it releases the memory.
struct Loan {
    node: Arc<NodeMemory>,
    bytes: u64,
}

impl VolumeCaches {
    /// Lets the cache of `volume` grow, until all caches together have a quarter of the node.
    pub(crate) fn add(&self, node: &Arc<NodeMemory>, volume: &Volume) {
        let node = Arc::clone(node);
        let borrower = volume.borrow_from(Box::new(move |bytes| {
            let is_within_share = node.volume_caches.borrowed() + bytes <= node.capacity.load(Relaxed) / 4;
            let is_taken = is_within_share && !node.is_short() && node.try_take(&node.volume_caches, bytes, Urgency::Start);
            is_taken.then(|| Box::new(Loan { node: Arc::clone(&node), bytes }) as volume::Loan)
        }));
        let mut borrowers = self.0.lock();
        borrowers.retain(|borrower| !borrower.is_gone());
        borrowers.push(borrower);
    }

    /// Takes one loan back from each cache. False if there is none.
    pub(crate) fn shrink(&self) -> bool {
        self.0.lock().iter().filter(|borrower| borrower.shrink()).count() > 0
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.node.release(&self.node.volume_caches, self.bytes);
    }
}
