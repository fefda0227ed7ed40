//! Requests that the component answers, and those that it sends.

use std::cell::Cell;

use futures::{
    StreamExt,
    channel::{mpsc, oneshot},
    future::LocalBoxFuture,
};
use rquickjs::convert::List;
use wasip3::{
    http::{
        client,
        types::{ErrorCode, Fields, Method, Request, RequestOptions, Response, Scheme},
    },
    wit_future, wit_stream,
};
use wit_bindgen::{FutureReader, StreamReader, spawn_local};

use super::{
    detached, operation,
    streams::{self, Reader, Slot, Writer},
};
use crate::{
    binding::{Fallible, Handle, Input, Object, export},
    interpreter,
    text::{from_latin1, to_latin1},
};

/// They describe one connection, which is the host's. It refuses them.
const HOP_BY_HOP: [&str; 10] = [
    "connection",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// That of `fetch` in Node.js.
const READ_TIMEOUT_NANOS: u64 = 300_000_000_000;

const DEFAULT_STATUS: u16 = 200;

type Headers = Vec<List<(String, String)>>;
type Trailers = FutureReader<Result<Option<Fields>, ErrorCode>>;

/// A request that the component answers.
struct Exchange {
    request: Cell<Option<Request>>,
    answer: Cell<Option<oneshot::Sender<Response>>>,
    /// Runs work in the task of the request. By the task the host knows the trace, the revision and the depth of a call.
    task: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
}

pub async fn serve(request: Request) -> Result<Response, ErrorCode> {
    let (method, target) = (method_name(request.get_method()), request.get_path_with_query().unwrap_or_default());
    let (is_secure, authority) = (matches!(request.get_scheme(), Some(Scheme::Https)), request.get_authority().unwrap_or_default());
    let mut headers = headers_of(&request.get_headers());
    headers.insert(0, List(("host".to_owned(), authority.clone())));
    let ((answer, answered), (task, work)) = (oneshot::channel(), mpsc::unbounded());
    let exchange = Handle::new(Exchange { request: Cell::new(Some(request)), answer: Cell::new(Some(answer)), task });
    interpreter::call("serve", (exchange, method, is_secure, authority, target, headers));
    spawn_local(work.for_each_concurrent(None, |work| work));
    answered.await.map_err(|_| broken("the program has given up the request without a response"))
}

pub fn install(host: &Object) {
    export!(host, requestBody(exchange: Handle<Exchange>) {
        incoming(Request::consume_body(exchange.request.take().ok_or("the request has ended")?, wit_future::new(|| Ok(())).1))
    });
    export!(host, respond(id: u32, exchange: Handle<Exchange>, status: u16, headers: Headers, whole: Option<Input>, awaits_delivery: bool) {
        let fields = fields_of(headers)?;
        let (contents, trailers, writer) = outgoing(whole);
        let (response, sent) = Response::new(fields, contents, trailers);
        if status != DEFAULT_STATUS {
            response.set_status_code(status).map_err(|()| format!("{status} is no status code"))?;
        }
        let _ = exchange.answer.take().ok_or("the request has a response already")?.send(response);
        operation::start(id, async move { if awaits_delivery { Ok(sent.await.map_err(coded)?) } else { Ok(()) } });
        writer
    });
    export!(host, closeExchange(exchange: Handle<Exchange>) {
        exchange.answer.set(None);
        exchange.request.set(None);
        exchange.task.close_channel()
    });
    export!(host, send(id: u32, cause: Option<Handle<Exchange>>, method: String, url: String, headers: Headers, whole: Option<Input>) {
        let (request, writer) = new_request(method, &url, fields_of(headers)?, whole)?;
        let work = Box::pin(operation::prepare(id, |cancelled| operation::unless(cancelled, send(request))));
        match cause.filter(|cause| !cause.task.is_closed()) {
            Some(cause) => drop(cause.task.unbounded_send(work)),
            None => drop(spawn_local(work)),
        }
        writer
    });
}

/// The path goes out as it is written: a signature may cover it.
fn new_request(method: String, url: &str, fields: Fields, whole: Option<Input>) -> Fallible<(Request, Option<Slot<Writer>>)> {
    let (scheme, rest) = url.split_once("://").ok_or("the URL has no scheme")?;
    let (authority, target) = rest.split_at(rest.find('/').ok_or("the URL has no path")?);
    let options = RequestOptions::new();
    options.set_first_byte_timeout(Some(READ_TIMEOUT_NANOS)).and(options.set_between_bytes_timeout(Some(READ_TIMEOUT_NANOS)))?;
    let (contents, trailers, writer) = outgoing(whole);
    let (request, sent) = Request::new(fields, contents, trailers, Some(options));
    // The host ends the connection when this is dropped.
    spawn_local(async { drop(sent.await) });
    let scheme = if scheme == "https" { Scheme::Https } else { Scheme::Http };
    let steps = [
        request.set_method(&Method::Other(method)),
        request.set_scheme(Some(&scheme)),
        request.set_authority(Some(authority)),
        request.set_path_with_query(Some(target)),
    ];
    steps.into_iter().collect::<Result<(), ()>>().map_err(|()| "ERR_INVALID_URL: the host refuses the method or the URL")?;
    Ok((request, writer))
}

async fn send(request: Request) -> Fallible<List<(u16, Headers, Slot<Reader>)>> {
    let response = client::send(request).await.map_err(coded)?;
    let (status, headers) = (response.get_status_code(), headers_of(&response.get_headers()));
    Ok(List((status, headers, incoming(Response::consume_body(response, wit_future::new(|| Ok(())).1)))))
}

fn incoming((stream, trailers): (StreamReader<u8>, Trailers)) -> Slot<Reader> {
    streams::reader(stream, async { Ok(trailers.await.map(drop).map_err(coded)?) })
}

/// A body that is `whole`, or else that the runtime writes.
fn outgoing(whole: Option<Input>) -> (Option<StreamReader<u8>>, Trailers, Option<Slot<Writer>>) {
    if whole.as_ref().is_some_and(|bytes| bytes.is_empty()) {
        return (None, wit_future::new(|| Ok(None)).1, None);
    }
    let ((stream, contents), (end, trailers)) = (wit_stream::new(), wit_future::new(|| Err(broken("the program has broken off the body"))));
    let writer = Writer { stream, finish: Box::pin(async { drop(end.write(Ok(None)).await) }) };
    let Some(bytes) = whole.map(Input::into_vec) else { return (Some(contents), trailers, Some(streams::slot(writer))) };
    detached::start(async move {
        if let Ok(writer) = writer.write(&bytes).await {
            writer.end().await;
        }
    });
    (Some(contents), trailers, None)
}

fn headers_of(fields: &Fields) -> Headers {
    fields.copy_all().into_iter().map(|(name, value)| List((name, from_latin1(&value)))).collect()
}

fn fields_of(headers: Headers) -> Fallible<Fields> {
    let entries = headers.into_iter().map(|List((name, value))| (name, to_latin1(value)));
    let entries: Vec<_> = entries.filter(|(name, _)| !HOP_BY_HOP.contains(&name.as_str())).collect();
    Ok(Fields::from_list(&entries).map_err(|error| format!("the host refuses the headers: {error}"))?)
}

fn method_name(method: Method) -> String {
    let name = match method {
        Method::Get => "GET",
        Method::Head => "HEAD",
        Method::Post => "POST",
        Method::Put => "PUT",
        Method::Delete => "DELETE",
        Method::Connect => "CONNECT",
        Method::Options => "OPTIONS",
        Method::Trace => "TRACE",
        Method::Patch => "PATCH",
        Method::Other(name) => return name,
    };
    name.to_owned()
}

fn broken(reason: &str) -> ErrorCode {
    ErrorCode::InternalError(Some(reason.to_owned()))
}

fn coded(error: ErrorCode) -> String {
    let code = match error {
        ErrorCode::HttpRequestDenied => return "EACCES: neither `egress.allow` nor `links` of the component allows the request".to_owned(),
        ErrorCode::DnsError(_) | ErrorCode::DestinationNotFound => "ENOTFOUND",
        ErrorCode::DnsTimeout => "EAI_AGAIN",
        ErrorCode::ConnectionRefused => "ECONNREFUSED",
        ErrorCode::ConnectionTimeout | ErrorCode::ConnectionReadTimeout | ErrorCode::HttpResponseTimeout => "ETIMEDOUT",
        ErrorCode::TlsCertificateError => "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
        _ => "ECONNRESET",
    };
    format!("{code}: {error}")
}
