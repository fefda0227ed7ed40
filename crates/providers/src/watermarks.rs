//! The highest revision that this server has seen of each bucket and topic. By them it notices a database that has lost data, or went back to a backup.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Shared by all databases of a server: a part keeps its watermark when its URL or its Secret changes.
#[derive(Clone, Default)]
pub struct Watermarks(Arc<Mutex<HashMap<u64, u64>>>);

impl Watermarks {
    /// Records a committed `revision` of `part`, and returns the highest.
    pub(crate) fn raise(&self, part: u64, revision: u64) -> u64 {
        *self.lock().entry(part).and_modify(|highest| *highest = revision.max(*highest)).or_insert(revision)
    }

    pub(crate) fn has(&self, part: u64) -> bool {
        self.lock().contains_key(&part)
    }

    pub(crate) fn forget(&self, part: u64) {
        self.lock().remove(&part);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
