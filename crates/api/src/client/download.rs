//! Streaming downloads with a timeout and a digest.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};
use http_body_util::BodyExt;
use model::{Code, id::Digest};
use tokio::time::timeout;

use super::{
    connection::{self, ResponseBody},
    error::ClientError,
    public_api::Client,
    query,
    server_address::Server,
    stale_reads::StaleAnswer,
};
use crate::key_export::{self, KeyStatus};
use crate::limits::{CALL_MAX, JSON_BYTES_MAX, STREAM_SILENCE_MAX};
use crate::v1::SnapshotQuery;

/// Header or trailer with the SHA-256 of the body in hex, with or without `sha256:`.
pub const DIGEST_HEADER: &str = "x-shoal-sha256";

/// A streaming body. Dropping it ends the call.
pub struct Download {
    server: Server,
    body: ResponseBody,
    size: Option<u64>,
    digest: Option<Digest>,
    stale: Option<StaleAnswer>,
}

impl Download {
    /// Present if no leader has confirmed that the content is current.
    pub fn stale(&self) -> Option<&StaleAnswer> {
        self.stale.as_ref()
    }

    /// The size in bytes, if the server sent it.
    pub fn size(&self) -> Option<u64> {
        self.size
    }

    /// The digest that the server sent, often as a trailer after the last chunk.
    pub fn digest(&self) -> Option<Digest> {
        self.digest
    }

    /// The next chunk; `None` after the last.
    ///
    /// # Errors
    /// `Deadline` if no data arrives in time, `Broken` if the connection ends early.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let silent = |_| ClientError::Deadline { server: self.server.clone(), after: STREAM_SILENCE_MAX };
            let frame = match timeout(STREAM_SILENCE_MAX, self.body.frame()).await.map_err(silent)? {
                None => return Ok(None),
                Some(Err(source)) => return Err(ClientError::Broken { server: self.server.clone(), source: Box::new(source) }),
                Some(Ok(frame)) => frame,
            };
            match frame.into_data() {
                Ok(data) if data.is_empty() => {}
                Ok(data) => return Ok(Some(data)),
                Err(frame) => {
                    if let Some(digest) = frame.trailers_ref().and_then(digest_in_headers) {
                        self.digest = Some(digest);
                    }
                }
            }
        }
    }
}

impl Client {
    /// A backup of the cluster as a file. `query` adds artifacts or keys. If no server has a leader, a backup without keys is
    /// [`Download::stale`].
    ///
    /// # Errors
    /// Those of a call.
    pub async fn snapshot(&self, query: &SnapshotQuery) -> Result<Download, ClientError> {
        let path = query::append("/v1/snapshot", query);
        for _ in 0..self.servers.all().len() {
            match self.servers.first_reachable(|server| self.download(server, &path)).await {
                Err(error) if error.code() == Code::E0422.as_str() && !query.keys => self.servers.skip_server(),
                ended => return ended,
            }
        }
        let path = format!("{path}{}consistency=known", if path.contains('?') { '&' } else { '?' });
        self.servers.first_reachable(|server| self.download(server, &path)).await
    }

    /// Tells a server that a backup is complete, for its metric.
    pub async fn note_snapshot_saved(&self) -> Result<(), ClientError> {
        self.call(Method::POST, "/v1/snapshot/saved", None).await
    }

    /// Whether the cluster key has been exported. Needs no leader.
    pub async fn key_status(&self) -> Result<KeyStatus, ClientError> {
        self.get(&format!("{}?consistency=stale", key_export::PATH)).await
    }

    /// Tells the cluster that a copy of its key was written.
    pub async fn record_key_export(&self) -> Result<(), ClientError> {
        self.call(Method::POST, key_export::PATH, None).await
    }

    async fn download(&self, server: Server, path: &str) -> Result<Download, ClientError> {
        let mut request = connection::request(&server, Method::GET, path, None)?;
        if let Some(token) = &self.servers.token {
            token.sign(request.headers_mut());
        }
        // Servers send trailers only to clients with this header.
        request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
        let late = |_| ClientError::Deadline { server: server.clone(), after: CALL_MAX };
        let (head, body) = timeout(CALL_MAX, server.send(request)).await.map_err(late)??.into_parts();
        if !head.status.is_success() {
            let whole = timeout(CALL_MAX, connection::read(&server, body, JSON_BYTES_MAX)).await.map_err(late)??;
            return Err(ClientError::refused(&server, head.status, &whole));
        }
        let size = head.headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(Download { server, body, size, digest: digest_in_headers(&head.headers), stale: StaleAnswer::of(&head.headers) })
    }
}

fn digest_in_headers(headers: &HeaderMap) -> Option<Digest> {
    let text = headers.get(DIGEST_HEADER)?.to_str().ok()?.trim();
    let hex = text.strip_prefix("sha256:").unwrap_or(text);
    format!("sha256:{hex}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_digest_with_and_without_prefix() {
        let digest = Digest::of(b"all");
        for text in [digest.to_string(), digest.hex()] {
            let mut headers = HeaderMap::new();
            headers.insert(DIGEST_HEADER, text.parse().expect("a header"));
            assert_eq!(digest_in_headers(&headers), Some(digest), "{text}");
        }
        assert_eq!(digest_in_headers(&HeaderMap::new()), None);
    }
}
