//! The layer for routes with `websocket`. Owns the handshake (RFC 6455, and RFC 8441 over HTTP/2), which becomes the event `open`,
//! and the headers of all events. Other requests of such a route pass as they are.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::SystemTime,
};

use antidote::Mutex;
use bytes::Bytes;
use data_encoding::BASE64;
use futures_util::future::{Either, Ready, ready};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use http_body::Body;
use model::id::AppId;
use tower::Service;

use super::{
    channels::Subscriber,
    relay::{accept_value, add_upgrade_headers},
    reply::{Close, Reply, detached},
};
use crate::{
    body::RequestBody,
    error::BoxError,
    headers::{remove_headers, strip_hop_by_hop},
    host, normalize,
    policy::{
        auth::{BEARER_PROTOCOL, bearer_of_authorization, offered_protocols},
        header_names,
    },
    refusal::{Refusal, SocketRefusal},
    request::{HostAndPath, RoutedRequest, SocketDraw},
    table::Route,
    telemetry::request_id::RequestId,
};

const EVENT: HeaderName = HeaderName::from_static("x-shoal-event");
const CONNECTION: HeaderName = HeaderName::from_static("x-shoal-connection");
const STATE: HeaderName = HeaderName::from_static("x-shoal-state");
const CLOSE_CODE: HeaderName = HeaderName::from_static("x-shoal-close-code");

/// Starts the session of an accepted socket. An extension of a request whose connection can be upgraded.
#[derive(Clone)]
pub(crate) struct Upgrader(pub(crate) Arc<Mutex<Option<StartSession>>>);

pub(crate) type StartSession = Box<dyn FnOnce(Accepted) + Send>;

/// A socket that its component has accepted.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The handshake, which every event repeats.
    pub(crate) head: Request<()>,
    pub(crate) address: HostAndPath,
    pub(crate) id: HeaderValue,
    pub(crate) subscriber: Subscriber,
    pub(crate) state: Option<HeaderValue>,
    /// The response to `open` has closed it at once.
    pub(crate) close: Option<Close>,
    /// `maxBody` of its route.
    pub(crate) message_bytes_max: u64,
}

/// What has happened on a socket. An extension of the request that tells its component.
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) app: AppId,
    pub(crate) id: HeaderValue,
    pub(crate) state: Option<HeaderValue>,
    /// Of `close`; `None` for a message.
    pub(crate) close_code: Option<u16>,
}

#[derive(Debug, Clone)]
pub(crate) struct Handshake<S> {
    pub(crate) inner: S,
}

type Opening<B> = Pin<Box<dyn Future<Output = Result<Response<B>, Refusal>> + Send>>;

impl<S, B> Service<RoutedRequest> for Handshake<S>
where
    S: Service<RoutedRequest, Response = Response<B>, Error = Refusal, Future: Send + 'static>,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<B>;
    type Error = Refusal;
    type Future = Either<S::Future, Either<Ready<Result<Response<B>, Refusal>>, Opening<B>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        let refuse = |refusal| Either::Right(Either::Left(ready(Err(refusal))));
        if routed.address.is_socket {
            return if describe_event(&mut routed) { Either::Left(self.inner.call(routed)) } else { refuse(Refusal::NoRoute) };
        }
        if !routed.route.takes_sockets() || !normalize::is_websocket(&routed.request) {
            return Either::Left(self.inner.call(routed));
        }
        match Pending::new(&mut routed) {
            Ok(pending) => Either::Right(Either::Right(Box::pin(pending.open(self.inner.call(routed))))),
            Err(refusal) => refuse(refusal.into()),
        }
    }
}

/// Sets the headers of an event. Returns false if its route is not for its socket any more.
fn describe_event(routed: &mut RoutedRequest) -> bool {
    let event = routed.request.extensions_mut().remove::<Event>();
    let Some(event) = event.filter(|event| routed.route.takes_sockets() && routed.route.rule.component.app == event.app) else {
        return false;
    };
    let headers = routed.request.headers_mut();
    headers.insert(EVENT, HeaderValue::from_static(if event.close_code.is_some() { "close" } else { "message" }));
    headers.insert(CONNECTION, event.id);
    headers.extend(event.state.map(|state| (STATE, state)));
    headers.extend(event.close_code.map(|code| (CLOSE_CODE, code.into())));
    true
}

