//! Merges a commit index update into the next append request to the same member.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::{AsyncRuntime, OptionalSend, base::BoxStream, raft::AppendEntriesRequest};

use super::types::Types;
use crate::limits::COMMIT_WAIT_MS;

/// Drops a request without entries if another one follows at once, which contains the same information. Otherwise each
/// batch would cost two messages per member, and the next batch would wait for the second.
pub(super) fn coalesce_commits<R, S>(requests: S) -> BoxStream<'static, AppendEntriesRequest<Types<R>>>
where
    R: AsyncRuntime,
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + OptionalSend + Unpin + 'static,
{
    let sent = stream::unfold(Some(requests), |requests| async move {
        let mut requests = requests?;
        let request = requests.next().await?;
        if !request.entries.is_empty() {
            return Some((request, Some(requests)));
        }
        match R::timeout(Duration::from_millis(COMMIT_WAIT_MS), requests.next()).await {
            Ok(Some(next)) => Some((next, Some(requests))),
            // A heartbeat or a probe is sent without delay.
            Ok(None) => Some((request, None)),
            Err(_) => Some((request, Some(requests))),
        }
    });
    Box::pin(sent)
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft_rt_tokio::TokioRuntime;

    use super::*;
    use crate::{
        log::{LogId, Vote},
        raft::types::{to_raft_log_id, to_raft_vote},
    };

    type Request = AppendEntriesRequest<Types<TokioRuntime>>;

    /// A request with the entries after `previous` up to `last` and the commit index `committed`.
    fn request(previous: u64, last: u64, committed: u64) -> Request {
        let id = |index| to_raft_log_id(LogId { term: 1, index });
        let entries = (previous + 1..=last).map(|index| openraft::Entry { log_id: id(index), payload: EntryPayload::Blank });
        let vote = to_raft_vote(Vote { term: 1, committed: true, node: 1 });
        AppendEntriesRequest { vote, prev_log_id: Some(id(previous)), entries: entries.collect(), leader_commit: Some(id(committed)) }
    }

    /// The number of entries and the commit index of each request that is sent.
    async fn sent(requests: impl Stream<Item = Request> + Send + Unpin + 'static, count: usize) -> Vec<(usize, u64)> {
        let summary = |request: Request| (request.entries.len(), request.leader_commit.expect("something is").index);
        coalesce_commits(requests).take(count).map(summary).collect().await
    }

    #[tokio::test]
    async fn merges_commit_index_into_next_entries() {
        let busy = vec![request(4, 7, 4), request(7, 7, 7), request(7, 9, 7), request(9, 9, 9)];
        assert_eq!(sent(stream::iter(busy.clone()), 9).await, [(3, 4), (2, 7), (0, 9)]);
        // The stream stays open without further requests.
        assert_eq!(sent(stream::iter(busy).chain(stream::pending()), 3).await, [(3, 4), (2, 7), (0, 9)]);
    }

    #[tokio::test]
    async fn sends_single_heartbeat() {
        assert_eq!(sent(stream::iter([request(7, 7, 7)]), 9).await, [(0, 7)]);
        assert!(sent(stream::iter([]), 9).await.is_empty());
    }
}
