//! Certificates for tests and clients that trust them. Must never skip certificate verification.

use std::{fs, path::Path, sync::Arc};

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::raw::{self, Answer};

/// A self-signed certificate for `name`. It is marked as a CA, like the certificates of `openssl req -x509`.
pub fn self_signed(name: &str) -> rcgen::CertifiedKey<KeyPair> {
    let mut params = CertificateParams::new([name.to_owned()]).expect("a valid name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let signing_key = KeyPair::generate().expect("a key");
    rcgen::CertifiedKey { cert: params.self_signed(&signing_key).expect("a certificate"), signing_key }
}

/// A CA that a test's clients trust.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    /// Creates a CA that no other client trusts.
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("an empty list of names is valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a self-signed certificate"))
    }

    /// Writes `HOST.crt` and `HOST.key` into `directory`.
    pub fn write(&self, directory: &Path, host: &str) {
        let (chain, key) = self.issue(&[host], 2100);
        fs::write(directory.join(format!("{host}.crt")), chain).expect("the directory is writable");
        fs::write(directory.join(format!("{host}.key")), key).expect("the directory is writable");
    }

    /// Issues a certificate for `hosts` that expires at the start of `year`; returns its chain and its key as PEM.
    pub fn issue(&self, hosts: &[&str], year: i32) -> (String, String) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("names");
        params.not_before = rcgen::date_time_ymd(2000, 1, 1);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        (params.signed_by(&key, &self.0).expect("a certificate").pem(), key.serialize_pem())
    }

    /// Settings of a client that trusts only this CA and offers `protocols` by ALPN.
    pub fn client(&self, protocols: &[&str]) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("a CA certificate");
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("versions");
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Arc::new(config)
    }
}

/// Opens a TLS connection to `address` with the server name `host`.
pub async fn connect(address: &str, host: &str, client: &Arc<ClientConfig>) -> std::io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
    let shake = async { TlsConnector::from(client.clone()).connect(name, TcpStream::connect(address).await?).await };
    tokio::time::timeout(crate::DEADLINE, shake).await?
}

/// Sends one request by HTTP/1.1.
pub async fn send_h1(stream: TlsStream<TcpStream>, mut request: Request<Full<Bytes>>) -> anyhow::Result<Answer> {
    *request.uri_mut() = request.uri().path().parse()?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let driver = tokio::spawn(connection);
    let answer = raw::read(sender.send_request(request).await?).await;
    driver.abort();
    answer
}

/// Sends one request by HTTP/2.
pub async fn send_h2(stream: TlsStream<TcpStream>, mut request: Request<Full<Bytes>>) -> anyhow::Result<Answer> {
    request.headers_mut().remove("host");
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let driver = tokio::spawn(connection);
    let answer = raw::read(sender.send_request(request).await?).await;
    driver.abort();
    answer
}

/// The cryptography that the nodes use.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
