//! Listeners during cluster formation: answers authenticated peers on the peer port, and health checks elsewhere. All
//! other requests get E0622.

use std::{
    convert::Infallible,
    io,
    net::{SocketAddr, TcpListener},
    os::unix::net::UnixListener,
    sync::Arc,
};

use api::{
    peer::{FORM_PATH, FormRequest, PROOF_HEADER},
    v1::{Details, ErrorBody, ErrorDetail, ReadyView},
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::{Code, quantity::Millis};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::timeout,
};
use transport::Protocol;

use crate::formation::{
    error::FormationError,
    forming_node::FormingNode,
    limits::{ACCEPT_BACKOFF, CONNECTION_LIFETIME_MAX, CONNECTIONS_MAX, MESSAGE_BYTES_MAX},
};

/// The sockets of this server. Its control plane takes them over after the formation.
#[derive(Debug)]
pub struct FormationListeners {
    /// For other servers.
    pub peer: TcpListener,
    /// The API over TCP.
    pub api: TcpListener,
    /// The API for local programs.
    pub api_socket: UnixListener,
    /// Prometheus.
    pub metrics: Option<TcpListener>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListenerKind {
    /// Other servers, over TLS.
    Peer,
    /// API clients and health checks, over TLS.
    Tls,
    /// The same without TLS.
    Plain,
}

impl FormationListeners {
    /// Serves all sockets until the tasks are dropped.
    ///
    /// # Errors
    /// A socket cannot be used.
    pub(crate) fn serve(self, machine: &Arc<FormingNode>) -> Result<JoinSet<()>, FormationError> {
        let mut tasks = JoinSet::new();
        self.listen(machine, &mut tasks).map_err(FormationError::Listen)?;
        Ok(tasks)
    }

    fn listen(self, machine: &Arc<FormingNode>, tasks: &mut JoinSet<()>) -> io::Result<()> {
        // The same rule as in the control plane: plain HTTP on loopback, TLS elsewhere.
        let api = if self.api.local_addr()?.ip().is_loopback() { ListenerKind::Plain } else { ListenerKind::Tls };
        tasks.spawn(serve(tcp(self.peer)?, machine.clone(), ListenerKind::Peer));
        tasks.spawn(serve(tcp(self.api)?, machine.clone(), api));
        if let Some(metrics) = self.metrics {
            tasks.spawn(serve(tcp(metrics)?, machine.clone(), ListenerKind::Plain));
        }
        self.api_socket.set_nonblocking(true)?;
        tasks.spawn(serve_socket(tokio::net::UnixListener::from_std(self.api_socket)?, machine.clone()));
        Ok(())
    }
}

fn tcp(listener: TcpListener) -> io::Result<tokio::net::TcpListener> {
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

/// The connections of one listener. They end with it.
#[derive(Debug)]
struct Connections {
    slots: Arc<Semaphore>,
    tasks: JoinSet<()>,
}

impl Connections {
    fn new() -> Self {
        Self { slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)), tasks: JoinSet::new() }
    }

    /// Connections above the limit stay in the accept queue.
    async fn acquire_slot(&mut self) -> OwnedSemaphorePermit {
        while self.tasks.try_join_next().is_some() {}
        self.slots.clone().acquire_owned().await.expect("the places are never closed")
    }

    fn spawn(&mut self, place: OwnedSemaphorePermit, conversation: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(async move {
            if timeout(CONNECTION_LIFETIME_MAX, conversation).await.is_err() {
                tracing::debug!("a connection timed out");
            }
            drop(place);
        });
    }
}

async fn serve(listener: tokio::net::TcpListener, machine: Arc<FormingNode>, door: ListenerKind) {
    let mut connections = Connections::new();
    loop {
        let place = connections.acquire_slot().await;
        match listener.accept().await {
            Ok((stream, from)) => connections.spawn(place, serve_tcp(stream, from, machine.clone(), door)),
            Err(error) => back_off(&error).await,
        }
    }
}

async fn serve_socket(listener: tokio::net::UnixListener, machine: Arc<FormingNode>) {
    let mut connections = Connections::new();
    loop {
        let place = connections.acquire_slot().await;
        match listener.accept().await {
            Ok((stream, _)) => connections.spawn(place, serve_http(stream, Protocol::Http1, machine.clone(), ListenerKind::Plain)),
            Err(error) => back_off(&error).await,
        }
    }
}

async fn back_off(error: &io::Error) {
    tracing::warn!(error = %error, "a connection cannot be accepted");
    tokio::time::sleep(ACCEPT_BACKOFF).await;
}

