//! The images of all programs of a node, and their eviction.

use std::sync::{Arc, Weak};

use antidote::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::state::Preload;
use crate::background_pool::BackgroundPool;

pub(crate) struct NodeImages {
    programs: Mutex<Vec<Weak<Preload>>>,
    /// Each image is an open file, however small it is.
    pub(super) count_max: usize,
    /// One permit per CPU, for attempts that no request waits for.
    pub(super) attempt_turns: Semaphore,
    /// Images are built one at a time, since that work is outside the CPU share of any program.
    pub(super) build_turn: tokio::sync::Mutex<()>,
    /// Notified when the obstacle of any program changes.
    pub(crate) changed: Arc<Notify>,
}

impl NodeImages {
    pub(crate) fn new(count_max: usize) -> Self {
        let attempt_turns = Semaphore::new(BackgroundPool::threads());
        Self { programs: Mutex::default(), count_max, attempt_turns, build_turn: tokio::sync::Mutex::default(), changed: Arc::default() }
    }

    pub(crate) fn add(&self, preload: &Arc<Preload>) {
        let mut programs = self.programs.lock();
        programs.retain(|other| other.strong_count() > 0);
        programs.push(Arc::downgrade(preload));
    }

    /// Evicts the least recently used image if there are more than `kept`. Returns whether there were.
    pub(crate) fn evict_beyond(&self, kept: usize) -> bool {
        let programs: Vec<_> = self.programs.lock().iter().filter_map(Weak::upgrade).collect();
        let images: Vec<_> = programs.iter().filter_map(|preload| Some((preload.image_used()?, preload))).collect();
        let oldest = images.iter().min_by_key(|(used, _)| *used).filter(|_| images.len() > kept);
        oldest.inspect(|(_, preload)| preload.evict()).is_some()
    }
}
