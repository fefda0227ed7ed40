//! Streams of JSON lines from the state: assignments, app status, events. Sends keep-alives and omits unchanged lines.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use api::limits::KEEP_ALIVE;
use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header},
    response::Response,
};
use futures_util::stream;
use serde::Serialize;
use tokio::{sync::watch, time::timeout_at};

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
    L: Serialize,
    F: FnMut() -> NextLines<L> + Send + 'static,
{
    let pieces = stream::unfold(LineSource::new(replica, reported, produce), |mut source| async move {
        let piece = source.next(KEEP_ALIVE).await?;
        Some((Ok::<_, Infallible>(piece), source))
    });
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

    /// The next lines, or an empty one after `keep_alive`, also when changes arrive that produce nothing.
    async fn next<L: Serialize>(&mut self, keep_alive: Duration) -> Option<Bytes>
    where
        F: FnMut() -> NextLines<L>,
    {
        let deadline = tokio::time::Instant::now() + keep_alive;
        while !self.ended {
            if !std::mem::take(&mut self.has_more) {
                match timeout_at(deadline, self.wait_for_change()).await {
                    Ok(false) => return None,
                    Ok(true) => {}
                    Err(_) => return Some(Bytes::from_static(b"\n")),
                }
            }
            let begin = Instant::now();
            let next = (self.produce)();
            self.pause = if begin.elapsed() > RECOMPUTE_CHEAP {
                (begin.elapsed() * RECOMPUTE_PAUSE_FACTOR).min(RECOMPUTE_PAUSE_MAX)
            } else {
                Duration::ZERO
            };
            self.is_provisional = matches!(next, NextLines::Provisional(_));
            let lines = match next {
                NextLines::Nothing => continue,
                NextLines::Lines(lines) | NextLines::Provisional(lines) => lines,
                NextLines::More(lines) => {
                    self.has_more = true;
                    lines
                }
                NextLines::Last(line) => {
                    self.ended = true;
                    vec![line]
                }
            };
            if !lines.is_empty() {
                return Some(lines.iter().flat_map(json_line).collect());
            }
        }
        None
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
