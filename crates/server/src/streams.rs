//! Streams of JSON lines from the state: assignments, app status, events. Sends keep-alives and omits unchanged lines.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use api::limits::KEEP_ALIVE;
use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header},
    response::Response,
};
use futures_util::{Stream, StreamExt, stream};
use serde::Serialize;
use tokio::{
    sync::{Mutex, watch},
    time::{timeout, timeout_at},
};

use crate::{
    limits::{RECOMPUTE_CHEAP, RECOMPUTE_PAUSE_FACTOR, RECOMPUTE_PAUSE_MAX, STREAM_RECHECK_EVERY},
    listener::token_slots::NDJSON,
    replica::Replica,
};

/// The next output of a stream.
pub(crate) enum NextLines<L> {
    Nothing,
    Lines(Vec<L>),
    /// Lines, followed by more as soon as the client has read them.
    More(Vec<L>),
    /// Lines that may be outdated soon without a change of the state or a report.
    Provisional(Vec<L>),
    /// The last line.
    Last(L),
}

/// Runs expensive computations one at a time on a blocking thread, so that they delay no heartbeat. Clones share the queue.
#[derive(Debug, Default, Clone)]
pub(crate) struct BuildQueue(Arc<Mutex<()>>);

impl BuildQueue {
    async fn run<T: Send + 'static>(self, build: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let turn = self.0.lock_owned().await;
        let built = tokio::task::spawn_blocking(move || {
            // Also when the client has left meanwhile.
            let _turn = turn;
            build()
        });
        built.await.ok()
    }
}

struct LineSource<F> {
    replica: Replica,
    applied: watch::Receiver<u64>,
    reported: Option<watch::Receiver<u64>>,
    produce: F,
    has_more: bool,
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

/// As [`lines`], for a stream that begins with expensive lines: `produce` runs in `queue` as long as it returns [`NextLines::More`].
pub(crate) fn lines_after_build<L, F>(replica: Replica, queue: BuildQueue, produce: F) -> Response
where
    L: Serialize + 'static,
    F: FnMut() -> NextLines<L> + Send + 'static,
{
    let stopped = replica.stop.clone().cancelled_owned();
    // Subscribes before the build, so that no change is missed.
    let source = LineSource::new(replica, None, produce);
    let steps = stream::unfold(Some(source), move |source| {
        let queue = queue.clone();
        async move {
            let mut source = source?;
            let (piece, source) = queue.run(move || (source.produce_lines(), source)).await?;
            let built = stream::iter(piece);
            Some(if source.has_more { (built.boxed(), Some(source)) } else { (built.chain(source.pieces()).boxed(), None) })
        }
    });
    // The wait in the queue needs keep-alives too.
    let pieces = stream::unfold(steps.flatten().take_until(stopped).boxed(), |mut pieces| async move {
        let piece = timeout(KEEP_ALIVE, pieces.next()).await.unwrap_or(Some(Bytes::from_static(b"\n")))?;
        Some((piece, pieces))
    });
    response(pieces)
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
        Self { replica, applied, reported, produce, has_more: false, is_provisional: false, ended: false, pause: Duration::ZERO }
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
            if !self.has_more {
                match timeout_at(deadline, self.wait_for_change()).await {
                    Ok(false) => return None,
                    Ok(true) => {}
                    Err(_) => return Some(Bytes::from_static(b"\n")),
                }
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
        self.pause = if begin.elapsed() > RECOMPUTE_CHEAP {
            (begin.elapsed() * RECOMPUTE_PAUSE_FACTOR).min(RECOMPUTE_PAUSE_MAX)
        } else {
            Duration::ZERO
        };
        self.is_provisional = matches!(next, NextLines::Provisional(_));
        self.has_more = matches!(next, NextLines::More(_));
        let lines = match next {
            NextLines::Nothing => Vec::new(),
            NextLines::Lines(lines) | NextLines::More(lines) | NextLines::Provisional(lines) => lines,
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

fn json_line(line: &impl Serialize) -> Vec<u8> {
    let mut text = serde_json::to_vec(line).expect("wire types have string keys only");
    text.push(b'\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_first_lines_wait_in_the_build_queue() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        let queue = BuildQueue::default();
        let mut parts = [NextLines::More(vec![1]), NextLines::Lines(vec![2]), NextLines::Lines(vec![3])].into_iter();
        let response = lines_after_build(context.replica.clone(), queue.clone(), move || parts.next().unwrap_or(NextLines::Nothing));
        let mut pieces = response.into_body().into_data_stream();
        for expected in ["1\n", "2\n"] {
            let other_build = queue.0.lock().await;
            assert!(futures_util::FutureExt::now_or_never(pieces.next()).is_none());
            drop(other_build);
            assert_eq!(pieces.next().await.expect("a piece").expect("no error"), expected);
        }
        let _other_build = queue.0.lock().await;
        assert_eq!(pieces.next().await.expect("a piece").expect("no error"), "3\n");
        context.replica.consensus.shutdown().await;
    }

    /// Goal: the worker of a busy cluster keeps its stream while its own assignment stays the same.
    #[tokio::test(flavor = "multi_thread")]
    async fn sends_keep_alives_while_changes_produce_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        let mut source = LineSource::new(context.replica.clone(), None, || NextLines::<()>::Nothing);
        let piece = fixture::while_writing(&context, source.next(Duration::from_millis(300))).await;
        assert_eq!(piece.expect("the stream goes on"), "\n");
        context.replica.consensus.shutdown().await;
    }
}
