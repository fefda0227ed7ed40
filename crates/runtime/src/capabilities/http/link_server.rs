//! Lets an ordinary socket reach a link. `NAME.internal` resolves to an address that exists only in the sandbox, and a connection to its
//! port 80 ends at an HTTP server of the host. Its requests then take the path of `wasi:http`, with all limits and the gate of a Volume.

use std::{
    convert::Infallible,
    future::poll_fn,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    task::Poll,
};

use antidote::Mutex;
use futures_util::FutureExt as _;
use http::{Request, Response, StatusCode, Uri, Version, header, uri::PathAndQuery};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use model::{id::Name, links::LINK_DOMAIN};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpHooks as _};

use super::{EgressGrant, HttpState, OutboundHttp, data_links::OWN_APP_LINK};
use crate::{
    limits::{HEADER_BYTES_MAX, LINK_STREAMS_MAX},
    listen::{limits::STREAM_WINDOW_BYTES, pipe::HostEnd},
};

/// The address of the first link. The range is reserved, so it hides no host.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(240, 1, 0, 1);

/// Serves one connection to a link.
pub(crate) struct LinkServer {
    host: String,
    outbound: Arc<Mutex<OutboundHttp>>,
}

impl EgressGrant {
    fn link_names(&self) -> impl Iterator<Item = &str> {
        self.links.0.keys().chain(self.data_links.keys()).map(Name::as_str).chain([OWN_APP_LINK])
    }

    /// Whether the manifest has any.
    pub(crate) fn has_links(&self) -> bool {
        !self.links.0.is_empty() || !self.data_links.is_empty()
    }

    /// The address of `host`, if it is a link. A `tcp` rule that names the host goes first, because it means a server with that name.
    pub(crate) fn link_address(&self, host: &str) -> Option<IpAddr> {
        let host = host.trim_end_matches('.');
        let name = host.strip_suffix(LINK_DOMAIN)?.strip_suffix('.')?;
        let index = self.link_names().position(|link| link == name)?;
        let rule = format!("tcp://{host}:");
        let is_server = self.rules().allow.iter().any(|allowed| allowed.to_string().starts_with(&rule));
        (!is_server).then(|| Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + index as u32).into())
    }
}

impl HttpState {
    /// `None` unless `address` belongs to a link. A link has a server only on port 80.
    pub(crate) fn link_server(&mut self, address: SocketAddr) -> Option<Option<LinkServer>> {
        let IpAddr::V4(ip) = address.ip().to_canonical() else { return None };
        let own = &mut self.outbound;
        let name = own.egress.link_names().nth(ip.to_bits().checked_sub(FIRST_ADDRESS.to_bits())? as usize)?;
        let (host, counts) = (format!("{name}.{LINK_DOMAIN}"), Arc::clone(own.counts()));
        if address.port() != 80 {
            let text = || format!("E0313: a connection to {host}:{} denied: the link is reached as http://{host}/", address.port());
            counts.denials.log(&own.log, text);
            return Some(None);
        }
        let outbound = self.of_sockets.get_or_insert_with(|| {
            let (egress, log, trace, trace_lookup) =
                (Arc::clone(&own.egress), own.log.clone(), own.trace.clone(), own.trace_lookup.clone());
            Arc::new(Mutex::new(OutboundHttp {
                egress,
                log,
                trace,
                trace_lookup,
                counts: Some(counts),
                queued_requests: Default::default(),
            }))
        });
        Some(Some(LinkServer { host, outbound: Arc::clone(outbound) }))
    }
}

impl LinkServer {
    /// Speaks HTTP/1.1, and HTTP/2 by prior knowledge, until the guest drops the guard with its socket. A guest may write a request and
    /// close at once, so a request of HTTP/1.1 that is not safe is still delivered.
    pub(crate) fn serve(self, connection: HostEnd) -> DropGuard {
        let executor = self.outbound.lock().egress.connector().executor().clone();
        let (closed, undelivered) = (CancellationToken::new(), TaskTracker::new());
        let (guard, calls) = (closed.clone().drop_guard(), undelivered.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let token = (!request.method().is_safe() && request.version() < Version::HTTP_2).then(|| calls.token());
            self.call(request).inspect(move |_| drop(token))
        });
        executor.spawn(async move {
            let mut builder = auto::Builder::new(TokioExecutor::new());
            builder.http1().half_close(true).max_buf_size(HEADER_BYTES_MAX);
            let mut http2 = builder.http2();
            http2.max_concurrent_streams(LINK_STREAMS_MAX).max_header_list_size(HEADER_BYTES_MAX as u32);
            http2.initial_stream_window_size(STREAM_WINDOW_BYTES).max_send_buf_size(STREAM_WINDOW_BYTES as usize);
            let (mut served, mut closed) = (pin!(builder.serve_connection(TokioIo::new(connection), service)), pin!(closed.cancelled()));
            poll_fn(|context| {
                // In this order, the server has read all that was written before the close.
                let is_closed = closed.poll_unpin(context).is_ready();
                let has_ended = served.poll_unpin(context).is_ready();
                if has_ended || (is_closed && undelivered.is_empty()) { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        });
        guard
    }

    /// The address decides the link, whatever `Host` the request has.
    fn call(&self, request: Request<Incoming>) -> impl Future<Output = Result<Response<WasiBody>, Infallible>> + use<> {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        head.uri = Uri::builder().scheme("http").authority(&*self.host).path_and_query(path).build().expect("a link name is a host");
        head.version = Version::HTTP_11;
        head.extensions.clear();
        wasmtime_wasi_http::DEFAULT_FORBIDDEN_HEADERS.iter().for_each(|name| drop(head.headers.remove(name)));
        let body = body.map_err(|error| Error::InternalError(Some(error.to_string()))).boxed_unsync();
        let mut outbound = self.outbound.lock();
        if outbound.trace_lookup.is_some() {
            outbound.trace = None;
        }
        let response = outbound.send_request(Request::from_parts(head, body), None, Box::new(async { Ok(()) }));
        async move {
            let mut response = Box::into_pin(response).await.map_or_else(|error| failure(&error), |(response, _)| response);
            // Such a head is the whole response. grpc-go reads its status only if the same frame ends the stream.
            if response.headers().contains_key("grpc-status") {
                let _ = std::mem::take(response.body_mut()).frame().await;
            }
            Ok(response)
        }
    }
}

/// A socket has no error codes, so the server answers as a proxy does.
fn failure(error: &Error) -> Response<WasiBody> {
    let status = match error {
        Error::LoopDetected => StatusCode::LOOP_DETECTED,
        Error::ConnectionTimeout | Error::ConnectionReadTimeout | Error::HttpResponseTimeout => StatusCode::GATEWAY_TIMEOUT,
        Error::ConnectionLimitReached | Error::DestinationUnavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_GATEWAY,
    };
    let body = Full::from(format!("the call over the link failed: {error}\n")).map_err(|never| match never {}).boxed_unsync();
    Response::builder().status(status).header(header::CONTENT_TYPE, "text/plain").body(body).expect("its parts are valid constants")
}
