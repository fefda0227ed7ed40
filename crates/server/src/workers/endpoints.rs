//! The endpoint stream for workers. One task derives the table and serializes each change once; all streams of workers with ingress share the bytes.
//!
//! `control::views::endpoints` decides what the table contains.

use std::{collections::VecDeque, sync::Arc, time::Instant};

use antidote::{Mutex, MutexGuard};
use api::{endpoints::EndpointUpdate, node::Scope};
use axum::{body::Bytes, response::Response};
use control::views::{
    app_cache::AppCache, endpoints::EndpointTable, live_reports::LiveReports, liveness::pace_of, scope::Audience,
    sent_endpoints::SentEndpoints,
};
use futures_util::stream;
use model::id::{Index, NodeId};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    limits::{ENDPOINT_BYTES_KEPT_MIN, ENDPOINT_BYTES_KEPT_PER_ENTRY, ENDPOINTS_EVERY},
    metrics::Metrics,
    raft::replica::Replica,
    streams::{self, catch_up_max, computing, json_line, pause_after, reading_nodes_pause},
    workers::broadcast::Broadcast,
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
    /// The changes of nodes alone, for workers without ingress.
    node_lines: Mutex<ChangeBuffer>,
    broadcast: Broadcast,
    /// Of the table.
    index: watch::Sender<Index>,
}

type FirstLineKey = (u64, Index, Option<Index>);

#[derive(Debug, Default)]
struct ChangeBuffer {
    /// The number of the oldest buffered change.
    first: u64,
    changes: VecDeque<Bytes>,
    /// Total size of the buffered changes.
    bytes: usize,
    /// The serialized full table and the last line that has resumed a stream, each with the number of the next change and its indexes.
    first_lines: [Option<(FirstLineKey, Bytes)>; 2],
}

impl ChangeBuffer {
    /// The number of the next change.
    fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// The first line of a stream after the last change. Reports change it within one index. The index counts too, because a worker rejects
    /// a table with a lower one than another server has sent. The workers of a lost server all come with the same `since`.
    fn first_line(&mut self, index: Index, since: Option<Index>, serialize: impl FnOnce() -> Bytes) -> Bytes {
        let key = (self.end(), index, since);
        let cached = &mut self.first_lines[usize::from(since.is_some())];
        cached.take_if(|(known, _)| *known != key);
        cached.get_or_insert_with(|| (key, serialize())).1.clone()
    }

    /// The change with this number; `None` if it does not exist yet.
    fn change(&self, number: u64) -> Result<Option<Bytes>, ChangeDropped> {
        Ok(self.changes.get(number.checked_sub(self.first).ok_or(ChangeDropped)? as usize).cloned())
    }

    fn push(&mut self, line: Bytes, bytes_max: usize) {
        self.bytes += line.len();
        self.changes.push_back(line);
        while self.bytes > bytes_max && self.changes.len() > 1 {
            self.bytes -= self.changes.pop_front().map_or(0, |line| line.len());
            self.first += 1;
        }
    }
}

/// The position of one stream.
struct StreamReader {
    streams: Arc<EndpointStreams>,
    node: NodeId,
    /// The index of the worker's table, until the first line.
    since: Option<Index>,
    updates: watch::Receiver<()>,
    /// The number of the next change; `None` if the full table comes first.
    next: Option<u64>,
    /// For a worker without ingress. `next` then counts the changes of nodes.
    components: Option<SentEndpoints>,
}

