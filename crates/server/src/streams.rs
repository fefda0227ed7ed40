//! Streams of JSON lines from the state: app status, events. Sends keep-alives and omits unchanged lines.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use api::{
    limits::KEEP_ALIVE,
    pace::{Pace, broadcast_pause_max},
};
use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header},
    response::Response,
};
use control::views::liveness::pace_of;
use futures_util::{Stream, StreamExt, stream};
use serde::Serialize;
use state::State;
use tokio::{
    sync::watch,
    time::{timeout, timeout_at},
};

use crate::{
    limits::{
        APP_SCAN_CHEAP, APP_SCAN_PAUSE_FACTOR, CATCH_UP_MIN, READING_NODES_PAUSE, RECOMPUTE_CHEAP, RECOMPUTE_PAUSE_FACTOR,
        RECOMPUTE_PAUSE_MAX, STREAM_RECHECK_EVERY, WORKER_KEEP_ALIVE,
    },
    listener::token_slots::NDJSON,
    raft::replica::Replica,
};

/// The next output of a stream.
pub(crate) enum NextLines<L> {
    Lines(Vec<L>),
    /// Lines that may be outdated soon without a change of the state or a report.
    Provisional(Vec<L>),
    /// The last line.
    Last(L),
}

struct LineSource<F> {
    replica: Replica,
    applied: watch::Receiver<u64>,
    reported: Option<watch::Receiver<u64>>,
    produce: F,
    is_provisional: bool,
    ended: bool,
    /// The pause after an expensive evaluation, so that streams do not occupy a whole processor.
    pause: Duration,
}

/// A response that calls `produce` at once and after each change, and sends its lines. `reported` announces reports of workers, for a
/// stream that depends on them.
pub(crate) fn lines<L, F>(replica: Replica, reported: Option<watch::Receiver<u64>>, produce: F) -> Response
where
    L: Serialize + 'static,
    F: FnMut() -> NextLines<L> + Send + 'static,
{
    response(LineSource::new(replica, reported, produce).pieces())
}

/// A response for a worker with `pieces`, and with an empty line whenever they pause.
pub(crate) fn with_keep_alives(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    response(stream::unfold(pieces.boxed(), |mut pieces| async move {
        let piece = timeout(WORKER_KEEP_ALIVE, pieces.next()).await.unwrap_or(Some(Bytes::from_static(b"\n")))?;
        Some((piece, pieces))
    }))
}

/// The pause after a computation that `took` this long, so that repeating it does not occupy a whole processor.
pub(crate) fn pause_after(took: Duration) -> Duration {
    if took > RECOMPUTE_CHEAP { (took * RECOMPUTE_PAUSE_FACTOR).min(RECOMPUTE_PAUSE_MAX) } else { Duration::ZERO }
}

/// The pause of a loop that reads all apps after each change, which `took` this long.
pub(crate) fn app_scan_pause(took: Duration) -> Duration {
    if took > APP_SCAN_CHEAP { (took * APP_SCAN_PAUSE_FACTOR).min(RECOMPUTE_PAUSE_MAX) } else { Duration::ZERO }
}

/// The least pause of a loop that reads the reports of all nodes: in a large cluster one has always changed.
pub(crate) fn reading_nodes_pause(state: &State) -> Duration {
    if pace_of(state) == Pace::Slow { READING_NODES_PAUSE } else { Duration::ZERO }
}

/// Runs `compute`. In a large cluster it may take long, so the other tasks of this thread move to another one.
pub(crate) fn computing<T>(state: &State, compute: impl FnOnce() -> T) -> T {
    if pace_of(state) == Pace::Slow { tokio::task::block_in_place(compute) } else { compute() }
}

/// How long a server with `streams` may need to publish what another one has published.
pub(crate) fn catch_up_max(streams: usize) -> Duration {
    CATCH_UP_MIN + broadcast_pause_max(streams) * 2
}

fn response(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let pieces = pieces.map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::from_stream(pieces));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
    response
}

impl<F> LineSource<F> {
    fn new(replica: Replica, reported: Option<watch::Receiver<u64>>, produce: F) -> Self {
        let mut applied = replica.consensus.applied_index();
        applied.mark_changed();
        Self { replica, applied, reported, produce, is_provisional: false, ended: false, pause: Duration::ZERO }
    }

    fn pieces<L: Serialize>(self) -> impl Stream<Item = Bytes> + Send
    where
        F: FnMut() -> NextLines<L> + Send + 'static,
    {
        stream::unfold(self, |mut source| async move { Some((source.next(KEEP_ALIVE).await?, source)) })
    }

    /// The next lines, or an empty one after `keep_alive`, also when changes arrive that produce nothing.
    async fn next<L: Serialize>(&mut self, keep_alive: Duration) -> Option<Bytes>
    where
        F: FnMut() -> NextLines<L>,
    {
        let deadline = tokio::time::Instant::now() + keep_alive;
        while !self.ended {
            match timeout_at(deadline, self.wait_for_change()).await {
                Ok(false) => return None,
                Ok(true) => {}
                Err(_) => return Some(Bytes::from_static(b"\n")),
            }
            if let Some(lines) = self.produce_lines() {
                return Some(lines);
            }
        }
        None
    }

    /// One call of `produce`; `None` without lines.
    fn produce_lines<L: Serialize>(&mut self) -> Option<Bytes>
    where
        F: FnMut() -> NextLines<L>,
    {
        let begin = Instant::now();
        let next = (self.produce)();
        self.pause = pause_after(begin.elapsed());
        self.is_provisional = matches!(next, NextLines::Provisional(_));
        let lines = match next {
            NextLines::Lines(lines) | NextLines::Provisional(lines) => lines,
            NextLines::Last(line) => {
                self.ended = true;
                vec![line]
            }
        };
        (!lines.is_empty()).then(|| lines.iter().flat_map(json_line).collect())
    }

    /// Waits for a change; `false` when the process stops.
    async fn wait_for_change(&mut self) -> bool {
        if !self.pause.is_zero() {
            tokio::time::sleep(self.pause).await;
        }
        let reported = &mut self.reported;
        let reported = async {
            match reported {
                Some(reported) => reported.changed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.replica.stop.cancelled() => false,
            changed = self.applied.changed() => changed.is_ok(),
            changed = reported => changed.is_ok(),
            () = tokio::time::sleep(STREAM_RECHECK_EVERY), if self.is_provisional => true,
        }
    }
}

pub(crate) fn json_line(line: &impl Serialize) -> Vec<u8> {
    let mut text = serde_json::to_vec(line).expect("wire types have string keys only");
    text.push(b'\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture;

    /// Goal: a client of a busy cluster keeps its stream while what it follows stays the same.
    #[tokio::test(flavor = "multi_thread")]
    async fn sends_keep_alives_while_changes_produce_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        let mut source = LineSource::new(context.replica.clone(), None, || NextLines::<()>::Lines(Vec::new()));
        let piece = fixture::while_writing(&context, source.next(Duration::from_millis(300))).await;
        assert_eq!(piece.expect("the stream goes on"), "\n");
        context.replica.consensus.shutdown().await;
    }
}
