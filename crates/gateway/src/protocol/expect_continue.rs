//! Request bodies with `Expect: 100-continue` (RFC 9110, section 10.1.1), which a client sends only after
//! `100 Continue`. Owns when that is sent; must never know which instance reads the body.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::{Arc, Weak, atomic::Ordering},
    task::{Context, Poll},
};

use antidote::Mutex;
use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::{exchange::Exchange, refusal::Refusal};

/// The body, shared by the component that reads it and the layer that returns the response.
#[derive(Debug, Clone)]
pub(crate) struct ExpectContinueBody(Arc<Mutex<ExpectContinueState>>);

#[derive(Debug)]
struct ExpectContinueState {
    body: Incoming,
    /// Records whether `100 Continue` was sent: hyper sends it when the body is first polled.
    exchange: Arc<Exchange>,
    /// The result of the first poll, when that was not the reader's.
    first_frame: Option<Option<Result<Frame<Bytes>, hyper::Error>>>,
}

impl ExpectContinueBody {
    pub(crate) fn new(body: Incoming, exchange: Arc<Exchange>) -> Self {
        exchange.awaits_continue.store(true, Ordering::Relaxed);
        Self(Arc::new(Mutex::new(ExpectContinueState { body, exchange, first_frame: None })))
    }

    pub(crate) fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.0.lock().poll_frame(cx)
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        state.first_frame.is_none() && state.body.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }

    /// Returns the response after `100 Continue` was sent, if the component may still read the body. hyper does not
    /// send it after the response head: a component that responds first and reads later would deadlock with its client.
    pub(crate) fn continue_before<B>(
        self,
        call: impl Future<Output = Result<Response<B>, Refusal>>,
    ) -> impl Future<Output = Result<Response<B>, Refusal>> {
        // A component that responds without reading drops the body, and the client need not send it.
        let body = Arc::downgrade(&self.0);
        async move {
            let response = call.await?;
            let is_error = response.status().is_client_error() || response.status().is_server_error();
            if !is_error && let Some(state) = Weak::upgrade(&body).map(Self) {
                poll_fn(|cx| {
                    state.0.lock().send_continue(cx);
                    Poll::Ready(())
                })
                .await;
                // hyper sends `100 Continue` in its next turn, and takes the response after that.
                tokio::task::yield_now().await;
            }
            Ok(response)
        }
    }
}

impl ExpectContinueState {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.exchange.awaits_continue.store(false, Ordering::Relaxed);
        match self.first_frame.take() {
            Some(frame) => Poll::Ready(frame),
            None => Pin::new(&mut self.body).poll_frame(cx),
        }
    }

    fn send_continue(&mut self, cx: &mut Context<'_>) {
        if self.exchange.awaits_continue.load(Ordering::Relaxed)
            && let Poll::Ready(frame) = self.poll_frame(cx)
        {
            self.first_frame = Some(frame);
        }
    }
}
