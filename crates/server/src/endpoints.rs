//! The endpoint stream for workers. One task derives the table and serializes each change once; all streams share the bytes.
//! `control::views::endpoints` decides what the table contains.

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use api::{endpoints::EndpointUpdate, limits::KEEP_ALIVE};
use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header},
    response::Response,
};
use control::views::{app_cache::AppCache, endpoints::EndpointTable, live_reports::LiveReports};
use futures_util::stream;
use model::id::{Index, NodeId};
use tokio::{sync::watch, time::timeout};

use crate::{
    limits::{ENDPOINT_BYTES_KEPT_MAX, ENDPOINTS_EVERY, RECOMPUTE_PAUSE_FACTOR, RECOMPUTE_PAUSE_MAX},
    listener::token_slots::NDJSON,
    metrics::Metrics,
    replica::Replica,
};

/// The endpoint table and its latest changes, serialized.
pub(crate) struct EndpointStreams {
    replica: Replica,
    live: Arc<LiveReports>,
    apps: Arc<AppCache>,
    metrics: Metrics,
    /// Locked during an update and at the start of a stream.
    table: tokio::sync::Mutex<EndpointTable>,
    lines: Mutex<ChangeBuffer>,
    /// Counts updates; wakes the streams.
    updates: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct ChangeBuffer {
    /// The number of the oldest buffered change.
    first: u64,
    changes: VecDeque<Bytes>,
    /// Total size of the buffered changes.
    bytes: usize,
    /// The serialized full table, with the number of the next change and its index.
    full_table: Option<((u64, Index), Bytes)>,
}

impl ChangeBuffer {
    /// The number of the next change.
    fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// The full table after the last change. Reports change it within one index. The index counts too, because a worker rejects a table
    /// with a lower one than another server has sent.
    fn full_table(&mut self, index: Index, serialize: impl FnOnce() -> Bytes) -> Bytes {
        let key = (self.end(), index);
        self.full_table.take_if(|(known, _)| *known != key);
        self.full_table.get_or_insert_with(|| (key, serialize())).1.clone()
    }

    fn push(&mut self, line: Bytes) {
        self.bytes += line.len();
        self.changes.push_back(line);
        while self.bytes > ENDPOINT_BYTES_KEPT_MAX && self.changes.len() > 1 {
            self.bytes -= self.changes.pop_front().map_or(0, |line| line.len());
            self.first += 1;
        }
    }
}

/// The position of one stream.
struct StreamReader {
    streams: Arc<EndpointStreams>,
    node: NodeId,
    updates: watch::Receiver<u64>,
    /// The number of the next change; `None` if the full table comes first.
    next: Option<u64>,
}

impl EndpointStreams {
    pub(crate) fn new(replica: Replica, live: Arc<LiveReports>, apps: Arc<AppCache>, metrics: Metrics) -> Self {
        let updates = watch::Sender::default();
        Self { replica, live, apps, metrics, table: tokio::sync::Mutex::default(), lines: Mutex::default(), updates }
    }

    /// Updates the table after state changes and reports, until the process stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut applied = self.replica.consensus.applied_index();
        let mut reported = self.live.changes();
        applied.mark_changed();
        loop {
            let changed = tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                changed = applied.changed() => changed,
                changed = reported.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            let begin = Instant::now();
            self.refresh().await;
            // Groups the changes of the pause into one line. The pause grows with the cost of an update, so that this does not occupy a
            // whole processor.
            tokio::time::sleep((begin.elapsed() * RECOMPUTE_PAUSE_FACTOR).clamp(ENDPOINTS_EVERY, RECOMPUTE_PAUSE_MAX)).await;
        }
    }

