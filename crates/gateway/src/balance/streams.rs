//! Keeps long connections from taking all the capacity of an endpoint. Owns which requests may be long, and how many slots they get; must
//! never end a request that may have had an effect. See docs/design/listening.md.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use antidote::Mutex;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};

use crate::{
    limits::{STREAM_PATHS_MAX, STREAM_SHARE_PERCENT},
    release::stall::PathKeys,
    tunnel_request::TunnelRequest,
};

const EVENT_STREAM: &[u8] = b"text/event-stream";

/// With gRPC-Web, and the streams of Connect.
const CALL_TYPES: [&[u8]; 2] = [b"application/grpc", b"application/connect+"];

/// What the head of a request tells about its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Short,
    /// A WebSocket, or a GET for server-sent events.
    Stream,
    /// A gRPC call, or another request whose response may be a stream. The number names its group: its gRPC method, or else its HTTP method.
    PossibleStream(u64),
}

/// The streams and possible streams at one endpoint.
#[derive(Debug, Default)]
pub(crate) struct StreamCounts(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_group: BTreeMap<u64, usize>,
}

/// The paths of a component that have sent server-sent events to a client that had not asked for them. A path may displace another.
#[derive(Debug, Default)]
pub(crate) struct StreamPaths {
    has_any: AtomicBool,
    keys: [AtomicU64; STREAM_PATHS_MAX],
}

impl RequestKind {
    pub(crate) fn of<B>(request: &Request<B>, known: &StreamPaths) -> Self {
        let (method, path) = (request.method(), request.uri().path());
        let accepted = value_of(request.headers(), &header::ACCEPT);
        let accepts_events = accepted.split(|byte| *byte == b',').any(|one| starts_with(one.trim_ascii_start(), EVENT_STREAM));
        let is_call = || CALL_TYPES.iter().any(|kind| starts_with(value_of(request.headers(), &header::CONTENT_TYPE), kind));
        if request.extensions().get::<TunnelRequest>().is_some() || (accepts_events && method == Method::GET) {
            Self::Stream
        } else if method == Method::POST && is_call() {
            Self::in_group(path)
        } else if accepts_events || (!starts_with(accepted, b"text/html") && known.contains(method, path)) {
            Self::in_group(method)
        } else {
            Self::Short
        }
    }

    fn in_group(name: impl Hash) -> Self {
        Self::PossibleStream(BuildHasherDefault::<DefaultHasher>::default().hash_one(name))
    }

    /// Whether a request may have one of `slots`, of which streams and possible streams have `all`, and the requests of its kind `alike`.
    ///
    /// No head tells a unary call from a stream. Beyond the share of streams, a group therefore gets only half of the slots that are left.
    /// A method with streams stays at that limit, whereas a unary method returns its slots. All groups together leave half to short requests.
    pub(crate) fn fits(self, slots: usize, all: usize, alike: usize) -> bool {
        let share = (slots.saturating_mul(STREAM_SHARE_PERCENT) / 100).max(1);
        let (is_within_share, reserved) = (all < share, slots.saturating_sub(share) / 2);
        match self {
            Self::Short => true,
            Self::Stream => is_within_share,
            Self::PossibleStream(_) => is_within_share || alike < slots.saturating_sub(all + reserved),
        }
    }
}

impl StreamCounts {
    /// Counts a request if it fits into `slots` and `enter` admits it. A short request takes no lock.
    pub(crate) fn try_enter(&self, kind: RequestKind, slots: u32, enter: impl FnOnce() -> bool) -> bool {
        if kind == RequestKind::Short {
            return enter();
        }
        let mut counts = self.0.lock();
        let group = if let RequestKind::PossibleStream(group) = kind { Some(group) } else { None };
        let alike = group.and_then(|group| counts.by_group.get(&group).copied()).unwrap_or(0);
        let has_entered = kind.fits(slots as usize, counts.all, alike) && enter();
        if has_entered {
            counts.all += 1;
            counts.by_group.extend(group.map(|group| (group, alike + 1)));
        }
        has_entered
    }

