//! An HTTP/1.1 client. Each request has its own connection, unless the caller asks for [`Client::keep_alive`].

use std::{
    fmt, io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri, header, uri::Scheme};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper_util::{
    client::proxy::matcher::{Intercept, Matcher},
    rt::TokioIo,
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    task::{JoinSet, spawn_blocking},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::trust::{certificate_problem, tls_config};

/// One request from the lookup to the last byte.
const REQUEST_MAX: Duration = Duration::from_secs(20);

/// One address of several: a machine without a route to IPv6 must still reach the next.
const CONNECT_MAX: Duration = Duration::from_secs(4);

/// Bytes of a response. Certificate chains and key sets have some kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

static PROXIES: LazyLock<Matcher> = LazyLock::new(Matcher::from_env);

static TLS: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| Arc::new(tls_config()));

/// Says in a few words that complete "the address is …" why no connection may go there. It may block.
pub type AddressFilter = Arc<dyn Fn(SocketAddr) -> Result<(), &'static str> + Send + Sync>;

/// Honors `HTTPS_PROXY` and `NO_PROXY`, and follows no redirects. Cheap to clone.
#[derive(Clone, Default)]
pub struct Client {
    filter: Option<AddressFilter>,
}

/// Reuses its connection while requests go to the same server. A request that fails on a reused connection is sent again on a
/// new connection, so the server may receive it twice.
#[derive(Debug)]
pub struct KeepAliveClient {
    client: Client,
    idle: Option<(Origin, Connection)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Origin {
    is_tls: bool,
    host: String,
    port: u16,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// Closes the connection when dropped.
    _driver: JoinSet<hyper::Result<()>>,
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("`{0}` is not an http or https URL")]
    Url(Uri),
    #[error("looking up {host}")]
    Lookup { host: String, source: io::Error },
    #[error("{host} resolves to {address}, which is {why}")]
    Denied { host: String, address: SocketAddr, why: &'static str },
    #[error("connecting to {host}")]
    Connect { host: String, source: io::Error },
    #[error("setting up TLS with {host}")]
    Tls { host: String, source: io::Error },
    #[error("reading the response of {host}")]
    Response { host: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("{host} did not respond within {REQUEST_MAX:?}")]
    Timeout { host: String },
}

impl Client {
    /// Connects only to the addresses that `filter` admits.
    pub fn with_filter(filter: AddressFilter) -> Self {
        Self { filter: Some(filter) }
    }

    /// Sends `request`, which has an absolute URL, and reads the whole response.
    ///
    /// # Errors
    /// The server cannot be reached or trusted, or its response is too long or too late.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, RequestError> {
        self.keep_alive().send(request).await
    }

    /// A client for frequent requests to one server.
    pub fn keep_alive(&self) -> KeepAliveClient {
        KeepAliveClient { client: self.clone(), idle: None }
    }

    async fn open(&self, origin: &Origin, uri: &Uri) -> Result<Connection, RequestError> {
        let host = &origin.host;
        let stream = self.connect(host, origin.port, PROXIES.intercept(uri).filter(|_| origin.is_tls)).await?;
        let opened = if origin.is_tls {
            Connection::start(secure(stream, host).await.map_err(|source| RequestError::Tls { host: host.clone(), source })?).await
        } else {
            Connection::start(stream).await
        };
        opened.map_err(|error| RequestError::Connect { host: host.clone(), source: io::Error::other(error) })
    }