/// A valid handshake whose component has not answered yet.
struct Pending {
    socket: Accepted,
    start: StartSession,
    /// `Sec-WebSocket-Accept`; HTTP/2 has none.
    accept: Option<HeaderValue>,
    /// Its page may neither use nor replace the cookies of the visitor.
    is_foreign: bool,
    exchange: Arc<crate::exchange::Exchange>,
}

impl Pending {
    /// Checks the handshake, and turns `routed` into the event `open`.
    fn new(routed: &mut RoutedRequest) -> Result<Self, SocketRefusal> {
        let accept = check(routed)?;
        let is_foreign = check_origin(routed)?;
        let upgrader = routed.request.extensions_mut().remove::<Upgrader>().ok_or(SocketRefusal::Handshake)?;
        let start = upgrader.0.lock().take().ok_or(SocketRefusal::Handshake)?;
        // Not the id of the request, which a proxy may choose.
        let id = RequestId::new(SystemTime::now());
        let (rule, exchange) = (&routed.route.rule, routed.exchange.clone());
        let subscriber = exchange.connection.gateway.sockets.add(rule.component.app.clone(), id.text()).ok_or(SocketRefusal::Full)?;
        let (id, message_bytes_max) = (id.header().clone(), rule.max_body_bytes);
        routed.address.is_socket = true;
        if let Some(choice) = &mut routed.choice {
            (choice.other, choice.is_safe) = (None, false);
        }
        let request = &mut routed.request;
        *request.method_mut() = Method::POST;
        *request.body_mut() = RequestBody::empty(exchange.clone());
        strip_hop_by_hop(request.headers_mut());
        // The body of a response becomes a message as it is.
        let is_of_handshake = |name: &str| matches!(name, "sec-websocket-key" | "sec-websocket-version" | "sec-websocket-extensions");
        remove_headers(request.headers_mut(), |name| is_of_handshake(name) || name.starts_with("content-") || name == "accept-encoding");
        let head = copy_head(request, Method::POST);
        request.headers_mut().extend([(EVENT, HeaderValue::from_static("open")), (CONNECTION, id.clone())]);
        let socket = Accepted { head, address: routed.address.clone(), id, subscriber, state: None, close: None, message_bytes_max };
        Ok(Self { socket, start, accept, is_foreign, exchange })
    }

    /// Any response but a success goes to the client as it is.
    async fn open<B: Body<Data = Bytes, Error: Into<BoxError>>>(
        self,
        response: impl Future<Output = Result<Response<B>, Refusal>>,
    ) -> Result<Response<B>, Refusal> {
        let Self { mut socket, start, accept, is_foreign, exchange } = self;
        let mut response = response.await?;
        if is_foreign {
            response.headers_mut().remove(header::SET_COOKIE);
        }
        if !response.status().is_success() {
            return Ok(response);
        }
        let mut headers = HeaderMap::new();
        let applied = Reply::read(response).await.and_then(|reply| {
            headers.extend(reply.headers.get_all(header::SET_COOKIE).iter().map(|cookie| (header::SET_COOKIE, cookie.clone())));
            headers.extend(reply.headers.get(header::SEC_WEBSOCKET_PROTOCOL).map(|name| (header::SEC_WEBSOCKET_PROTOCOL, name.clone())));
            reply.apply(&mut socket.subscriber, &mut socket.state)
        });
        socket.close = applied.err();
        choose_bearer_protocol(socket.head.headers(), &mut headers);
        start(socket);
        let Some(accept) = accept else { return Err(Refusal::answer(StatusCode::OK, headers, "")) };
        exchange.connection.upgrade();
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
        add_upgrade_headers(&mut headers);
        Err(Refusal::answer(StatusCode::SWITCHING_PROTOCOLS, headers, ""))
    }
}

