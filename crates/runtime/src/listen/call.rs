//! A connection as one `wasi:http` call. Go and JavaScript keep their handler under `listen`, and get a connection as a call with
//! [`STREAM_HEADER`], whose two bodies are the raw bytes. See docs/design/listening.md.

use futures_util::stream;
use http::{HeaderName, HeaderValue, Method, Request, header::HOST};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use wasmtime_wasi_http::WasiBody;

use super::pipe::Reader;

/// The gateway removes such a name from every other request.
const STREAM_HEADER: HeaderName = HeaderName::from_static("x-shoal-stream");

/// The language runtime takes the client's address from its last element.
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Marks a call whose body is a connection. An extension of the request.
#[derive(Clone, Copy)]
pub(crate) struct StreamCall;

/// The head of a call for the client of `request`, with its headers `names`.
pub(crate) fn head<B>(request: &Request<B>, names: &[&'static str]) -> Request<()> {
    let mut call = Request::new(());
    (*call.method_mut(), *call.uri_mut()) = (Method::POST, request.uri().clone());
    let names = names.iter().copied().map(HeaderName::from_static).chain([HOST, FORWARDED_FOR]);
    let copied = names.filter_map(|name| Some((name.clone(), request.headers().get_all(name).iter().next_back()?.clone())));
    call.headers_mut().extend(copied.chain([(STREAM_HEADER, HeaderValue::from_static("1"))]));
    call.extensions_mut().insert(StreamCall);
    call
}

/// The body of a call, with the bytes for the guest.
pub(crate) fn body(input: Reader) -> WasiBody {
    let frames = stream::poll_fn(move |context| input.poll_bytes(context).map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes)))));
    StreamBody::new(frames).boxed_unsync()
}
