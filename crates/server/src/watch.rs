//! Streams object changes as server-sent events, from the ring of changes in the state. `control::views` selects what the caller may read.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use api::v1::{ObjectEvent, Position};
use axum::response::sse::Event;
use control::admission::caller::Caller;
use control::views::watch_events::{self, WatchSelection, next_changes};
use futures_util::{Stream, stream};
use tokio::{sync::watch, time::timeout};

use crate::{clock, context::ServerContext};

#[derive(Debug)]
pub(crate) struct WatchRequest {
    /// The watch ends with the token of the caller.
    pub(crate) caller: Caller,
    pub(crate) selection: WatchSelection,
    /// The position after which the watch begins.
    pub(crate) at: Position,
    /// Time without events after which a bookmark is sent.
    pub(crate) bookmark_after: Duration,
}

/// An open watch.
struct Watcher {
    context: Arc<ServerContext>,
    caller: Caller,
    selection: WatchSelection,
    bookmark_after: Duration,
    applied: watch::Receiver<u64>,
    at: Position,
    /// Events that are not sent yet, in reverse order.
    pending: Vec<ObjectEvent>,
    /// Whether a bookmark was sent since the last wait.
    bookmark_sent: bool,
    ended: bool,
}

/// The events of a watch, until the process stops, the token ends, or the watch is too slow.
pub(crate) fn events(context: &Arc<ServerContext>, watch: WatchRequest) -> impl Stream<Item = ObjectEvent> + use<> {
    let applied = context.replica.consensus.applied_index();
    let WatchRequest { caller, selection, at, bookmark_after } = watch;
    let context = context.clone();
    let pending = Vec::new();
    let watcher = Watcher { context, caller, selection, bookmark_after, applied, at, pending, bookmark_sent: false, ended: false };
    stream::unfold(watcher, |mut watcher| async move {
        let event = watcher.next().await?;
        Some((event, watcher))
    })
}

impl Watcher {
    async fn next(&mut self) -> Option<ObjectEvent> {
        let silent_since = Instant::now();
        loop {
            if let Some(event) = self.pending.pop() {
                return Some(event);
            }
            if self.ended || !self.caller.has_valid_token(&self.context.state(), clock::now()) {
                return None;
            }
            self.applied.mark_unchanged();
            let state = self.context.state();
            match next_changes(&state, self.at, &self.selection) {
                Err(oldest) => {
                    self.ended = true;
                    return Some(ObjectEvent::Compacted { oldest });
                }
                Ok((changes, at)) => {
                    self.at = at;
                    self.pending = if changes.is_empty() { Vec::new() } else { watch_events::events(&self.context.state_view(), &changes) };
                    self.pending.reverse();
                }
            }
            let caught_up = self.at.index >= state.index();
            if self.pending.is_empty() && caught_up && (!self.bookmark_sent || !self.wait_for_change(silent_since).await?) {
                self.bookmark_sent = true;
                return Some(ObjectEvent::Bookmark { at: self.at });
            }
        }
    }

    /// Waits for a change: `false` when a bookmark is due, `None` when the process stops. Changes of other objects do not
    /// delay the bookmark.
    async fn wait_for_change(&mut self, silent_since: Instant) -> Option<bool> {
        let Some(left) = self.bookmark_after.checked_sub(silent_since.elapsed()) else { return Some(false) };
        let changed = tokio::select! {
            biased;
            () = self.context.replica.stop.cancelled() => return None,
            changed = timeout(left, self.applied.changed()) => changed,
        };
        match changed {
            Ok(Ok(())) => Some(true),
            Ok(Err(_)) => None,
            Err(_) => Some(false),
        }
    }
}

pub(crate) fn server_sent_event(event: &ObjectEvent) -> Result<Event, Infallible> {
    let (name, id) = match event {
        ObjectEvent::Added(change) => ("added", Some(change.at)),
        ObjectEvent::Modified(change) => ("modified", Some(change.at)),
        ObjectEvent::Deleted(change) => ("deleted", Some(change.at)),
        ObjectEvent::Bookmark { at } => ("bookmark", Some(*at)),
        ObjectEvent::Compacted { .. } => ("compacted", None),
    };
    let data = serde_json::to_string(event).expect("wire types have string keys only");
    let sent = Event::default().event(name).data(data);
    Ok(match id {
        Some(id) => sent.id(id.to_string()),
        None => sent,
    })
}