/// Returns `Sec-WebSocket-Accept` for HTTP/1.1.
fn check(routed: &RoutedRequest) -> Result<Option<HeaderValue>, SocketRefusal> {
    let request = &routed.request;
    check_version(request.headers())?;
    if request.version() == Version::HTTP_2 {
        return Ok(None);
    }
    check_key(request).map(|key| Some(accept_value(key)))
}

/// Refuses the page of another site unless `cors` admits it. Returns whether it is admitted only by `*`, and so without credentials.
pub(super) fn check_origin(routed: &mut RoutedRequest) -> Result<bool, SocketRefusal> {
    // Browsers send the cookies of this host with the socket of any page, and apply no CORS to it.
    let cors = routed.route.cors();
    let is_trusted = |origin: &&HeaderValue| is_same_host(origin, &routed.address.host) || cors.is_some_and(|cors| cors.names(origin));
    let Some(foreign) = routed.request.headers().get(header::ORIGIN).filter(|origin| !is_trusted(origin)) else { return Ok(false) };
    if !cors.is_some_and(|cors| cors.allows(foreign)) {
        return Err(SocketRefusal::Origin);
    }
    remove_ambient_credentials(routed.request.headers_mut());
    Ok(true)
}

pub(super) fn check_version(headers: &HeaderMap) -> Result<(), SocketRefusal> {
    if headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13") { Ok(()) } else { Err(SocketRefusal::Version) }
}

/// Returns the key of a GET without a body.
pub(super) fn check_key(request: &Request<RequestBody>) -> Result<&HeaderValue, SocketRefusal> {
    let is_key = |key: &&HeaderValue| BASE64.decode(key.as_bytes()).is_ok_and(|nonce| nonce.len() == 16);
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY).filter(is_key);
    key.filter(|_| request.method() == Method::GET && request.body().is_end_stream()).ok_or(SocketRefusal::Handshake)
}

/// A browser that has offered subprotocols fails unless one is chosen, and the component need not know the subprotocol of `auth`.
pub(super) fn choose_bearer_protocol(request: &HeaderMap, response: &mut HeaderMap) {
    if let Some(Ok(bearer)) = offered_protocols(request).find(|name| name.starts_with(BEARER_PROTOCOL)).map(str::parse) {
        response.entry(header::SEC_WEBSOCKET_PROTOCOL).or_insert(bearer);
    }
}

/// Whether `route` still admits the page of an open socket, with the credentials that its `head` has kept.
pub(super) fn is_origin_allowed(route: &Route, address: &HostAndPath, head: &HeaderMap) -> bool {
    let has_ambient =
        head.contains_key(header::COOKIE) || head.contains_key(header::AUTHORIZATION) && bearer_of_authorization(head).is_none();
    let is_listed = |origin| route.cors().is_some_and(|cors| if has_ambient { cors.names(origin) } else { cors.allows(origin) });
    head.get(header::ORIGIN).is_none_or(|origin| is_same_host(origin, &address.host) || is_listed(origin))
}

/// `*` in `cors` admits any page, and never as its visitor. A browser adds no bearer token by itself.
fn remove_ambient_credentials(headers: &mut HeaderMap) {
    headers.remove(header::COOKIE);
    if bearer_of_authorization(headers).is_none() {
        headers.remove(header::AUTHORIZATION);
    }
}

/// Without the port, which a proxy may change and which cookies ignore.
fn is_same_host(origin: &HeaderValue, own: &str) -> bool {
    origin.to_str().ok().and_then(|origin| host::normalize(origin.split_once("://")?.1)).is_some_and(|host| host == own)
}

/// The head of `request` in memory of its own: the original shares the read buffer of the connection.
pub(super) fn copy_head<B>(request: &Request<B>, method: Method) -> Request<()> {
    let mut head = Request::new(());
    *head.method_mut() = method;
    *head.uri_mut() = request.uri().to_string().parse::<Uri>().unwrap_or_else(|_| request.uri().clone());
    *head.headers_mut() = header_names::with_hidden(request).map(|(name, value)| (name.clone(), detached(value))).collect();
    if let Some(draw) = request.extensions().get::<SocketDraw>() {
        head.extensions_mut().insert(*draw);
    }
    head
}
