//! The assignment streams of workers. One task follows the state and publishes a table; each stream sends what its worker lacks of it.
//! `control::views::assignment_table` and `sent_assignment` decide.

use std::{sync::Arc, time::Instant};

use api::node::{AssignmentPart, AssignmentPosition, Scope};
use axum::{body::Bytes, response::Response};
use control::views::{
    assignment::AssignmentSources,
    assignment_table::{AssignmentTable, EncodedApp, Snapshot},
    sent_assignment::SentAssignment,
};
use futures_util::{StreamExt, stream};
use model::id::NodeId;
use tokio::{
    sync::watch,
    time::{sleep, timeout, timeout_at},
};

use crate::{
    limits::{RECOMPUTE_CHEAP, WORKER_KEEP_ALIVE},
    raft::replica::Replica,
    streams::{self, catch_up_max, json_line, pause_after},
    workers::{broadcast::Broadcast, build_queue::BuildQueue, remote_workers::CountedStream},
};

pub(crate) struct AssignmentStreams<S> {
    replica: Replica,
    sources: S,
    table: watch::Sender<Snapshot>,
    broadcast: Broadcast,
    builds: BuildQueue,
}

struct StreamReader<S> {
    streams: Arc<AssignmentStreams<S>>,
    node: NodeId,
    news: watch::Receiver<()>,
    sent: SentAssignment,
    _counted: Option<CountedStream>,
}

impl<S: AssignmentSources + Send + Sync + 'static> AssignmentStreams<S> {
    pub(crate) fn new(replica: Replica, sources: S) -> Self {
        Self { replica, sources, table: watch::Sender::default(), broadcast: Broadcast::default(), builds: BuildQueue::start() }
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
                let audience = table.update(&state, &streams.sources);
                (table, audience, begin.elapsed())
            };
            let (audience, took);
            (table, audience, took) =
                if is_expensive { tokio::task::spawn_blocking(update).await.expect("an update does not panic") } else { update() };
            is_expensive = took > RECOMPUTE_CHEAP;
            self.table.send_replace(table.snapshot().clone());
            // Waking all for the change of one would cost a third as much as writing to them.
            let pause = self.broadcast.wake(&audience).await.max(pause_after(took));
            if pause > RECOMPUTE_CHEAP {
                sleep(pause).await;
            }
        }
    }

    /// The stream for the worker of `node`, which is at `position`.
    pub(crate) fn stream(
        self: &Arc<Self>,
        node: NodeId,
        position: AssignmentPosition,
        scope: Scope,
        counted: Option<CountedStream>,
    ) -> Response {
        let (sent, mut news) = (SentAssignment::new(node, position, scope), self.broadcast.subscribe(node, scope));
        news.mark_changed();
        let reader = StreamReader { streams: self.clone(), node, news, sent, _counted: counted };
        let (index, wait) = (position.since.unwrap_or_default().0, catch_up_max(self.broadcast.nodes()));
        let mut table = self.table.subscribe();
        let first = stream::once(async move {
            // After this the worker gets an older assignment than its own, and tries another server.
            let _ = timeout(wait, table.wait_for(|table| table.index().0 >= index)).await;
            stream::unfold(reader, StreamReader::next)
        });
        streams::with_keep_alives(first.flatten().take_until(self.replica.stop.clone().cancelled_owned()))
    }
}

impl<S: AssignmentSources + Send + Sync + 'static> StreamReader<S> {
    /// The next line; `None` when the process stops.
    async fn next(mut self) -> Option<(Bytes, Self)> {
        // In place of the empty line that would follow a moment later.
        let progress_due = tokio::time::Instant::now() + WORKER_KEEP_ALIVE * 9 / 10;
        loop {
            let is_idle = !matches!(timeout_at(progress_due, self.news.changed()).await, Ok(Ok(())));
            let line;
            (line, self) = if self.sent.has_more_parts() { self.build_in_turn().await? } else { self.build() };
            let progress = || is_idle.then(|| self.sent.progress().map_or_else(|| b"\n".to_vec(), |part| json_line(&part)).into());
            if let Some(line) = line.or_else(progress) {
                return Some((line, self));
            }
        }
    }

    async fn build_in_turn(self) -> Option<(Option<Bytes>, Self)> {
        let streams = self.streams.clone();
        streams.builds.run(move || self.build()).await
    }

    fn build(mut self) -> (Option<Bytes>, Self) {
        self.news.mark_unchanged();
        let table = self.streams.table.borrow().clone();
        let was_partial = self.sent.has_more_parts();
        // This server may lag, or the node was removed. An empty assignment would stop its instances.
        let part = table.lists(self.node).then(|| self.sent.next_part(&table, &self.streams.sources)).flatten();
        // The last of several parts is of an older table.
        if part.is_some() && (was_partial || self.sent.has_more_parts()) {
            self.news.mark_changed();
        }
        (part.map(|part| part_line(&part)), self)
    }
}

/// As [`json_line`], in a buffer that need not grow.
fn part_line(part: &AssignmentPart<EncodedApp>) -> Bytes {
    let mut line = Vec::with_capacity(256 + part.apps.iter().map(|app| app.text().len() + 1).sum::<usize>());
    serde_json::to_writer(&mut line, part).expect("an assignment has string keys only");
    line.push(b'\n');
    line.into()
}
