//! The state that producers share with the writer thread: queues and counters of dropped lines.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use antidote::Mutex;
use model::id::ComponentId;

use crate::{
    access_queue::AccessQueue,
    config::LogConfig,
    export_queue::ExportQueue,
    file_key::{FileKey, LogKind},
    guest_queue::GuestQueues,
    limits::EXPORT_BYTES_MAX,
};

/// The directory of the export queues. Not a valid namespace, because names have no underscore.
const EXPORT_DIRECTORY: &str = "_export";

#[derive(Debug)]
pub(crate) struct Shared {
    /// The writer sleeps until it is woken. A busy writer polls instead.
    pub(crate) writer_asleep: AtomicBool,
    /// The store was dropped.
    pub(crate) ended: AtomicBool,
    pub(crate) access_queue: AccessQueue,
    pub(crate) guest_queues: GuestQueues,
    pub(crate) lines_dropped: AtomicU64,
    /// Dropped access lines since the last report, by component. Locked only when the queue is full.
    access_unreported: Mutex<BTreeMap<Option<ComponentId>, u64>>,
    pub(crate) access_dropped: AtomicU64,
    /// One queue per kind, so that a flood of requests cannot displace the output of guests.
    pub(crate) export_queues: BTreeMap<LogKind, Arc<ExportQueue>>,
}

impl Shared {
    pub(crate) fn new(config: &LogConfig) -> Self {
        let open = |kind: LogKind| ExportQueue::open(config.directory.join(EXPORT_DIRECTORY).join(kind.as_str()), EXPORT_BYTES_MAX);
        Self {
            writer_asleep: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            access_queue: AccessQueue::default(),
            guest_queues: GuestQueues::new(config.rate),
            lines_dropped: AtomicU64::new(0),
            access_unreported: Mutex::default(),
            access_dropped: AtomicU64::new(0),
            export_queues: config.exported.iter().map(|&kind| (kind, Arc::new(open(kind)))).collect(),
        }
    }

    /// Counts lines that were queued but could not be written.
    pub(crate) fn count_lost(&self, (component, kind): &FileKey, lines: u64) {
        match (component, kind) {
            (Some(component), LogKind::Lines) => {
                self.lines_dropped.fetch_add(lines, Ordering::Relaxed);
                self.guest_queues.count_lost(component);
            }
            _ => self.count_lost_access(component.clone(), lines),
        }
    }

    pub(crate) fn count_lost_access(&self, component: Option<ComponentId>, lines: u64) {
        self.access_dropped.fetch_add(lines, Ordering::Relaxed);
        *self.access_unreported.lock().entry(component).or_default() += lines;
    }

    pub(crate) fn take_access_unreported(&self) -> BTreeMap<Option<ComponentId>, u64> {
        std::mem::take(&mut self.access_unreported.lock())
    }
}
