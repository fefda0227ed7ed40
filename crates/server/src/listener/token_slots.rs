//! Slots that all API tokens share, for uploads and streams. Limits how many a single token can hold.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use api::v1::ErrorDetail;
use axum::{body::Body, http::header, response::Response};
use futures_util::StreamExt;
use model::{Code, id::TokenId};

use crate::listener::error_response;

/// Content type of JSON lines.
pub const NDJSON: &str = "application/x-ndjson";

/// Content type of server-sent events.
const EVENT_STREAM: &str = "text/event-stream";

/// A token gets no further slot once it holds as many as are free: a single token gets half, and others always find a free one.
#[derive(Debug, Clone)]
pub struct TokenSlots {
    capacity: usize,
    held: Arc<Mutex<BTreeMap<TokenId, usize>>>,
}

/// A slot; released when dropped.
#[derive(Debug)]
pub struct TokenSlot(Option<(TokenSlots, TokenId)>);

impl TokenSlots {
    pub fn new(capacity: usize) -> Self {
        Self { capacity, held: Arc::default() }
    }

    /// Returns a slot if `token` may have another one. Callers without a token are the local owner and not limited.
    pub fn try_acquire(&self, token: Option<TokenId>) -> Option<TokenSlot> {
        let Some(token) = token else { return Some(TokenSlot(None)) };
        let mut held = self.held.lock();
        let free = self.capacity.saturating_sub(held.values().sum());
        if held.get(&token).copied().unwrap_or_default() >= free {
            return None;
        }
        *held.entry(token.clone()).or_default() += 1;
        Some(TokenSlot(Some((self.clone(), token))))
    }

    /// Limits streamed responses: one takes a slot of `token` and ends with `over`, when the token expires. Other responses are returned
    /// unchanged.
    pub fn limit_stream(&self, token: Option<TokenId>, answer: Response, over: impl Future<Output = ()> + Send + 'static) -> Response {
        let is_streamed = answer.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == NDJSON || kind == EVENT_STREAM);
        if token.is_none() || !is_streamed {
            return answer;
        }
        let Some(slot) = self.try_acquire(token) else {
            let message = "this token has too many open watches and log streams";
            let detail = ErrorDetail::new(Code::E0407, message, "close some of them, or use a token for each program");
            return error_response::json_error(error_response::status_of(&detail.code), detail);
        };
        let over = async move {
            over.await;
            drop(slot);
        };
        answer.map(|body| Body::from_stream(body.into_data_stream().take_until(over)))
    }
}

impl Drop for TokenSlot {
    fn drop(&mut self) {
        let Some((slots, token)) = self.0.take() else { return };
        let mut held = slots.held.lock();
        match held.get_mut(&token) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(held.remove(&token)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use axum::http::StatusCode;
    use futures_util::stream;

    use super::*;

    fn token(id: &str) -> Option<TokenId> {
        Some(id.parse().expect("an id"))
    }

    #[test]
    fn token_gets_at_most_the_free_slots() {
        let slots = TokenSlots::new(8);
        let all = |id| std::iter::from_fn(|| slots.try_acquire(token(id))).collect::<Vec<_>>();
        let first = all("a");
        let second = all("b");
        let third = all("c");
        assert_eq!((first.len(), second.len(), third.len()), (4, 2, 1));
        assert!(slots.try_acquire(None).is_some(), "the owner is not counted");
        drop((first, second, third));
        assert_eq!(all("c").len(), 4, "released slots are free again");
    }

    /// A response of `kind` that never ends.
    fn endless_response(kind: &str) -> Response {
        let body = Body::from_stream(stream::pending::<Result<&str, std::io::Error>>());
        Response::builder().header(header::CONTENT_TYPE, kind).body(body).expect("an answer")
    }

    #[tokio::test]
    async fn stream_holds_slot_and_ends_with_token() {
        for kind in [NDJSON, EVENT_STREAM] {
            let slots = TokenSlots::new(2);
            let open = slots.limit_stream(token("a"), endless_response(kind), pending());
            assert_eq!(open.status(), StatusCode::OK);
            let refused = slots.limit_stream(token("a"), endless_response(kind), pending());
            assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE, "{kind}");
            assert_eq!(slots.limit_stream(token("a"), endless_response("application/json"), pending()).status(), StatusCode::OK);
            assert_eq!(slots.limit_stream(None, endless_response(kind), pending()).status(), StatusCode::OK);
            drop(open);
            let over = slots.limit_stream(token("a"), endless_response(kind), ready(()));
            assert_eq!(over.status(), StatusCode::OK, "a closed stream holds no slot");
            assert!(over.into_body().into_data_stream().next().await.is_none());
        }
    }
}
