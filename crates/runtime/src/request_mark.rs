//! Lets a guest name the request to which its output belongs.
//!
//! The host cannot know that: JavaScript and Go run the work of all requests in whichever task received the last event. A mark is one
//! write of `ESC _shoal-request ID TRACEPARENT ESC \`, and applies to its stream until the next mark. A mark without fields ends it.

use std::sync::Arc;

use crate::{limits, request::TraceId};

/// Tells a guest that marks are removed from its output.
pub(crate) const REQUEST_MARKS_VARIABLE: &str = "SHOAL_REQUEST_MARKS";

const PREFIX: &[u8] = b"\x1b_shoal-request";
const SUFFIX: &[u8] = b"\x1b\\";

/// The request of a line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestMark {
    pub(crate) request_id: Option<Arc<str>>,
    pub(crate) trace_id: Option<TraceId>,
}

impl RequestMark {
    /// `None` unless the whole of `write` is a mark, so that text within a line cannot forge a mark.
    pub(crate) fn parse(write: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(write.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?).ok()?.split(' ').skip(1);
        let is_id = |id: &&str| (1..=limits::MARKED_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
        let Some(id) = fields.next().filter(is_id) else { return Some(Self::default()) };
        let trace_id = fields.next().and_then(|parent| TraceId::try_from(parent.as_bytes().get(3..35)?).ok());
        Some(Self { request_id: Some(id.into()), trace_id: trace_id.filter(|id| id.iter().all(u8::is_ascii_hexdigit)) })
    }
}