    /// The stream for the worker of `node`.
    pub(crate) fn stream(self: &Arc<Self>, node: NodeId) -> Response {
        let reader = StreamReader { streams: self.clone(), node, updates: self.updates.subscribe(), next: None };
        let lines = stream::unfold(reader, |mut reader| async move {
            let line = match timeout(KEEP_ALIVE, reader.next_line()).await {
                Ok(line) => line?,
                Err(_) => Bytes::from_static(b"\n"),
            };
            Some((Ok::<_, Infallible>(line), reader))
        });
        let mut response = Response::new(Body::from_stream(lines));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
        response
    }

    async fn refresh(&self) {
        let mut table = self.table.lock().await;
        let state = self.replica.state();
        let observed = self.live.observed(&state);
        if let Some(update) = table.update(&state, observed, &self.apps) {
            self.metrics.endpoint_changes.inc();
            self.lines().push(json_line(&update));
        }
        drop(table);
        self.updates.send_modify(|looks| *looks += 1);
    }

    fn lines(&self) -> std::sync::MutexGuard<'_, ChangeBuffer> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The full table and the number of the next change. `None` while the table does not list `node`: this server lags or the node was
    /// removed, and an empty table would stop its traffic.
    async fn full_table(&self, node: NodeId) -> Option<(Bytes, u64)> {
        let table = self.table.lock().await;
        if !table.lists(node) {
            return None;
        }
        let mut lines = self.lines();
        let whole = lines.full_table(table.index(), || json_line(&table.whole()));
        Some((whole, lines.end()))
    }

    /// The change with this number; `None` if it does not exist yet.
    fn change(&self, number: u64) -> Result<Option<Bytes>, ChangeDropped> {
        let lines = self.lines();
        let position = number.checked_sub(lines.first).ok_or(ChangeDropped)?;
        Ok(lines.changes.get(position as usize).cloned())
    }
}

/// The change is not buffered any more; a slow stream starts over with the full table.
struct ChangeDropped;

impl StreamReader {
    /// The next line; `None` when the process stops.
    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            self.updates.borrow_and_update();
            if let Some(line) = self.ready_line().await {
                return Some(line);
            }
            tokio::select! {
                biased;
                () = self.streams.replica.stop.cancelled() => return None,
                changed = self.updates.changed() => changed.ok()?,
            }
        }
    }

    async fn ready_line(&mut self) -> Option<Bytes> {
        if let Some(number) = self.next {
            match self.streams.change(number) {
                Ok(change) => {
                    self.next = Some(number + u64::from(change.is_some()));
                    return change;
                }
                Err(ChangeDropped) => self.next = None,
            }
        }
        let (whole, next) = self.streams.full_table(self.node).await?;
        self.next = Some(next);
        Some(whole)
    }
}

fn json_line(update: &EndpointUpdate) -> Bytes {
    let mut text = serde_json::to_vec(update).expect("wire types have string keys only");
    text.push(b'\n');
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_is_serialized_again_after_a_change_within_one_index() {
        let mut lines = ChangeBuffer::default();
        assert_eq!(lines.full_table(Index(7), || "first".into()), "first");
        assert_eq!(lines.full_table(Index(7), || "needless".into()), "first");
        lines.push("an instance is ready".into());
        assert_eq!(lines.full_table(Index(7), || "changed".into()), "changed");
        assert_eq!(lines.full_table(Index(8), || "newer".into()), "newer");
    }

    #[test]
    fn change_buffer_drops_oldest_above_byte_limit() {
        let mut lines = ChangeBuffer::default();
        let line = |bytes: usize| Bytes::from(vec![b' '; bytes]);
        let kept = |lines: &ChangeBuffer| (lines.first, lines.end());
        lines.push(line(ENDPOINT_BYTES_KEPT_MAX / 2));
        lines.push(line(ENDPOINT_BYTES_KEPT_MAX / 2));
        assert_eq!(kept(&lines), (0, 2));
        lines.push(line(1));
        assert_eq!(kept(&lines), (1, 3));
        lines.push(line(ENDPOINT_BYTES_KEPT_MAX + 1));
        assert_eq!(kept(&lines), (3, 4));
    }
}
