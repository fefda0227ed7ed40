//! `compress`: which responses are worth gzip, and a body that encodes another while it streams. Must never hold back what a
//! component has sent before a pause.

use std::{
    fmt,
    io::Write as _,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body::{Body, Frame};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    headers::elements,
    limits::{COMPRESS_BYTES_MIN, COMPRESS_LEVEL, COMPRESS_STEP_BYTES},
};

/// The end of the `ETag` of a compressed response.
const TAG_END: &str = "+gzip\"";

/// Whether `Accept-Encoding` allows gzip (RFC 9110, section 12.5.3).
pub(crate) fn accepts_gzip(request: &HeaderMap) -> bool {
    let weight = |wanted: &str| {
        elements(request, header::ACCEPT_ENCODING).find_map(|element| {
            let (coding, parameter) = element.split_once(';').unwrap_or((element, "q=1"));
            let weight = parameter.split_once('=').and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
            coding.trim().eq_ignore_ascii_case(wanted).then(|| weight.unwrap_or(0.0))
        })
    };
    weight("gzip").or_else(|| weight("*")).is_some_and(|weight| weight > 0.0)
}

/// Whether a client that accepts gzip gets this response compressed. `length` is that of the body, if known.
pub(crate) fn is_compressible(status: StatusCode, headers: &HeaderMap, length: Option<u64>) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_text = kind.starts_with("text/") && kind != "text/event-stream"
        || ["/json", "+json", "-ndjson", "/xml", "+xml", "/javascript", "/yaml", "/wasm"].iter().any(|end| kind.ends_with(end));
    let length = length.or_else(|| headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok());
    is_text
        && !kind.starts_with("application/grpc")
        && !matches!(status, StatusCode::NO_CONTENT | StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED)
        && length.is_none_or(|length| length >= COMPRESS_BYTES_MIN)
        && !headers.contains_key(header::CONTENT_ENCODING)
        && !elements(headers, header::CACHE_CONTROL).any(|directive| directive.eq_ignore_ascii_case("no-transform"))
}

/// Caches must keep the two forms apart.
pub(crate) fn add_vary(headers: &mut HeaderMap) {
    if !elements(headers, header::VARY).any(|name| name.eq_ignore_ascii_case("accept-encoding")) {
        headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
    }
}

/// Describes the compressed body.
pub(crate) fn set_encoded(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    for name in ["content-length", "accept-ranges", "content-digest"] {
        headers.remove(name);
    }
    mark_tag(headers);
}

/// Gives the compressed form a strong tag of its own. A weak one would fail every `If-Match`.
pub(crate) fn mark_tag(headers: &mut HeaderMap) {
    let strong = headers.get(header::ETAG).and_then(|tag| tag.to_str().ok()?.strip_suffix('"')).filter(|tag| tag.starts_with('"'));
    if let Some(Ok(marked)) = strong.map(|tag| HeaderValue::try_from([tag, TAG_END].concat())) {
        headers.insert(header::ETAG, marked);
    }
}

/// Gives the conditions of a request the tags of the component back. Returns whether one was marked.
pub(crate) fn unmark_tags(request: &mut HeaderMap) -> bool {
    let mut was_marked = false;
    for (_, value) in request.iter_mut().filter(|(name, _)| [header::IF_MATCH, header::IF_NONE_MATCH].contains(name)) {
        if let Some(Ok(own)) = value.to_str().ok().filter(|tags| tags.contains(TAG_END)).map(|tags| tags.replace(TAG_END, "\"").parse()) {
            (*value, was_marked) = (own, true);
        }
    }
    was_marked
}

/// `inner` in gzip.
pub(crate) struct GzipBody<B> {
    inner: Pin<Box<B>>,
    /// `None` once the gzip stream has ended.
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// Read from `inner` and not encoded yet.
    rest: Bytes,
    /// The encoder has bytes that the client cannot decode yet.
    is_unflushed: bool,
    trailers: Option<Frame<Bytes>>,
    _slot: OwnedSemaphorePermit,
}

impl<B> GzipBody<B> {
    /// Returns `inner` when all `encoders` are in use.
    pub(crate) fn new(inner: B, encoders: &Arc<Semaphore>) -> Result<Self, B> {
        let Ok(slot) = encoders.clone().try_acquire_owned() else { return Err(inner) };
        let encoder = Some(GzEncoder::new(Vec::new(), Compression::new(COMPRESS_LEVEL)));
        Ok(Self { inner: Box::pin(inner), encoder, rest: Bytes::new(), is_unflushed: false, trailers: None, _slot: slot })
    }
}

impl<B: Body<Data = Bytes>> Body for GzipBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        const IN_MEMORY: &str = "a vector takes any bytes";
        let this = self.get_mut();
        let Some(encoder) = &mut this.encoder else { return Poll::Ready(this.trailers.take().map(Ok)) };
        let mut encoded = 0;
        while encoded < COMPRESS_STEP_BYTES {
            if !this.rest.is_empty() {
                let step = this.rest.split_to(this.rest.len().min(COMPRESS_STEP_BYTES));
                encoder.write_all(&step).expect(IN_MEMORY);
                (encoded, this.is_unflushed) = (encoded + step.len(), true);
                continue;
            }
            match this.inner.as_mut().poll_frame(cx)? {
                Poll::Ready(Some(frame)) if frame.is_data() => this.rest = frame.into_data().unwrap_or_default(),
                Poll::Ready(trailers) => {
                    encoder.try_finish().expect(IN_MEMORY);
                    let last = std::mem::take(encoder.get_mut());
                    (this.encoder, this.trailers) = (None, trailers);
                    return Poll::Ready(Some(Ok(Frame::data(last.into()))));
                }
                Poll::Pending if std::mem::take(&mut this.is_unflushed) => {
                    encoder.flush().expect(IN_MEMORY);
                    break;
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        if encoder.get_ref().is_empty() {
            // Other tasks get their turn.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Some(Ok(Frame::data(std::mem::take(encoder.get_mut()).into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }
}

impl<B> fmt::Debug for GzipBody<B> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("GzipBody").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let header =
            |line: &str| line.split_once(": ").map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value")));
        lines.lines().filter_map(header).collect()
    }

    #[test]
    fn reads_accept_encoding() {
        for (value, expected) in
            [("gzip, br", true), ("br;q=1, GZIP; q=0.1", true), ("*", true), ("gzip;q=0, *", false), ("br", false), ("", false)]
        {
            assert_eq!(accepts_gzip(&headers(&format!("accept-encoding: {value}"))), expected, "{value}");
        }
    }

    #[test]
    fn compresses_text_that_is_long_whole_and_not_encoded() {
        let check = |status: u16, lines: &str, expected: bool| {
            assert_eq!(
                is_compressible(StatusCode::from_u16(status).expect("a status"), &headers(lines), None),
                expected,
                "{status} {lines}"
            );
        };
        check(200, "content-type: Text/HTML; charset=utf-8", true);
        check(404, "content-type: application/problem+json\ncontent-length: 1024", true);
        check(200, "content-type: application/json\ncontent-length: 1023", false);
        check(200, "content-type: text/event-stream", false);
        check(200, "content-type: application/grpc+json", false);
        check(200, "content-type: image/png", false);
        check(206, "content-type: text/plain", false);
        check(200, "content-type: text/plain\ncontent-encoding: br", false);
        check(200, "content-type: text/plain\ncache-control: public, no-transform", false);
        check(200, "", false);
    }
}
