//! Servers for the proxy: one that follows the protocol, and one that misbehaves as the path says.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use bytes::Bytes;
use cluster_tests::free_address;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, combinators::BoxBody};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};
use tokio_rustls::TlsAcceptor;

use super::connection_auth::Login;

#[derive(Clone)]
pub enum Kind {
    Http1,
    Http2,
    Tls(TlsAcceptor),
    Faulty,
}

pub struct Target {
    pub address: String,
    pub state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Default)]
pub struct State {
    pub is_sick: AtomicBool,
    /// TLS handshakes wait while a test holds it, as they do for a process of a busy server.
    pub process: tokio::sync::Mutex<()>,
    /// Requests to `/hang` whose connection is open.
    pub hanging: AtomicUsize,
    request_lines: Mutex<Vec<String>>,
}

impl Target {
    pub async fn start(kind: Kind) -> Self {
        Self::start_at(free_address(), kind).await
    }

    pub async fn start_at(address: String, kind: Kind) -> Self {
        let listener = TcpListener::bind(&address).await.unwrap();
        let state = Arc::<State>::default();
        let shared = state.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(accept(stream, kind.clone(), shared.clone()));
            }
        });
        Self { address, state, task }
    }

    /// Closes the listener and all connections, and returns the address.
    pub async fn stop(self) -> String {
        self.task.abort();
        let _ = self.task.await;
        self.address
    }

    /// How often it has received `METHOD PATH`.
    pub fn count(&self, line: &str) -> usize {
        self.state.request_lines.lock().unwrap().iter().filter(|other| *other == line).count()
    }
}

/// A server with a self-signed certificate for `name`, and that certificate as PEM.
pub fn tls(name: &str) -> (Kind, String) {
    let rcgen::CertifiedKey { cert: certificate, signing_key: key } = cluster_tests::tls::self_signed(name);
    let builder = ServerConfig::builder_with_provider(cluster_tests::tls::provider());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config =
        builder.with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::try_from(key.serialize_der()).unwrap()).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    (Kind::Tls(Arc::new(config).into()), certificate.pem())
}

async fn accept(stream: TcpStream, kind: Kind, state: Arc<State>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    match kind {
        Kind::Http1 => serve(stream, false, state).await,
        Kind::Http2 => serve(stream, true, state).await,
        Kind::Tls(acceptor) => {
            drop(state.process.lock().await);
            let stream = acceptor.accept(stream).await?;
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            serve(stream, is_http2, state).await;
        }
        Kind::Faulty => misbehave(stream, &state).await?,
    }
    Ok(())
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(stream: S, is_http2: bool, state: Arc<State>) {
    let login = Arc::<Mutex<Login>>::default();
    let service = service_fn(move |request| respond(request, state.clone(), login.clone()));
    let _ = if is_http2 {
        http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
    } else {
        http1::Builder::new().serve_connection(TokioIo::new(stream), service).await
    };
}

async fn respond(
    request: Request<Incoming>,
    state: Arc<State>,
    login: Arc<Mutex<Login>>,
) -> Result<Response<BoxBody<Bytes, hyper::Error>>, h2::Error> {
    let (head, body) = request.into_parts();
    let line = format!("{} {}", head.method, head.uri.path_and_query().unwrap());
    state.request_lines.lock().unwrap().push(line.clone());
    let response = Response::builder();
    let (response, text) = match head.uri.path() {
        "/echo" => return Ok(response.header("trailer", "x-sum").body(body.boxed()).unwrap()),
        "/count" => (response, body.collect().await.map_or(0, |body| body.to_bytes().len()).to_string()),
        "/length" => {
            let length = head.headers.get("content-length").map_or("none", |value| value.to_str().unwrap());
            (response, format!("{length}/{}", body.collect().await.unwrap().to_bytes().len()))
        }
        "/early" => {
            tokio::spawn(async move {
                let bytes = body.collect().await.map_or(0, |body| body.to_bytes().len());
                state.request_lines.lock().unwrap().push(format!("{line} read {bytes}"));
            });
            (response.status(202), String::new())
        }
        "/refuse" | "/refuse-once" | "/reset" => {
            let bytes = body.collect().await.unwrap().to_bytes().len();
            let is_repeated = state.request_lines.lock().unwrap().iter().filter(|other| **other == line).count() > 1;
            match head.uri.path() {
                "/reset" => return Err(h2::Reason::INTERNAL_ERROR.into()),
                "/refuse-once" if is_repeated => (response, bytes.to_string()),
                _ => return Err(h2::Reason::REFUSED_STREAM.into()),
            }
        }
        "/health" if head.headers.get("x-forwarded-proto").is_none_or(|scheme| scheme != "https") => (response.status(301), String::new()),
        "/connection" => (response, head.headers.get("connection").map_or("none", |value| value.to_str().unwrap()).to_owned()),
        "/health" if state.is_sick.load(SeqCst) => (response.status(503), String::new()),
        "/health" => (response.status(if head.headers["host"] == "web.localhost" { 301 } else { 400 }), String::new()),
        "/whoami" => {
            body.collect().await.unwrap();
            login.lock().unwrap().respond(&head.headers)
        }
        "/forged" => (response.header("x-shoal-refused", "E0503").header("x-large", "x".repeat(50_000)), "ok".to_owned()),
        "/file" => (response.header("etag", "\"1\"").header("accept-ranges", "bytes"), "0123456789".to_owned()),
        _ => {
            let headers =
                head.headers.iter().filter(|(name, _)| !["x-request-id", "traceparent", "via", "connection"].contains(&name.as_str()));
            let mut lines: Vec<_> = headers.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
            lines.extend(head.uri.authority().map(|authority| format!("host: {authority}")));
            lines.sort();
            let body = body.collect().await.unwrap().to_bytes();
            (response, format!("{line}\n{}\n{body:?}", lines.join("\n")))
        }
    };
    Ok(response.body(Full::new(Bytes::from(text)).map_err(|never| match never {}).boxed()).unwrap())
}

async fn read_request_line(stream: &mut TcpStream) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    Ok(head.split(" HTTP/").next().unwrap().to_owned())
}