    async fn connect(&self, host: &str, port: u16, proxy: Option<Intercept>) -> Result<TcpStream, RequestError> {
        let (name, filter) = (host.to_owned(), self.filter.clone());
        let lookup = move || {
            let judge = |address| (address, filter.as_ref().map_or(Ok(()), |filter| filter(address)));
            io::Result::Ok((name.as_str(), port).to_socket_addrs()?.map(judge).collect::<Vec<_>>())
        };
        let host = || host.to_owned();
        let addresses = spawn_blocking(lookup).await.unwrap_or_else(|error| Err(error.into()));
        // Behind a proxy the name may not resolve here. Where it does, the proxy is no way around the filter.
        let is_remote = addresses.iter().flatten().all(|(address, verdict)| verdict.is_ok() && !address.ip().is_loopback());
        if let Some(proxy) = proxy.filter(|_| is_remote) {
            match timeout(2 * CONNECT_MAX, tunnel(&proxy, &host(), port)).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(stream) => return Ok(stream),
                // A server in the own network need not be in `NO_PROXY`.
                Err(error) if addresses.is_ok() => tracing::warn!(host = host(), %error, "the proxy failed; connecting without it"),
                Err(error) => {
                    return Err(RequestError::Connect { host: format!("{} through HTTPS_PROXY", host()), source: io::Error::other(error) });
                }
            }
        }
        let mut error = RequestError::Lookup { host: host(), source: io::ErrorKind::NotFound.into() };
        for (address, verdict) in addresses.map_err(|source| RequestError::Lookup { host: host(), source })? {
            if let Err(why) = verdict {
                error = RequestError::Denied { host: host(), address, why };
                continue;
            }
            match timeout(CONNECT_MAX, TcpStream::connect(address)).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(stream) => {
                    return stream.set_nodelay(true).map(|()| stream).map_err(|source| RequestError::Connect { host: host(), source });
                }
                Err(source) => error = RequestError::Connect { host: host(), source },
            }
        }
        Err(error)
    }
}

impl KeepAliveClient {
    /// Sends `request`, which has an absolute URL, and reads the whole response.
    ///
    /// # Errors
    /// The same as [`Client::send`].
    pub async fn send(&mut self, mut request: Request<Bytes>) -> Result<Response<Bytes>, RequestError> {
        let uri = request.uri().clone();
        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        let authority =
            uri.authority().filter(|authority| (is_tls || uri.scheme() == Some(&Scheme::HTTP)) && !authority.as_str().contains('@'));
        let Some(authority) = authority else { return Err(RequestError::Url(uri)) };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let origin = Origin { is_tls, host: host.clone(), port: authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 }) };
        request.headers_mut().insert(header::HOST, HeaderValue::from_str(authority.as_str()).map_err(|_| RequestError::Url(uri.clone()))?);
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(concat!("shoal/", env!("CARGO_PKG_VERSION"))));
        *request.uri_mut() = uri.path_and_query().cloned().map_or_else(|| Uri::from_static("/"), Uri::from);
        timeout(REQUEST_MAX, self.send_to(origin, &uri, request)).await.unwrap_or(Err(RequestError::Timeout { host }))
    }

    async fn send_to(&mut self, origin: Origin, uri: &Uri, request: Request<Bytes>) -> Result<Response<Bytes>, RequestError> {
        if let Some((_, mut connection)) = self.idle.take().filter(|(connected, _)| *connected == origin)
            && let Ok(response) = connection.exchange(request.clone()).await
        {
            self.idle = Some((origin, connection));
            return Ok(response);
        }
        let mut connection = self.client.open(&origin, uri).await?;
        let response = connection.exchange(request).await.map_err(|source| RequestError::Response { host: origin.host.clone(), source })?;
        self.idle = Some((origin, connection));
        Ok(response)
    }
}

impl Connection {
    async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> hyper::Result<Self> {
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let mut driver = JoinSet::new();
        // An error of the connection also reaches the sender.
        driver.spawn(connection);
        Ok(Self { sender, _driver: driver })
    }

    async fn exchange(&mut self, request: Request<Bytes>) -> Result<Response<Bytes>, Box<dyn std::error::Error + Send + Sync>> {
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request.map(Full::new)).await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes()))
    }
}

