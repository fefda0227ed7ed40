//! A request that waits for a commit or for its client does not occupy the only sandbox of a Volume. The gateway may admit another
//! request for it, which is how requests share a commit.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use crate::instance_memory::InstanceMemory;

/// Counts one request as absent from its sandbox, from [`Self::begin`] until it is dropped.
pub(crate) struct Absence {
    instance: Arc<InstanceMemory>,
    has_begun: AtomicBool,
}

impl Absence {
    pub(crate) fn new(instance: Arc<InstanceMemory>) -> Self {
        Self { instance, has_begun: AtomicBool::new(false) }
    }

    pub(crate) fn begin(&self) {
        if !self.has_begun.swap(true, SeqCst) {
            self.instance.absent_requests.fetch_add(1, SeqCst);
            self.instance.wake_watcher();
        }
    }
}

impl Drop for Absence {
    fn drop(&mut self) {
        self.instance.absent_requests.fetch_sub(u32::from(*self.has_begun.get_mut()), SeqCst);
    }
}
