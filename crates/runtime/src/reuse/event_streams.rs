//! Reports requests that wait because event streams occupy every serial sandbox. A stream may never end, unlike other responses.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use http::{HeaderMap, header};

use crate::{capabilities::denial_log::DenialLog, logs::SandboxLog};

/// The event streams of one program.
#[derive(Default)]
pub(crate) struct EventStreams {
    /// The number of open streams, by the ordinal of their instance.
    open: Mutex<BTreeMap<u32, u32>>,
    reports: DenialLog,
}

/// Counts a stream until it is dropped.
pub(crate) struct OpenStream {
    streams: Arc<EventStreams>,
    ordinal: u32,
}

impl EventStreams {
    /// Counts a response of the instance `ordinal`, if it is an event stream.
    pub(crate) fn track(self: &Arc<Self>, ordinal: u32, headers: &HeaderMap) -> Option<OpenStream> {
        const TYPE: &[u8] = b"text/event-stream";
        headers.get(header::CONTENT_TYPE)?.as_bytes().get(..TYPE.len()).filter(|start| start.eq_ignore_ascii_case(TYPE))?;
        *self.open().entry(ordinal).or_default() += 1;
        Some(OpenStream { streams: Arc::clone(self), ordinal })
    }

    /// Called for a request that has found no idle sandbox among the `sandboxes` of its instance.
    pub(super) fn report_wait(&self, ordinal: u32, sandboxes: u32, log: &SandboxLog) {
        if self.count(ordinal) >= sandboxes {
            self.reports.log(log, || {
                let remedy = "raise `reuse.sandboxes`, or serve the streams from another component";
                format!("E0317: requests wait, because event streams occupy every sandbox of the instance ({sandboxes}); {remedy}")
            });
        }
    }

    fn count(&self, ordinal: u32) -> u32 {
        self.open().get(&ordinal).copied().unwrap_or(0)
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u32, u32>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.streams.open().retain(|ordinal, count| {
            *count -= u32::from(*ordinal == self.ordinal);
            *count > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_event_streams_of_the_instance_count() {
        let streams = Arc::new(EventStreams::default());
        let respond = |ordinal, kind: &str| streams.track(ordinal, &HeaderMap::from_iter([(header::CONTENT_TYPE, kind.parse().unwrap())]));
        let first = respond(1, "text/event-stream");
        let _others = [respond(1, "Text/Event-Stream; charset=utf-8"), respond(1, "text/html"), respond(2, "text/event-stream")];
        assert_eq!([1, 2, 3].map(|ordinal| streams.count(ordinal)), [2, 1, 0]);
        drop(first);
        assert_eq!([1, 2, 3].map(|ordinal| streams.count(ordinal)), [1, 1, 0]);
    }
}
