//! Keeps a serial sandbox with a Volume from running at the pace of a client, because no other sandbox could answer meanwhile.
//!
//! An upload is received before its request takes the sandbox, and a response is read ahead of its client. Both share the room of their
//! Volume. Without room, the body moves at the pace of its client, and a response that keeps other requests waiting is cut.

use std::{
    collections::VecDeque,
    error::Error,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, header::CONTENT_LENGTH};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, combinators::UnsyncBoxBody};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::absence::Absence;
use crate::{error::SandboxError, limits, logs::SandboxLog, program::Program};

type BoxError = Box<dyn Error + Send + Sync>;

const BLOCKS_OTHERS: &str = "its client reads too slowly, and other requests need the only sandbox";

/// A request body whose start, and usually all of it, is in memory.
pub(crate) struct ReceivedBody {
    received: VecDeque<Piece<BoxError>>,
    rest: Option<UnsyncBoxBody<Bytes, BoxError>>,
}

/// A response body that a task reads ahead. Dropping it abandons the request.
pub(crate) struct ReadAheadBody {
    pieces: mpsc::UnboundedReceiver<Piece<SandboxError>>,
    /// Of the bytes that have not left.
    hint: SizeHint,
    has_ended: bool,
    _task: AbortOnDropHandle<()>,
    /// Lasts beyond the task, until the client has the response.
    _absence: Arc<Absence>,
}

struct Piece<E> {
    /// `None` is the end of the body.
    frame: Option<Result<Frame<Bytes>, E>>,
    /// What the body has reported before and after this frame.
    hints: [SizeHint; 2],
    is_last: bool,
    room: Option<OwnedSemaphorePermit>,
}

/// A prompt upload keeps its turn. Otherwise all queued requests would enter the instance, and a handover could not pass them on.
pub(crate) async fn receive<B>(request: Request<B>, room: Option<&Arc<Semaphore>>, absence: Absence) -> Request<ReceivedBody>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let mut receiving = pin!(buffer(request, room));
    if let Ok(received) = timeout(limits::PROMPT_UPLOAD_MAX, &mut receiving).await {
        return received;
    }
    absence.begin();
    receiving.await
}

/// A body without a length may be a stream whose client waits for the response, so it is passed on at once.
async fn buffer<B>(request: Request<B>, room: Option<&Arc<Semaphore>>) -> Request<ReceivedBody>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let mut room = room.filter(|_| request.headers().contains_key(CONTENT_LENGTH) || request.body().size_hint().exact().is_some());
    let (head, body) = request.into_parts();
    let (mut received, mut rest) = (VecDeque::new(), Some(body.map_err(Into::into).boxed_unsync()));
    while let Some((body, free)) = rest.as_mut().filter(|body| !body.is_end_stream()).zip(room) {
        let piece = Piece::read(body, free).await;
        room = room.filter(|_| piece.room.is_some());
        rest = rest.filter(|_| !piece.is_last);
        received.push_back(piece);
    }
    Request::from_parts(head, ReceivedBody { received, rest })
}

impl ReadAheadBody {
    pub(crate) fn new<B>(body: B, program: Arc<Program>, room: Arc<Semaphore>, absence: Arc<Absence>) -> Self
    where
        B: Body<Data = Bytes, Error = SandboxError> + Send + Unpin + 'static,
    {
        let (sender, pieces) = mpsc::unbounded_channel();
        let hint = body.size_hint();
        let of_task = Arc::clone(&absence);
        let task = tokio::spawn(async move { read_ahead(body, &sender, &program, &room, &of_task).await });
        Self { pieces, hint, has_ended: false, _task: AbortOnDropHandle::new(task), _absence: absence }
    }
}

async fn read_ahead<B>(
    mut body: B,
    pieces: &mpsc::UnboundedSender<Piece<SandboxError>>,
    program: &Program,
    room: &Arc<Semaphore>,
    absence: &Absence,
) where
    B: Body<Data = Bytes, Error = SandboxError> + Unpin,
{
    // Admits one piece that has found no room.
    let spare = Arc::new(Semaphore::new(1));
    let mut blocked = Duration::ZERO;
    loop {
        let mut piece = Piece::read(&mut body, room).await;
        while piece.room.is_none() && !piece.is_last {
            let begin = Instant::now();
            piece.room = timeout(limits::SLOW_CLIENT_INTERVAL, Arc::clone(&spare).acquire_owned()).await.ok().and_then(Result::ok);
            // Otherwise the next request would wait in the gateway, where this loop cannot see it.
            if piece.room.is_none() {
                absence.begin();
            }
            blocked = if program.reuse.has_queued_requests() { blocked + begin.elapsed() } else { Duration::ZERO };
            if blocked >= program.reuse.policy.volume_grace() {
                SandboxLog::new(program.log(), None).log_failure(&format!("a response was cut: {BLOCKS_OTHERS}"), "");
                return;
            }
        }
        let is_last = piece.is_last;
        if pieces.send(piece).is_err() || is_last {
            return;
        }
    }
}

impl<E> Piece<E> {
    async fn read(body: &mut (impl Body<Data = Bytes, Error = E> + Unpin), room: &Arc<Semaphore>) -> Self {
        let before = body.size_hint();
        let frame = body.frame().await;
        let bytes = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()).map_or(0, Bytes::len) + limits::FRAME_BYTES;
        let room = u32::try_from(bytes).ok().and_then(|bytes| Arc::clone(room).try_acquire_many_owned(bytes).ok());
        let is_last = !matches!(frame, Some(Ok(_))) || body.is_end_stream();
        Self { frame, hints: [before, body.size_hint()], is_last, room }
    }
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        match (this.received.pop_front(), &mut this.rest) {
            (Some(piece), _) => Poll::Ready(piece.frame),
            (None, Some(rest)) => Pin::new(rest).poll_frame(context),
            (None, None) => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.received.is_empty() && self.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let of_rest = || self.rest.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint);
        self.received.front().map_or_else(of_rest, |piece| piece.hints[0])
    }
}

impl Body for ReadAheadBody {
    type Data = Bytes;
    type Error = SandboxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, SandboxError>>> {
        let this = self.get_mut();
        if this.has_ended {
            return Poll::Ready(None);
        }
        let Some(piece) = ready!(this.pieces.poll_recv(context)) else {
            return Poll::Ready(Some(Err(SandboxError::Ended { reason: BLOCKS_OTHERS })));
        };
        (this.hint, this.has_ended) = (piece.hints[1], piece.is_last);
        Poll::Ready(piece.frame)
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }

    fn size_hint(&self) -> SizeHint {
        self.hint
    }
}