    pub(crate) fn leave(&self, kind: RequestKind) {
        if kind == RequestKind::Short {
            return;
        }
        let mut counts = self.0.lock();
        counts.all -= 1;
        if let RequestKind::PossibleStream(group) = kind
            && let Some(alike @ 2..) = counts.by_group.remove(&group)
        {
            counts.by_group.insert(group, alike - 1);
        }
    }
}

impl StreamPaths {
    /// Returns the kind that such requests have from now on.
    pub(crate) fn add(&self, method: &Method, path: &str) -> RequestKind {
        let key = PathKeys::of(method, path).own;
        self.place_of(key).store(key, Relaxed);
        self.has_any.store(true, Relaxed);
        RequestKind::in_group(method)
    }

    fn contains(&self, method: &Method, path: &str) -> bool {
        let key = self.has_any.load(Relaxed).then(|| PathKeys::of(method, path).own);
        key.is_some_and(|key| self.place_of(key).load(Relaxed) == key)
    }

    fn place_of(&self, key: u64) -> &AtomicU64 {
        &self.keys[key as usize % STREAM_PATHS_MAX]
    }
}

/// Whether a response with `headers` has server-sent events.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    starts_with(value_of(headers, &header::CONTENT_TYPE), EVENT_STREAM)
}

fn value_of<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a [u8] {
    headers.get(name).map_or(&[], HeaderValue::as_bytes)
}

fn starts_with(value: &[u8], prefix: &[u8]) -> bool {
    value.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

#[cfg(test)]
mod tests {
    use super::{RequestKind::*, *};

    #[test]
    fn streams_leave_slots_to_other_kinds() {
        let [watch, follow, unary] = [1, 2, 3].map(PossibleStream);
        for (slots, bursts) in [
            (100, &[(Stream, 90), (Stream, 0), (unary, 3)][..]),
            (100, &[(watch, 90), (Stream, 0), (follow, 3), (watch, 0), (unary, 1), (PossibleStream(4), 1), (PossibleStream(5), 0)]),
            (4, &[(Stream, 3), (unary, 1)]),
            (1, &[(Stream, 1)]),
        ] {
            let counts = StreamCounts::default();
            for _round in 0..2 {
                for &(kind, expected) in bursts {
                    assert_eq!((0..200).filter(|_| counts.try_enter(kind, slots, || true)).count(), expected, "{kind:?} in {bursts:?}");
                }
                bursts.iter().flat_map(|&(kind, count)| vec![kind; count]).for_each(|kind| counts.leave(kind));
                assert!(counts.0.lock().by_group.is_empty());
            }
        }
    }

    #[test]
    fn the_head_and_earlier_responses_tell_the_kind() {
        let known = StreamPaths::default();
        let (get, post) = (known.add(&Method::GET, "/rooms/1"), RequestKind::in_group(Method::POST));
        for (method, path, name, value, expected) in [
            ("GET", "/", "accept", "*/*", Short),
            ("GET", "/", "accept", "text/event-stream", Stream),
            ("POST", "/mcp", "accept", "application/json, Text/Event-Stream", post),
            ("POST", "/a.B/C", "content-type", "application/grpc+proto", RequestKind::in_group("/a.B/C")),
            ("POST", "/a.B/C", "content-type", "application/json", Short),
            ("GET", "/rooms/2", "accept", "*/*", get),
            ("GET", "/rooms/2", "accept", "text/html,*/*", Short),
            ("POST", "/rooms/2", "accept", "*/*", Short),
        ] {
            let request = Request::builder().method(method).uri(path).header(name, value).body(()).expect("a request");
            assert_eq!(RequestKind::of(&request, &known), expected, "{method} {path} {value}");
        }
    }
}