async fn tunnel(proxy: &Intercept, host: &str, port: u16) -> Result<TcpStream, Box<dyn std::error::Error + Send + Sync>> {
    if proxy.uri().scheme() != Some(&Scheme::HTTP) {
        return Err("only an http:// proxy is supported".into());
    }
    // Divides the timeout among the addresses of the proxy.
    let addresses = (proxy.uri().host().unwrap_or_default().trim_matches(['[', ']']), proxy.uri().port_u16().unwrap_or(80));
    let addresses: Vec<SocketAddr> = lookup_host(addresses).await?.collect();
    let mut stream = Err(io::Error::from(io::ErrorKind::NotFound));
    for address in &addresses {
        let share = CONNECT_MAX / u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        stream = timeout(share, TcpStream::connect(address)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if stream.is_ok() {
            break;
        }
    }
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream?)).await?;
    let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut request = Request::connect(&target).header(header::HOST, &target).body(Full::<Bytes>::default())?;
    request.headers_mut().extend(proxy.basic_auth().map(|login| (header::PROXY_AUTHORIZATION, login.clone())));
    let established = async {
        let status = sender.send_request(request).await?.status();
        if status.is_success() { Ok(()) } else { Err(Box::<dyn std::error::Error + Send + Sync>::from(format!("it answers {status}"))) }
    };
    let ((), parts) = tokio::try_join!(established, async { Ok(connection.without_shutdown().await?) })?;
    Ok(parts.io.into_inner())
}

async fn secure(stream: TcpStream, host: &str) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>> {
    let config = spawn_blocking(|| TLS.clone()).await?;
    let connected = TlsConnector::from(config).connect(ServerName::try_from(host.to_owned()).map_err(io::Error::other)?, stream).await;
    connected.map_err(|error| certificate_problem(&error, "SSL_CERT_FILE").map_or(error, io::Error::other))
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Client").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// The result of a GET to a server that answers with `body_bytes` bytes.
    async fn get(client: Client, body_bytes: usize) -> Result<usize, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let request = Request::get(format!("http://{}/keys", listener.local_addr().expect("bound"))).body(Bytes::new()).expect("a request");
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            let _ = stream.read(&mut [0; 1024]).await?;
            stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {body_bytes}\r\n\r\n{}", "x".repeat(body_bytes)).as_bytes()).await
        });
        let result = client.send(request).await.map(|response| response.body().len()).map_err(|error| error.to_string());
        server.abort();
        result
    }

    #[tokio::test]
    async fn keep_alive_reuses_a_connection_and_replaces_a_closed_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let request = Request::get(format!("http://{}/", listener.local_addr().expect("bound"))).body(Bytes::new()).expect("a request");
        let server = tokio::spawn(async move {
            for connection in ["a", "b"] {
                let (mut stream, _) = listener.accept().await?;
                for _ in 0..2 {
                    let _ = stream.read(&mut [0; 1024]).await?;
                    stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{connection}").as_bytes()).await?;
                }
            }
            io::Result::Ok(())
        });
        let mut client = Client::default().keep_alive();
        for connection in ["a", "a", "b", "b"] {
            assert_eq!(client.send(request.clone()).await.expect("a response").into_body(), connection);
        }
        server.abort();
    }

    #[tokio::test]
    async fn a_proxy_gets_the_login_and_hands_the_connection_over() {
        for status in [200, 403] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let proxies = Matcher::builder().https(format!("http://a:b@{}", listener.local_addr().expect("bound"))).build();
            let proxy = proxies.intercept(&Uri::from_static("https://id.example")).expect("it applies");
            let serve = async {
                let (mut stream, mut head) = (listener.accept().await?.0, String::new());
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await?.into());
                }
                assert!(head.starts_with("CONNECT id.example:443 ") && head.contains("Basic YTpi"), "{head}");
                stream.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await?;
                stream.read_u8().await
            };
            let ask = async { tunnel(&proxy, "id.example", 443).await.ok()?.write_u8(7).await.ok() };
            assert_eq!(tokio::join!(serve, ask).0.ok(), (status == 200).then_some(7));
        }
    }

    #[tokio::test]
    async fn reads_a_response_within_the_limit_from_an_admitted_address() {
        assert_eq!(get(Client::default(), 70_000).await, Ok(70_000));
        assert_eq!(get(Client::default(), RESPONSE_BYTES_MAX + 1).await, Err("reading the response of 127.0.0.1".to_owned()));
        let denied = get(Client::with_filter(Arc::new(|_| Err("closed"))), 1).await;
        assert!(denied.as_ref().is_err_and(|error| error.ends_with("which is closed")), "{denied:?}");
    }
}