impl EndpointStreams {
    pub(crate) fn new(replica: Replica, live: Arc<LiveReports>, apps: Arc<AppCache>, metrics: Metrics) -> Self {
        Self {
            replica,
            live,
            apps,
            metrics,
            table: tokio::sync::Mutex::default(),
            lines: Mutex::default(),
            node_lines: Mutex::default(),
            broadcast: Broadcast::default(),
            index: watch::Sender::default(),
        }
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
            let audience = self.refresh().await;
            // Groups the changes of the pause into one line.
            let pause = pause_after(begin.elapsed()).max(ENDPOINTS_EVERY).max(reading_nodes_pause(&self.replica.state()));
            sleep(self.broadcast.wake(&audience).await.max(pause)).await;
        }
    }

    /// The stream for the worker of `node`, which has the table of the index `since`.
    pub(crate) fn stream(self: &Arc<Self>, node: NodeId, since: Option<Index>, scope: Scope) -> Response {
        let reader = StreamReader {
            streams: self.clone(),
            node,
            since,
            updates: self.broadcast.subscribe(node, scope),
            next: None,
            components: (scope == Scope::Own).then(SentEndpoints::default),
        };
        streams::with_keep_alives(stream::unfold(reader, |mut reader| async move { Some((reader.next_line().await?, reader)) }))
    }

    async fn refresh(&self) -> Audience {
        let mut table = self.table.lock().await;
        let state = self.replica.state();
        self.apps.set_pace(pace_of(&state));
        let observed = self.live.observed(&state);
        let (update, audience) = computing(&state, || table.update(&state, observed, &self.apps));
        if let Some(update) = update {
            self.metrics.endpoint_changes.inc();
            let bytes_max = ENDPOINT_BYTES_KEPT_MIN.max(table.entries() * ENDPOINT_BYTES_KEPT_PER_ENTRY);
            self.lines().push(json_line(&update).into(), bytes_max);
            if !update.nodes.is_empty() || !update.removed_nodes.is_empty() {
                let of_nodes = EndpointUpdate { components: Vec::new(), removed_components: Vec::new(), ..update };
                self.node_lines.lock().push(json_line(&of_nodes).into(), bytes_max);
            }
        }
        self.index.send_replace(table.index());
        audience
    }

    fn lines(&self) -> MutexGuard<'_, ChangeBuffer> {
        self.lines.lock()
    }

    /// The table, once it has reached `since`. `None` while it does not list `node`: this server lags or the node was removed, and an
    /// empty table would stop its traffic.
    async fn table_for(&self, node: NodeId, since: Option<Index>) -> Option<tokio::sync::MutexGuard<'_, EndpointTable>> {
        if let Some(since) = since {
            // After this the worker gets an older table than its own, and tries another server.
            let _ = timeout(catch_up_max(self.broadcast.nodes()), self.index.subscribe().wait_for(|index| *index >= since)).await;
        }
        Some(self.table.lock().await).filter(|table| table.lists(node))
    }

    /// The full table, or what has changed `since`, and the number of the next change.
    async fn first_line(&self, node: NodeId, since: Option<Index>) -> Option<(Bytes, u64)> {
        let table = self.table_for(node, since).await?;
        let mut lines = self.lines();
        let line = match since.filter(|since| table.has_changes_since(*since)) {
            Some(since) => lines.first_line(table.index(), Some(since), || json_line(&table.since(since)).into()),
            None => lines.first_line(table.index(), None, || json_line(&table.whole()).into()),
        };
        Some((line, lines.end()))
    }
}

/// The change is not buffered any more; a slow stream starts over with the full table.
struct ChangeDropped;

impl StreamReader {
    /// The next line; `None` when the process stops.
    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            self.updates.borrow_and_update();
            if let Some(line) = if self.components.is_some() { self.own_line().await } else { self.shared_line().await } {
                return Some(line);
            }
            tokio::select! {
                biased;
                () = self.streams.replica.stop.cancelled() => return None,
                changed = self.updates.changed() => changed.ok()?,
            }
        }
    }

    /// The changes of nodes come first, because the index of a line never decreases.
    async fn own_line(&mut self) -> Option<Bytes> {
        let table = self.streams.table_for(self.node, self.since).await?;
        let mut lines = self.streams.node_lines.lock();
        match self.next.map(|number| (number, lines.change(number))) {
            Some((number, Ok(Some(change)))) => {
                self.next = Some(number + 1);
                Some(change)
            }
            Some((_, Ok(None))) => Some(json_line(&self.components.as_mut()?.next_update(&table, self.node)?).into()),
            Some((_, Err(ChangeDropped))) | None => {
                let since = self.since.take().filter(|since| table.has_changes_since(*since));
                self.next = Some(lines.end());
                Some(lines.first_line(table.index(), since, || json_line(&table.nodes_since(since)).into()))
            }
        }
    }

    async fn shared_line(&mut self) -> Option<Bytes> {
        if let Some(number) = self.next {
            let change = self.streams.lines().change(number);
            match change {
                Ok(change) => {
                    self.next = Some(number + u64::from(change.is_some()));
                    return change;
                }
                Err(ChangeDropped) => self.next = None,
            }
        }
        let (line, next) = self.streams.first_line(self.node, self.since).await?;
        (self.next, self.since) = (Some(next), None);
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_is_serialized_again_after_a_change_within_one_index() {
        let mut lines = ChangeBuffer::default();
        assert_eq!(lines.first_line(Index(7), None, || "first".into()), "first");
        assert_eq!(lines.first_line(Index(7), None, || "needless".into()), "first");
        lines.push("an instance is ready".into(), 100);
        assert_eq!(lines.first_line(Index(7), None, || "changed".into()), "changed");
        assert_eq!(lines.first_line(Index(8), None, || "newer".into()), "newer");
    }

    #[test]
    fn change_buffer_drops_oldest_above_byte_limit() {
        let mut lines = ChangeBuffer::default();
        let line = |bytes: usize| Bytes::from(vec![b' '; bytes]);
        let kept = |lines: &ChangeBuffer| (lines.first, lines.end());
        lines.push(line(50), 100);
        lines.push(line(50), 100);
        assert_eq!(kept(&lines), (0, 2));
        lines.push(line(1), 100);
        assert_eq!(kept(&lines), (1, 3));
        lines.push(line(101), 100);
        assert_eq!(kept(&lines), (3, 4));
    }
}