async fn serve_tcp(stream: tokio::net::TcpStream, from: SocketAddr, machine: Arc<FormingNode>, door: ListenerKind) {
    if door == ListenerKind::Plain {
        return serve_http(stream, Protocol::Http1, machine, door).await;
    }
    match machine.acceptor.accept_tcp(stream, from).await {
        Ok(accepted) => serve_http(accepted.stream, accepted.protocol, machine, door).await,
        Err(error) => tracing::debug!(client.addr = %from, error = %error, "a handshake failed"),
    }
}

async fn serve_http<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    stream: S,
    protocol: Protocol,
    machine: Arc<FormingNode>,
    door: ListenerKind,
) {
    let service = service_fn(move |request| {
        let machine = machine.clone();
        async move { Ok::<_, Infallible>(respond(&machine, door, request).await) }
    });
    let stream = TokioIo::new(stream);
    let ended = match protocol {
        Protocol::Http1 => http1::Builder::new().timer(TokioTimer::new()).serve_connection(stream, service).await,
        Protocol::Http2 => http2::Builder::new(TokioExecutor::new()).timer(TokioTimer::new()).serve_connection(stream, service).await,
    };
    if let Err(error) = ended {
        tracing::debug!(error = %error, "a connection ended with an error");
    }
}

async fn respond(machine: &FormingNode, door: ListenerKind, request: Request<Incoming>) -> Response<Full<Bytes>> {
    if door == ListenerKind::Peer && request.method() == Method::POST && request.uri().path() == FORM_PATH {
        return answer_peer(machine, request).await.unwrap_or_else(|refused| refused);
    }
    match request.uri().path() {
        "/healthz" => text(StatusCode::OK, "alive\n"),
        "/readyz" => {
            let waits_for = machine.waits.borrow().iter().map(ToString::to_string).collect();
            let uptime = Millis(u64::try_from(machine.started.elapsed().as_millis()).unwrap_or(u64::MAX));
            json(StatusCode::SERVICE_UNAVAILABLE, &ReadyView { ready: false, waits_for, trouble: Vec::new(), worker: None, uptime })
        }
        _ => {
            let waits: Vec<String> = machine.waits.borrow().iter().map(ToString::to_string).collect();
            let message = format!("this server has no cluster yet: it waits for {}", waits.join("; "));
            refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                Code::E0622,
                message,
                "it is forming a cluster with the other machines in --peers; fix what it waits for",
            )
        }
    }
}

/// Answers a machine that proves to have the same formation token.
async fn answer_peer(machine: &FormingNode, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Response<Full<Bytes>>> {
    let proof = request.headers().get(PROOF_HEADER).and_then(|proof| proof.to_str().ok()).unwrap_or_default().to_owned();
    let malformed = |why: String| refusal(StatusCode::BAD_REQUEST, Code::E0408, format!("a formation request {why}"), "");
    let body = Limited::new(request.into_body(), MESSAGE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| malformed(format!("was interrupted: {error}")))?.to_bytes();
    if !machine.token.request_proof(machine.shown_authority, &body).matches(&proof) {
        let message = "the two machines have different formation tokens";
        return Err(refusal(StatusCode::FORBIDDEN, Code::E0619, message.to_owned(), "give every machine the same token"));
    }
    let question: FormRequest = serde_json::from_slice(&body).map_err(|error| malformed(format!("is invalid: {error}")))?;
    let answer = machine.answer(&question).map_err(|error| {
        tracing::error!(error = %error, "this machine cannot bind itself to the cluster");
        refusal(StatusCode::INTERNAL_SERVER_ERROR, Code::E0607, error.to_string(), "")
    })?;
    let answer = serde_json::to_vec(&answer).expect("an answer holds text only");
    let proof = machine.token.response_proof(machine.shown_authority, &body, &answer).to_string();
    let mut response = Response::new(Full::from(answer));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(PROOF_HEADER, HeaderValue::from_str(&proof).expect("a proof has letters and digits only"));
    Ok(response)
}

fn refusal(status: StatusCode, code: Code, message: String, help: &str) -> Response<Full<Bytes>> {
    let error = ErrorDetail { code: code.into(), message, help: help.to_owned(), details: Details::default() };
    json(status, &ErrorBody { error })
}

fn json(status: StatusCode, value: &impl serde::Serialize) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(serde_json::to_vec(value).expect("wire types have string keys only")));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

fn text(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response
}
