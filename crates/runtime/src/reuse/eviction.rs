//! Finds the longest idle sandbox of all programs, to free its slot or its memory for another program.

use std::sync::{Arc, Weak};

use antidote::Mutex;

use super::pool::SandboxPool;
use crate::node_memory::account::Account;

/// The sandboxes of all programs that reuse them.
#[derive(Default)]
pub(crate) struct IdleSandboxes(Mutex<Vec<(Weak<SandboxPool>, Arc<Account>)>>);

impl IdleSandboxes {
    pub(crate) fn add(&self, pools: Weak<SandboxPool>, account: Arc<Account>) {
        let mut all = self.0.lock();
        all.retain(|(pools, _)| pools.strong_count() > 0);
        all.push((pools, account));
    }

    /// Ends the longest idle sandbox of the components that are `eligible`. False when none is idle.
    pub(crate) fn evict_oldest(&self, eligible: fn(&Account) -> bool) -> bool {
        // Keeps the pools alive until the lock is released: dropping the last reference under it could deadlock.
        let all: Vec<_> = self.0.lock().iter().filter(|(_, account)| eligible(account)).filter_map(|(pools, _)| pools.upgrade()).collect();
        let longest = all.iter().filter_map(|pools| Some((pools.idle_since()?, pools))).min_by_key(|(since, _)| *since);
        longest.is_some_and(|(_, pools)| pools.evict_oldest())
    }
}
