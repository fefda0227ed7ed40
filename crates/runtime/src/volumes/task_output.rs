//! Holds the lines of a task, because `shoal run` shows them to a user who may act on them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::sync::mpsc;
use volume::{Loss, Output, Ticket, Volume};

use crate::{
    limits,
    logs::{LogRecord, LogSource, TaskOutput},
};

pub(crate) struct GatedOutput {
    output: Arc<dyn TaskOutput>,
    volume: Volume,
    /// Bounded by `held_bytes`. `None` ends the delivery.
    lines: mpsc::UnboundedSender<Option<HeldLine>>,
    held_bytes: AtomicUsize,
}

struct HeldLine {
    ticket: Result<Ticket, Loss>,
    line: LogRecord,
    written: Vec<u8>,
    continues: bool,
}

impl GatedOutput {
    /// The future delivers the lines, and ends after [`Self::finish`].
    pub(crate) fn new(output: Arc<dyn TaskOutput>, volume: Volume) -> (Arc<Self>, impl Future<Output = ()>) {
        let (lines, held) = mpsc::unbounded_channel();
        let gated = Arc::new(Self { output, volume, lines, held_bytes: AtomicUsize::new(0) });
        (Arc::clone(&gated), gated.deliver(held))
    }

    pub(crate) fn finish(&self) {
        let _ = self.lines.send(None);
    }

    async fn deliver(self: Arc<Self>, mut lines: mpsc::UnboundedReceiver<Option<HeldLine>>) {
        while let Some(Some(held)) = lines.recv().await {
            let has_passed = match held.ticket {
                Ok(ticket) => self.volume.has_passed(ticket) || self.volume.pass(ticket).await.is_ok(),
                Err(_) => false,
            };
            self.held_bytes.fetch_sub(held.bytes(), Relaxed);
            if has_passed || held.line.stream == LogSource::Host {
                self.output.write(held.line, &held.written, held.continues);
            }
        }
    }
}

impl HeldLine {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.line.text.len() + self.written.len()
    }
}

impl TaskOutput for GatedOutput {
    fn write(&self, line: LogRecord, written: &[u8], continues: bool) {
        let held = HeldLine { ticket: self.volume.ticket(Output::Continuation), line, written: written.to_vec(), continues };
        self.held_bytes.fetch_add(held.bytes(), Relaxed);
        // The task has been cut if nothing receives.
        let _ = self.lines.send(Some(held));
    }

    fn has_room(&self) -> bool {
        self.held_bytes.load(Relaxed) < limits::GATED_BYTES_MAX && self.output.has_room()
    }

    fn waited(&self) -> Duration {
        self.output.waited()
    }
}
