//! Sends artifact files to workers, a limited number at once. A download waits in its body, after the head: a worker takes a late head
//! for a lost server.

use std::{io, path::PathBuf, sync::Arc};

use axum::body::{Body, Bytes};
use futures_util::{StreamExt, stream};
use tokio::{
    fs::File,
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_util::io::ReaderStream;

use crate::limits::{DOWNLOAD_STALL_MAX, DOWNLOADS_MAX};

pub(crate) const PIECE_BYTES: usize = 64 * 1024;

#[derive(Debug)]
pub(crate) struct Downloads(Arc<Semaphore>);

impl Default for Downloads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(DOWNLOADS_MAX)))
    }
}

impl Downloads {
    /// The content of `path`, once a slot is free.
    pub(crate) fn body(&self, path: PathBuf) -> Body {
        let (pieces, receiver) = mpsc::channel(1);
        // In a task, because nothing polls the body of a client that does not read. The body ends with its result.
        let sent = tokio::spawn(send(self.0.clone(), path, pieces));
        let pieces = stream::unfold(receiver, |mut receiver| async move { Some((Ok(receiver.recv().await?), receiver)) });
        let failure = stream::once(sent).filter_map(|sent| async { sent.unwrap_or_else(|error| Err(error.into())).err().map(Err) });
        Body::from_stream(pieces.chain(failure))
    }
}

async fn send(slots: Arc<Semaphore>, path: PathBuf, pieces: mpsc::Sender<Bytes>) -> io::Result<()> {
    let _slot = tokio::select! {
        slot = slots.acquire() => slot.expect("the slots are never closed"),
        () = pieces.closed() => return Ok(()),
    };
    let mut file = ReaderStream::with_capacity(File::open(path).await?, PIECE_BYTES);
    while let Some(piece) = file.next().await {
        if timeout(DOWNLOAD_STALL_MAX, pieces.send(piece?)).await?.is_err() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn download_waits_until_stalled_ones_lose_their_slots() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, vec![7; 4 * PIECE_BYTES]).expect("written");
        let downloads = Downloads::default();
        let body = || downloads.body(file.path().to_owned());
        let begin = tokio::time::Instant::now();
        let stalled: Vec<Body> = (0..DOWNLOADS_MAX).map(|_| body()).collect();
        assert_eq!(to_bytes(body(), usize::MAX).await.expect("the whole file").len(), 4 * PIECE_BYTES);
        assert!(begin.elapsed() >= DOWNLOAD_STALL_MAX, "it had no slot before");
        for body in stalled {
            assert!(to_bytes(body, usize::MAX).await.is_err(), "a download that was cut does not look complete");
        }
    }
}
