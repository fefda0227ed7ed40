//! Reads a response body with one JSON value per line.

use std::io;

use api::limits::{LINE_BYTES_MAX, STREAM_SILENCE_MAX};
use bytes::{Bytes, BytesMut};
use http_body::Body;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

/// Reads a stream of JSON lines.
#[derive(Debug)]
pub struct JsonLines<B> {
    body: B,
    /// Received bytes that are not returned yet.
    buffer: BytesMut,
    /// The prefix of it without a line feed.
    searched: usize,
}

impl<B> JsonLines<B>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Unpin,
{
    pub fn new(body: B) -> Self {
        Self { body, buffer: BytesMut::new(), searched: 0 }
    }

    /// The next value; none at the end of the stream. Empty lines are heartbeats.
    ///
    /// # Errors
    /// The stream breaks off or is silent for too long, or a line is too long or invalid.
    pub async fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        loop {
            while let Some(line) = self.take_line() {
                if !line.iter().all(u8::is_ascii_whitespace) {
                    return Ok(Some(serde_json::from_slice(&line)?));
                }
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                return Err(io::Error::other("a line is too long"));
            }
            let Some(frame) = timeout(STREAM_SILENCE_MAX, self.body.frame()).await? else { return Ok(None) };
            if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    fn take_line(&mut self) -> Option<BytesMut> {
        let end = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n');
        let line = end.map(|end| self.buffer.split_to(self.searched + end + 1));
        self.searched = if line.is_some() { 0 } else { self.buffer.len() };
        line
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    #[tokio::test]
    async fn joins_lines_split_across_frames() {
        let pieces = ["1\n2", "3\n\n", "\n4", "5", "6\n7"].map(|piece| Ok::<_, Infallible>(Frame::data(Bytes::from(piece))));
        let mut lines = JsonLines::new(StreamBody::new(stream::iter(pieces)));
        let mut values: Vec<u32> = Vec::new();
        while let Some(value) = lines.next().await.unwrap() {
            values.push(value);
        }
        assert_eq!(values, [1, 23, 456], "a line without line feed is ignored");
    }

    #[tokio::test]
    async fn rejects_invalid_json() {
        let mut lines = JsonLines::new(http_body_util::Full::new(Bytes::from("{\n")));
        assert!(lines.next::<u32>().await.is_err());
    }
}
