//! The assignment streams of workers. One task follows the state and publishes a table; each stream sends what its worker lacks of it.
//! `control::views::assignment_table` and `sent_assignment` decide.

use std::{sync::Arc, time::Instant};

use api::{limits::KEEP_ALIVE, node::AssignmentPosition, pace::broadcast_window};
use axum::{body::Bytes, response::Response};
use control::views::{
    assignment::AssignmentSources,
    assignment_table::{AssignmentTable, Snapshot},
    sent_assignment::SentAssignment,
};
use futures_util::{StreamExt, stream};
use model::id::NodeId;
use tokio::{
    sync::{Mutex, watch},
    time::{sleep, timeout, timeout_at},
};

use crate::{
    limits::RECOMPUTE_CHEAP,
    remote_workers::CountedStream,
    replica::Replica,
    streams::{self, catch_up_max, json_line, pause_after},
};

pub(crate) struct AssignmentStreams<S> {
    replica: Replica,
    sources: S,
    table: watch::Sender<Snapshot>,
    /// Large parts are built one at a time on a blocking thread, so that they delay no heartbeat.
    builds: Arc<Mutex<()>>,
}

struct StreamReader<S> {
    streams: Arc<AssignmentStreams<S>>,
    node: NodeId,
    table: watch::Receiver<Snapshot>,
    sent: SentAssignment,
    _counted: Option<CountedStream>,
}

impl<S: AssignmentSources + Send + Sync + 'static> AssignmentStreams<S> {
    pub(crate) fn new(replica: Replica, sources: S) -> Self {
        Self { replica, sources, table: watch::Sender::default(), builds: Arc::default() }
    }

    /// Updates the table after state changes, until the process stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut applied = self.replica.consensus.applied_index();
        applied.mark_changed();
        let (mut table, mut is_expensive) = (AssignmentTable::default(), true);
        while let Some(Ok(())) = self.replica.stop.run_until_cancelled(applied.changed()).await {
            let (streams, state) = (self.clone(), self.replica.state());
            let update = move || {
                let begin = Instant::now();
                table.update(&state, &streams.sources);
                (table, begin.elapsed())
            };
            let took;
            (table, took) =
                if is_expensive { tokio::task::spawn_blocking(update).await.expect("an update does not panic") } else { update() };
            is_expensive = took > RECOMPUTE_CHEAP;
            self.table.send_replace(table.snapshot().clone());
            // Every stream wakes for every table.
            let pause = pause_after(took).max(broadcast_window(self.table.receiver_count()));
            if pause > RECOMPUTE_CHEAP {
                sleep(pause).await;
            }
        }
    }

    /// The stream for the worker of `node`, which is at `position`.
    pub(crate) fn stream(self: &Arc<Self>, node: NodeId, position: AssignmentPosition, counted: Option<CountedStream>) -> Response {
        let (sent, table) = (SentAssignment::new(node, position), self.table.subscribe());
        let mut reader = StreamReader { streams: self.clone(), node, table, sent, _counted: counted };
        let (index, wait) = (position.since.unwrap_or_default().0, catch_up_max(self.table.receiver_count()));
        let first = stream::once(async move {
            // After this the worker gets an older assignment than its own, and tries another server.
            let _ = timeout(wait, reader.table.wait_for(|table| table.index().0 >= index)).await;
            reader.table.mark_changed();
            stream::unfold(reader, StreamReader::next)
        });
        streams::with_keep_alives(first.flatten().take_until(self.replica.stop.clone().cancelled_owned()))
    }
}

impl<S: AssignmentSources + Send + Sync + 'static> StreamReader<S> {
    /// The next line; `None` when the process stops.
    async fn next(mut self) -> Option<(Bytes, Self)> {
        // In place of the empty line that would follow a moment later.
        let progress_due = tokio::time::Instant::now() + KEEP_ALIVE * 9 / 10;
        loop {
            if timeout_at(progress_due, self.table.changed()).await.map_or(true, |changed| changed.is_err()) {
                let line = self.sent.progress().map_or_else(|| b"\n".to_vec(), |part| json_line(&part));
                return Some((line.into(), self));
            }
            // This server may lag, or the node was removed. An empty assignment would stop its instances.
            if !self.table.borrow().lists(self.node) {
                continue;
            }
            let line;
            (line, self) = if self.sent.has_more_parts() { self.build_in_turn().await? } else { self.build() };
            if let Some(line) = line {
                return Some((line, self));
            }
        }
    }

    async fn build_in_turn(self) -> Option<(Option<Bytes>, Self)> {
        let turn = self.streams.builds.clone().lock_owned().await;
        let built = tokio::task::spawn_blocking(move || {
            // Also when the worker has left meanwhile.
            let _turn = turn;
            self.build()
        });
        built.await.ok()
    }

    fn build(mut self) -> (Option<Bytes>, Self) {
        let table = self.table.borrow_and_update().clone();
        let was_partial = self.sent.has_more_parts();
        let part = table.lists(self.node).then(|| self.sent.next_part(&table, &self.streams.sources)).flatten();
        // The last of several parts is of an older table.
        if part.is_some() && (was_partial || self.sent.has_more_parts()) {
            self.table.mark_changed();
        }
        (part.map(|part| json_line(&part).into()), self)
    }
}
