//! Reports event streams that occupy every serial sandbox of an instance. A stream may never end, unlike other responses.
//! The requests that it delays wait in the gateway, so they cannot trigger the report.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use http::{HeaderMap, header};
use tokio::task::AbortHandle;

use crate::{capabilities::denial_log::DenialLog, limits, logs::SandboxLog};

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
    report: Option<AbortHandle>,
}

impl EventStreams {
    /// Counts a response of the instance `ordinal`, if it is an event stream.
    pub(crate) fn track(self: &Arc<Self>, ordinal: u32, headers: &HeaderMap) -> Option<OpenStream> {
        const TYPE: &[u8] = b"text/event-stream";
        headers.get(header::CONTENT_TYPE)?.as_bytes().get(..TYPE.len()).filter(|start| start.eq_ignore_ascii_case(TYPE))?;
        *self.open.lock().entry(ordinal).or_default() += 1;
        Some(OpenStream { streams: Arc::clone(self), ordinal, report: None })
    }

    fn count(&self, ordinal: u32) -> u32 {
        self.open.lock().get(&ordinal).copied().unwrap_or(0)
    }
}

impl OpenStream {
    /// Logs E0317 if this stream lasts, and the instance then has a stream in each of its `sandboxes`.
    pub(crate) fn watched(mut self, sandboxes: u32, log: SandboxLog) -> Self {
        let (streams, ordinal) = (Arc::clone(&self.streams), self.ordinal);
        let report = async move {
            tokio::time::sleep(limits::EVENT_STREAM_UNREPORTED_MAX).await;
            if streams.count(ordinal) >= sandboxes {
                let text = || format!("E0317: event streams occupy every sandbox of the instance ({sandboxes}), so other requests wait");
                streams.reports.log(&log, text);
            }
        };
        self.report = Some(tokio::spawn(report).abort_handle());
        self
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.report.iter().for_each(AbortHandle::abort);
        self.streams.open.lock().retain(|ordinal, count| {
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
