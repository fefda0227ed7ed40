//! An HTTP/1.1 client. Each request has its own connection, unless the caller asks for [`Client::keep_alive`].

use std::{
    error::Error as StdError,
    fmt, io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use reqwest::{Proxy, Url, redirect::Policy};
use rustls::ClientConfig;
use tokio::{task::spawn_blocking, time::timeout};

use crate::trust::{certificate_problem, tls_config};

/// One request from the lookup to the last byte.
const REQUEST_MAX: Duration = Duration::from_secs(20);

/// A connection with its TLS handshake. It is divided among the addresses of the host.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// Bytes of a response. Certificate chains and key sets have some kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

static PROXIES: LazyLock<Matcher> = LazyLock::new(Matcher::from_env);

static TLS: LazyLock<ClientConfig> = LazyLock::new(tls_config);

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
    idle: Option<Route>,
}

/// The way to one server. Dropping it closes its connection.
#[derive(Debug)]
struct Route {
    origin: String,
    /// For errors: the host, and whether it is reached through a proxy.
    name: String,
    client: reqwest::Client,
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
    Response { host: String, source: Box<dyn StdError + Send + Sync> },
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

    /// Blocks for the lookup. The filter sees the host as reqwest has parsed it, whether it is a name or an address.
    fn route(&self, url: &Url, proxy: Option<Intercept>) -> Result<Route, RequestError> {
        let host = host_of(url);
        let judge = |address| match self.filter.as_ref().map_or(Ok(()), |filter| filter(address)) {
            Ok(()) => Ok(address),
            Err(why) => Err(RequestError::Denied { host: host.clone(), address, why }),
        };
        let port = url.port_or_known_default().expect("the scheme is http or https");
        let verdicts = (host.as_str(), port).to_socket_addrs().map(|addresses| addresses.map(judge).collect::<Vec<_>>());
        // Behind a proxy the name may not resolve here. Where it does, the proxy is no way around the filter.
        let is_remote = verdicts.iter().flatten().all(|verdict| verdict.as_ref().is_ok_and(|address| !address.ip().is_loopback()));
        let mut builder = reqwest::Client::builder().tls_backend_preconfigured(TLS.clone()).http1_only().no_proxy();
        builder = builder.redirect(Policy::none()).connect_timeout(CONNECT_MAX).user_agent(concat!("shoal/", env!("CARGO_PKG_VERSION")));
        let mut name = host.clone();
        if let Some(proxy) = proxy.filter(|_| is_remote && url.scheme() == "https") {
            name.push_str(" through HTTPS_PROXY");
            let tunnel = Proxy::https(proxy.uri().to_string()).map_err(|error| failed(&name, error))?;
            builder = builder.proxy(proxy.basic_auth().cloned().into_iter().fold(tunnel, Proxy::custom_http_auth));
        } else {
            let verdicts = verdicts.map_err(|source| RequestError::Lookup { host: host.clone(), source })?;
            let admitted: Vec<SocketAddr> = verdicts.iter().flatten().copied().collect();
            if admitted.is_empty() {
                let denied = verdicts.into_iter().filter_map(Result::err).next_back();
                return Err(denied.unwrap_or(RequestError::Lookup { host, source: io::ErrorKind::NotFound.into() }));
            }
            if self.filter.is_some() {
                // A second lookup could return other addresses.
                builder = builder.resolve_to_addrs(&host, &admitted);
            }
        }
        let client = builder.build().map_err(|error| failed(&name, error))?;
        Ok(Route { origin: url.origin().ascii_serialization(), name, client })
    }
}

impl KeepAliveClient {
    /// Sends `request`, which has an absolute URL, and reads the whole response.
    ///
    /// # Errors
    /// The same as [`Client::send`].
    pub async fn send(&mut self, request: Request<Bytes>) -> Result<Response<Bytes>, RequestError> {
        let (uri, request) = (request.uri().clone(), reqwest::Request::try_from(request));
        let has_login = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
        let request = request.ok().filter(|request| ["http", "https"].contains(&request.url().scheme()) && !has_login);
        let Some(request) = request else { return Err(RequestError::Url(uri)) };
        let host = host_of(request.url());
        timeout(REQUEST_MAX, self.send_to(request, PROXIES.intercept(&uri))).await.unwrap_or(Err(RequestError::Timeout { host }))
    }

    async fn send_to(&mut self, request: reqwest::Request, proxy: Option<Intercept>) -> Result<Response<Bytes>, RequestError> {
        let (client, url) = (self.client.clone(), request.url().clone());
        if let Some(route) = self.idle.take().filter(|route| route.origin == url.origin().ascii_serialization())
            && let Ok(response) = route.exchange(request.try_clone().expect("its body is in memory")).await
        {
            self.idle = Some(route);
            return Ok(response);
        }
        let route = spawn_blocking(move || client.route(&url, proxy)).await;
        let route = route.map_err(|error| RequestError::Lookup { host: host_of(request.url()), source: error.into() })??;
        let response = route.exchange(request).await?;
        self.idle = Some(route);
        Ok(response)
    }
}