/// Responds without reading a request body.
async fn misbehave(mut stream: TcpStream, state: &State) -> io::Result<()> {
    let line = read_request_line(&mut stream).await?;
    state.request_lines.lock().unwrap().push(line.clone());
    let path = line.split([' ', '?']).nth(1).unwrap();
    let response = match path {
        "/close" | "/hang" | "/interim" => "",
        "/half-head" | "/endless" => "HTTP/1.1 200 OK\r\nX-Long: ",
        "/garbage" => "SSH-2.0\r\n\r\n",
        "/two-lengths" => {
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"
        }
        "/upgrade" => "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n",
        "/half-body" => "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n",
        "/error" => "HTTP/1.1 503 Busy\r\nConnection: close\r\nContent-Length: 4\r\n\r\nbusy",
        "/hints" => "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nConnection: close\r\n\r\nok",
        "/spaces" => "HTTP/1.0 200 OK\r\nX-A : b\r\n c\r\n\r\nok",
        "/late-body" => "HTTP/1.1 304 Not Modified\r\n\r\n",
        "/late-response" => "HTTP/1.1 304 Not Modified\r\nContent-Length: 19\r\n\r\n",
        "/keep" => "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
        _ => "HTTP/1.0 200 OK\r\n\r\nok",
    };
    stream.write_all(response.as_bytes()).await?;
    match path {
        "/endless" | "/interim" => {
            let filler = if path == "/endless" { "x" } else { "HTTP/1.1 102 Processing\r\n\r\n" }.repeat(4_096);
            loop {
                stream.write_all(filler.as_bytes()).await?;
            }
        }
        "/hang" => {
            state.hanging.fetch_add(1, SeqCst);
            while stream.read_u8().await.is_ok() {}
            state.hanging.fetch_sub(1, SeqCst);
        }
        // The keep-alive timeout expires just as the next request arrives.
        "/keep" => drop(read_request_line(&mut stream).await?),
        "/late-body" | "/late-response" => {
            read_request_line(&mut stream).await?;
            stream.write_all(if path == "/late-body" { "<html>\r\n" } else { "HTTP/1.0 418 No\r\n\r\n" }.as_bytes()).await?;
        }
        _ => {}
    }
    Ok(())
}
