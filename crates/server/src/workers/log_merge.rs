//! Merges the log streams of several workers: stored lines by time, new lines as they arrive. Buffers one line per worker, or the requested
//! tail.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
};

use api::{
    client,
    limits::LINE_BYTES_MAX,
    mesh::LOGS_PATH,
    time::Time,
    v1::{LogEntry, LogQuery, OTHER_NODES},
};
use axum::{
    body::Body,
    http::{HeaderValue, header},
    response::Response,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, future, stream};
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    io::StreamReader,
};

use crate::{
    api_error::ApiError,
    limits::{ABSENT_NAMED_MAX, WORKER_ANSWER_MAX},
    listener::token_slots::NDJSON,
    workers::{
        worker_client::{WorkerClient, WorkerNode},
        worker_selection::SelectedWorkers,
    },
};

type LineStream = futures_util::stream::BoxStream<'static, String>;

/// Queries the `selected` workers until `end`. Those that do not answer get a line of their own, and so do all that were left out together.
///
/// # Errors
/// No worker answers, or the query is invalid.
pub(crate) async fn merge_logs(
    worker_client: &WorkerClient,
    selected: &SelectedWorkers,
    parameters: &LogQuery,
    end: impl Future<Output = ()> + Send + 'static,
) -> Result<Response, ApiError> {
    let query = client::append("", &LogQuery { node: None, all_nodes: false, ..parameters.clone() });
    // Most nodes of a large cluster have no line, and their streams end here.
    let awaits_line = selected.is_large() && !parameters.follow;
    let answers =
        selected.ask(2 * WORKER_ANSWER_MAX, |worker| open(worker_client, worker, query.trim_start_matches('?'), awaits_line)).await;
    let coverage = selected.coverage(answers.iter().map(|answer| matches!(answer, Some(Ok(_)))));
    let mut streams = Vec::new();
    let mut missing = Vec::new();
    let mut first_error = None;
    for (worker, answer) in selected.workers.iter().zip(answers) {
        match answer {
            Some(Ok(lines)) => streams.push(lines),
            Some(Err(error)) => {
                missing.push(absent_entry(&worker.name, error.message()));
                first_error.get_or_insert(error);
            }
            None => missing.push(absent_entry(&worker.name, "no answer in time")),
        }
    }
    if let (true, Some(error)) = (streams.is_empty(), first_error) {
        return Err(error);
    }
    if let Some(coverage) = coverage {
        missing.truncate(ABSENT_NAMED_MAX);
        let reason = format!("these are the lines of {coverage}; `shoal logs` reads others with --node NAME or --all-nodes");
        missing.push(absent_entry(OTHER_NODES, &reason));
    }
    let merged = if parameters.follow { stream::select_all(streams).boxed() } else { merge_by_time(streams, parameters.tail).await };
    let all = stream::iter(missing).chain(merged).take_until(end);
    let bytes = all.map(|line| Ok::<_, std::convert::Infallible>(Bytes::from(line + "\n")));
    let mut response = Response::new(Body::from_stream(bytes));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
    Ok(response)
}

async fn open(worker_client: &WorkerClient, worker: &WorkerNode, query: &str, awaits_line: bool) -> Result<LineStream, ApiError> {
    let mut lines = lines(worker_client.stream(worker, LOGS_PATH, query).await?);
    if !awaits_line {
        return Ok(lines);
    }
    Ok(match lines.next().await {
        Some(first) => stream::iter([first]).chain(lines).boxed(),
        None => stream::empty().boxed(),
    })
}

fn absent_entry(node: &str, reason: &str) -> String {
    let entry = LogEntry::Absent { node: node.to_owned(), reason: reason.to_owned() };
    serde_json::to_string(&entry).expect("wire types have string keys only")
}

/// The lines of one answer. Ends early if the worker closes the connection, for example at a restart.
fn lines(body: Body) -> LineStream {
    let reader = StreamReader::new(body.into_data_stream().map(|piece| piece.map_err(std::io::Error::other)));
    let lines = FramedRead::new(reader, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
    lines.take_while(|line| future::ready(line.is_ok())).filter_map(|line| future::ready(line.ok())).boxed()
}

/// All lines by time, or the last `tail` of them.
async fn merge_by_time(mut streams: Vec<LineStream>, tail: Option<u32>) -> LineStream {
    if streams.len() == 1 {
        return streams.remove(0);
    }
    let mut heads = BinaryHeap::new();
    for (place, stream) in streams.iter_mut().enumerate() {
        heads.extend(next_head(stream, place).await);
    }
    let merged = stream::unfold((heads, streams), |(mut heads, mut streams)| async move {
        let Reverse(Head { place, line, .. }) = heads.pop()?;
        heads.extend(next_head(&mut streams[place], place).await);
        Some((line, (heads, streams)))
    });
    match tail {
        Some(count) => stream::iter(last_lines(merged, count as usize).await).boxed(),
        None => merged.boxed(),
    }
}

/// The next line of a worker. Lines of the same time are in the order of the workers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    at: Option<Time>,
    place: usize,
    line: String,
}

async fn next_head(rest: &mut LineStream, place: usize) -> Option<Reverse<Head>> {
    loop {
        let line = rest.next().await?;
        // Empty lines are keep-alives.
        if !line.is_empty() {
            return Some(Reverse(Head { at: line_time(&line), place, line }));
        }
    }
}

/// The time of a line; lines without one sort first.
fn line_time(line: &str) -> Option<Time> {
    match serde_json::from_str(line).ok()? {
        LogEntry::Line(line) => Some(line.at),
        LogEntry::Access(line) => Some(line.at),
        LogEntry::Dropped { .. } | LogEntry::Absent { .. } => None,
    }
}

async fn last_lines(lines: impl Stream<Item = String>, count: usize) -> VecDeque<String> {
    lines
        .fold(VecDeque::new(), |mut kept, line| {
            kept.push_back(line);
            if kept.len() > count {
                kept.pop_front();
            }
            future::ready(kept)
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn merges_by_time_and_then_by_worker() {
        let line = |second: u32, text: &str| {
            let at = format!("2026-01-01T00:00:0{second}.000Z");
            serde_json::json!({"type": "line", "at": at, "component": "a/web", "revision": 1, "stream": "stdout", "text": text}).to_string()
        };
        let check = async |tail: Option<u32>, expected: &[String]| {
            let workers = [vec![line(2, "z"), String::new(), line(2, "y")], Vec::new(), vec![line(1, "b"), line(2, "a")]];
            let merged = merge_by_time(workers.into_iter().map(|lines| stream::iter(lines).boxed()).collect(), tail).await;
            assert_eq!(merged.collect::<Vec<_>>().await, expected);
        };
        check(None, &[line(1, "b"), line(2, "z"), line(2, "y"), line(2, "a")]).await;
        check(Some(1), &[line(2, "a")]).await;
    }
}
