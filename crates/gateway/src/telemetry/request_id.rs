//! The id of a request. Owns how it is generated and which ids are accepted from a trusted proxy; must never know which
//! proxy is trusted.

use std::{
    fmt,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use http::HeaderValue;
use uuid::{NoContext, Timestamp, Uuid};

use crate::limits::REQUEST_ID_BYTES_MAX;

/// The id of a request: a UUIDv7, or the one a trusted proxy sent. Cheap to clone.
#[derive(Clone)]
pub struct RequestId {
    text: Arc<str>,
    header: HeaderValue,
}

impl RequestId {
    /// A new id for a request received at `time`. UUIDv7, so that ids sort by time; without the shared counter that
    /// `Uuid::now_v7` locks.
    pub fn new(time: SystemTime) -> Self {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let uuid = Uuid::new_v7(Timestamp::from_unix(NoContext, since.as_secs(), since.subsec_nanos()));
        let mut buffer = Uuid::encode_buffer();
        let text: Arc<str> = (&*uuid.hyphenated().encode_lower(&mut buffer)).into();
        // Shares the memory of `text`: a header value made from a string is copied, and allocates again on its first
        // clone.
        let shared = Bytes::from_owner(Text(Arc::clone(&text)));
        Self { text, header: HeaderValue::from_maybe_shared(shared).expect("a UUID is visible ASCII") }
    }

    /// The id sent by a proxy, if it has 1 to 128 visible ASCII characters.
    pub fn accept(header: &HeaderValue) -> Option<Self> {
        let text = header.to_str().ok()?;
        let fits = !text.is_empty() && text.len() <= REQUEST_ID_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
        fits.then(|| Self { text: text.into(), header: header.clone() })
    }

    /// The id of a trace that starts with this request: the same 16 bytes if the request id is a UUID, else new ones.
    pub(crate) fn trace_id(&self) -> [u8; 16] {
        let own = Uuid::try_parse(&self.text).ok().filter(|uuid| !uuid.is_nil());
        own.unwrap_or_else(Uuid::now_v7).into_bytes()
    }

    /// The id as text, shared by its clones.
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// The id as a header value.
    pub fn header(&self) -> &HeaderValue {
        &self.header
    }
}

struct Text(Arc<str>);

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(&self.text)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_unique_uuid_v7() {
        let now = SystemTime::now();
        let one = RequestId::new(now);
        let two = RequestId::new(now);
        assert_ne!(one.text(), two.text());
        assert_eq!(Uuid::parse_str(one.text()).map(|uuid| uuid.get_version_num()), Ok(7));
        assert_eq!(one.header().to_str().ok(), Some(&**one.text()));
    }

    #[test]
    fn accepts_only_visible_ascii_of_bounded_length() {
        let check = |text: &str, expected: bool| {
            let header = HeaderValue::from_bytes(text.as_bytes()).expect("test values are header values");
            assert_eq!(RequestId::accept(&header).is_some(), expected, "{text:?}");
        };
        check("abc-123", true);
        check(&"a".repeat(128), true);
        check(&"a".repeat(129), false);
        check("", false);
        check("two words", false);
        check("sm\u{f6}rg\u{e5}s", false);
    }
}
