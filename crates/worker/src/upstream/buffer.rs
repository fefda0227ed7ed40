//! Reads a body of unknown length ahead, so that an HTTP/1 target receives it with `Content-Length`. Django under WSGI ignores any
//! other body. A body that is too large, has trailers, or keeps the proxy waiting is streamed instead.

use bytes::Bytes;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use tokio::time::{Instant, timeout_at};

use super::{
    budget::{Budget, Permit},
    limits::{UPLOAD_BLOCK_BYTES, UPLOAD_BUFFERING_MAX, UPLOAD_BYTES_MAX, UPLOAD_PAUSE_MAX},
};

/// The beginning of a body.
pub struct Buffered {
    pub frames: Vec<Frame<Bytes>>,
    /// The frames are the whole body, which has no trailers.
    pub is_complete: bool,
}

/// Data is copied into blocks, because a small frame can keep a much larger read buffer alive. A block counts against the budget until
/// it has been written.
struct Block {
    data: Vec<u8>,
    _permit: Permit,
}

pub async fn read<B: Body<Data = Bytes> + Unpin>(body: &mut B, memory: &Budget) -> Result<Buffered, B::Error> {
    let deadline = Instant::now() + UPLOAD_BUFFERING_MAX;
    let mut blocks = Vec::new();
    let mut is_complete = false;
    let mut unbuffered = None;
    while unbuffered.is_none()
        && Instant::now() < deadline
        && let Ok(frame) = timeout_at(deadline.min(Instant::now() + UPLOAD_PAUSE_MAX), body.frame()).await
    {
        let Some(frame) = frame else {
            is_complete = true;
            break;
        };
        unbuffered = frame?.into_data().map_or_else(Some, |data| append(&mut blocks, data, memory).map(Frame::data));
    }
    let frames = blocks.into_iter().map(|block| Frame::data(Bytes::from_owner(block))).chain(unbuffered).collect();
    Ok(Buffered { frames, is_complete })
}

/// Returns the data for which there is no room.
fn append(blocks: &mut Vec<Block>, mut data: Bytes, memory: &Budget) -> Option<Bytes> {
    while !data.is_empty() {
        if let Some(block) = blocks.last_mut().filter(|block| block.data.len() < UPLOAD_BLOCK_BYTES) {
            let bytes = data.len().min(UPLOAD_BLOCK_BYTES - block.data.len());
            block.data.extend_from_slice(&data.split_to(bytes));
        } else if blocks.len() < UPLOAD_BYTES_MAX / UPLOAD_BLOCK_BYTES
            && let Some(permit) = memory.try_acquire()
        {
            blocks.push(Block { data: Vec::with_capacity(UPLOAD_BLOCK_BYTES), _permit: permit });
        } else {
            return Some(data);
        }
    }
    None
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use futures_util::{StreamExt as _, stream};
    use http::HeaderMap;
    use http_body_util::StreamBody;
    use tokio::{sync::Semaphore, time::sleep};

    use super::*;

    #[derive(Clone, Copy)]
    enum Step {
        /// A delay in milliseconds, and a number of bytes.
        Data(u64, usize),
        Trailers,
        Error,
    }
    use Step::{Data, Error, Trailers};

    /// Checks the outcome and its time on a node with so many `blocks`, that no byte is lost or moved, and that the memory is returned.
    async fn check(steps: &[Step], blocks: usize, expected: &str) {
        let bytes = |step: &Step| if let Data(_, bytes) = step { (0..*bytes).map(|at| (at % 251) as u8).collect() } else { Vec::new() };
        let frames = stream::iter(steps).then(async |step| match step {
            Data(delay_ms, _) => {
                if *delay_ms > 0 {
                    sleep(Duration::from_millis(*delay_ms)).await;
                }
                Ok(Frame::data(Bytes::from(bytes(step))))
            }
            Trailers => Ok(Frame::trailers(HeaderMap::new())),
            Error => Err("broken"),
        });
        let mut body = StreamBody::new(Box::pin(frames));
        let node = Arc::new(Semaphore::new(blocks));
        let started_at = Instant::now();
        let result = read(&mut body, &Budget::new(node.clone())).await;
        let outcome = result.as_ref().map_or("broken", |buffered| if buffered.is_complete { "complete" } else { "streamed" });
        assert_eq!(format!("{outcome} after {} s", started_at.elapsed().as_secs()), expected);
        if let Ok(Buffered { frames, .. }) = result {
            assert_eq!(node.available_permits() < blocks, frames.iter().any(Frame::is_data) && blocks > 0);
            let sent = StreamBody::new(stream::iter(frames).map(Ok).chain(body));
            let sent = http_body_util::BodyExt::collect(sent).await.unwrap();
            assert_eq!(sent.trailers().is_some(), matches!(steps.last(), Some(Trailers)));
            assert!(sent.to_bytes() == steps.iter().flat_map(bytes).collect::<Vec<u8>>());
        }
        assert_eq!(node.available_permits(), blocks);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_is_complete_if_it_ends_within_the_limits() {
        check(&[], 256, "complete after 0 s").await;
        check(&[Data(0, 0), Data(900, 3), Data(900, 20_000)], 256, "complete after 1 s").await;
        check(&[Data(0, 1); 2_000], 1, "complete after 0 s").await;
        check(&[Data(0, 1), Data(0, UPLOAD_BYTES_MAX - 1)], 256, "complete after 0 s").await;
        check(&[Data(0, 1), Error], 256, "broken after 0 s").await;
    }

    #[tokio::test(start_paused = true)]
    async fn any_other_body_is_streamed_unchanged() {
        check(&[Data(0, 1), Data(0, UPLOAD_BYTES_MAX)], 256, "streamed after 0 s").await;
        check(&[Data(0, 3), Trailers], 256, "streamed after 0 s").await;
        check(&[Data(5_000, 3)], 256, "streamed after 1 s").await;
        check(&[Data(0, 3), Data(5_000, 3)], 256, "streamed after 1 s").await;
        check(&[Data(300, 3); 100], 256, "streamed after 10 s").await;
        check(&[Data(0, 3)], 0, "streamed after 0 s").await;
        check(&[Data(0, 3 * UPLOAD_BLOCK_BYTES)], 4, "streamed after 0 s").await;
    }
}
