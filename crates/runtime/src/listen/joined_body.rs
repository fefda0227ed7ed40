//! Joins the small chunks of an HTTP/1.1 response. hyper decodes a chunk only after the previous chunk has been taken, so each row of
//! an export would cost a switch of tasks and a write to the client. The task of the connection therefore takes them itself. No chunk
//! waits for a later chunk.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};

use antidote::Mutex;
use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame};
use wasmtime_wasi_http::{Error, WasiBody};

use super::{limits::JOINED_BYTES_MAX, pipe::remember};

/// Knows the current response of one connection, and does not keep it open.
#[derive(Clone, Default)]
pub(super) struct Joiner(Arc<Mutex<Weak<Mutex<State>>>>);

struct JoinedBody(Arc<Mutex<State>>);

struct State {
    source: WasiBody,
    joined: BytesMut,
    /// What follows `joined`: a large chunk, the trailers, an error or the end.
    next: Poll<Option<Result<Frame<Bytes>, Error>>>,
    reader: Option<Waker>,
}

impl Joiner {
    pub(super) fn join(&self, source: WasiBody) -> WasiBody {
        let state = Arc::new(Mutex::new(State { source, joined: BytesMut::new(), next: Poll::Pending, reader: None }));
        *self.0.lock() = Arc::downgrade(&state);
        WasiBody::new(JoinedBody(state))
    }

    /// Whether it has taken a small chunk, so that the connection can decode another.
    pub(super) fn read_ahead(&self) -> bool {
        let state = self.0.lock().upgrade();
        state.is_some_and(|state| state.lock().read_ahead())
    }
}

impl State {
    /// The source always wakes the reader, whoever polls it.
    fn read_ahead(&mut self) -> bool {
        let (before, mut context) = (self.joined.len(), Context::from_waker(self.reader.as_ref().unwrap_or(Waker::noop())));
        while self.next.is_pending() && self.joined.len() < JOINED_BYTES_MAX {
            let polled = Pin::new(&mut self.source).poll_frame(&mut context);
            let data = if let Poll::Ready(Some(Ok(frame))) = &polled { frame.data_ref() } else { None };
            let Some(small) = data.filter(|data| data.len() < JOINED_BYTES_MAX / 4) else {
                self.next = polled;
                break;
            };
            self.joined.extend_from_slice(small);
        }
        self.joined.len() > before
    }
}

impl Body for JoinedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let mut state = self.0.lock();
        remember(&mut state.reader, context.waker());
        state.read_ahead();
        if state.joined.is_empty() {
            std::mem::replace(&mut state.next, Poll::Pending)
        } else {
            Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut state.joined).freeze()))))
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn small_chunks_are_joined_within_a_limit_and_nothing_is_held_back_or_reordered() {
        let (sender, mut chunks) = mpsc::channel(1);
        let joiner = Joiner::default();
        let mut body = joiner.join(StreamBody::new(stream::poll_fn(move |context| chunks.poll_recv(context))).boxed_unsync());
        let offer = |frame| sender.try_send(frame).is_ok() && joiner.read_ahead();
        let chunk = |bytes| Ok(Frame::data(Bytes::from(vec![0; bytes])));
        let mut read = || Some(body.frame().now_or_never()??.map(|frame| frame.into_data().unwrap().len()).map_err(drop));

        assert!(offer(chunk(10)));
        assert_eq!([read(), read()], [Some(Ok(10)), None]);
        assert!(offer(chunk(1)) && offer(chunk(2)) && !offer(chunk(JOINED_BYTES_MAX)));
        assert_eq!([read(), read()], [Some(Ok(3)), Some(Ok(JOINED_BYTES_MAX))]);
        assert_eq!((0..1_000).take_while(|_| offer(chunk(64))).count() * 64, JOINED_BYTES_MAX);
        assert_eq!([read(), read()], [Some(Ok(JOINED_BYTES_MAX)), Some(Ok(64))]);
        assert!(offer(chunk(5)) && !offer(Err(Error::HttpResponseIncomplete)));
        assert_eq!([read(), read()], [Some(Ok(5)), Some(Err(()))]);
        drop(body);
        assert!(sender.is_closed());
    }
}