impl Route {
    async fn exchange(&self, request: reqwest::Request) -> Result<Response<Bytes>, RequestError> {
        let response = self.client.execute(request).await.map_err(|error| failed(&self.name, error))?;
        let (head, body) = Response::from(response).into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        Ok(Response::from_parts(head, body.map_err(|source| RequestError::Response { host: self.name.clone(), source })?.to_bytes()))
    }
}

fn host_of(url: &Url) -> String {
    url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned()
}

/// Keeps only the root cause: the message of reqwest contains the URL, which may contain a token.
fn failed(host: &str, error: reqwest::Error) -> RequestError {
    let (host, error) = (host.to_owned(), error.without_url());
    let causes = std::iter::successors(Some(&error as &dyn StdError), |error| (*error).source());
    let cause = io::Error::other(causes.last().map(ToString::to_string).unwrap_or_default());
    match certificate_problem(&error, "SSL_CERT_FILE") {
        Some(problem) => RequestError::Tls { host, source: io::Error::other(problem) },
        None if error.is_connect() || error.is_builder() => RequestError::Connect { host, source: cause },
        None => RequestError::Response { host, source: cause.into() },
    }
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

    /// The error of a GET of `url` with a proxy that refuses it, and the head that the proxy has received.
    async fn get_with_proxy(client: Client, url: &str) -> (String, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxies = Matcher::builder().https(format!("http://a:b@{}", listener.local_addr().expect("bound"))).build_lossy();
        let proxy = proxies.intercept(&url.parse().expect("a URI"));
        let (mut client, mut head) = (client.keep_alive(), String::new());
        let serve = async {
            let mut stream = listener.accept().await?.0;
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await?.into());
            }
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await?;
            std::future::pending::<io::Result<()>>().await
        };
        let error = tokio::select! {
            sent = client.send_to(reqwest::Request::new(http::Method::GET, url.parse().expect("a URL")), proxy) => sent.expect_err("refused"),
            ended = serve => panic!("the proxy failed: {ended:?}"),
        };
        (model::problem::chain(&error), head)
    }

    /// The address is reserved for documentation, and only the proxy is contacted.
    #[tokio::test]
    async fn a_proxy_gets_the_login_but_no_denied_host() {
        let (error, head) = get_with_proxy(Client::default(), "https://192.0.2.1/?token=secret").await;
        assert!(head.starts_with("CONNECT 192.0.2.1:443 ") && head.contains("Basic YTpi"), "{head}");
        assert!(error.starts_with("connecting to 192.0.2.1 through HTTPS_PROXY") && !error.contains("secret"), "{error}");
        let (error, head) = get_with_proxy(Client::with_filter(Arc::new(|_| Err("closed"))), "https://192.0.2.1/").await;
        assert!(error.ends_with("which is closed") && head.is_empty(), "{error} {head}");
    }

    #[tokio::test]
    async fn the_filter_sees_every_spelling_of_a_host_and_no_redirect_is_followed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let own = listener.local_addr().expect("bound");
        let server = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 1024]).await;
                let _ = stream.write_all(b"HTTP/1.1 302 Found\r\nlocation: /next\r\ncontent-length: 0\r\n\r\n").await;
            }
        });
        for host in ["127.0.0.1", "localhost", "0x7f.1", "2130706433"] {
            let request = Request::get(format!("http://{host}:{}/", own.port())).body(Bytes::new()).expect("a request");
            let only_own = Client::with_filter(Arc::new(move |address| if address == own { Ok(()) } else { Err("closed") }));
            assert_eq!(only_own.send(request.clone()).await.expect(host).status(), 302);
            let denied = Client::with_filter(Arc::new(|_| Err("closed"))).send(request).await;
            assert!(matches!(denied, Err(RequestError::Denied { .. })), "{host}: {denied:?}");
        }
        server.abort();
    }

    #[tokio::test]
    async fn reads_a_response_within_the_limit_from_an_admitted_address() {
        assert_eq!(get(Client::default(), 70_000).await, Ok(70_000));
        assert_eq!(get(Client::default(), RESPONSE_BYTES_MAX + 1).await, Err("reading the response of 127.0.0.1".to_owned()));
        let denied = get(Client::with_filter(Arc::new(|_| Err("closed"))), 1).await;
        assert!(denied.as_ref().is_err_and(|error| error.ends_with("which is closed")), "{denied:?}");
    }
}
