//! The highest revision that this server has seen of each bucket and topic. By them it notices a database that has lost data, or went back to a backup.

use std::{collections::HashMap, sync::Arc};

use antidote::Mutex;

/// The origin and the id.
type PartKey = ([u8; 16], u64);

/// Shared by all databases of a server: a part keeps its watermark when its URL or its Secret changes.
#[derive(Clone, Default)]
pub struct Watermarks(Arc<Mutex<HashMap<PartKey, u64>>>);

impl Watermarks {
    /// Records a committed `revision` of `part`, and returns the highest.
    pub(crate) fn raise(&self, part: PartKey, revision: u64) -> u64 {
        *self.0.lock().entry(part).and_modify(|highest| *highest = revision.max(*highest)).or_insert(revision)
    }

    pub(crate) fn has(&self, part: PartKey) -> bool {
        self.0.lock().contains_key(&part)
    }

    pub(crate) fn forget(&self, part: PartKey) {
        self.0.lock().remove(&part);
    }
}
