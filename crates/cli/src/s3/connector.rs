//! The HTTP client for S3 and its credential services. The built-in client of `object_store` cannot use Shoal's certificate verifier.

use std::{error::Error, time::Duration};

use futures_util::future::BoxFuture;
use object_store::{
    ClientConfigKey as Key, ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use outbound::{TrustStore, Verification, certificate_problem};
use reqwest::{Client, ClientBuilder, NoProxy, Proxy};

type SetDuration = fn(ClientBuilder, Duration) -> ClientBuilder;

const DURATIONS: [(Key, SetDuration); 6] = [
    (Key::Timeout, ClientBuilder::timeout),
    (Key::ConnectTimeout, ClientBuilder::connect_timeout),
    (Key::ReadTimeout, ClientBuilder::read_timeout),
    (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
    (Key::Http2KeepAliveInterval, ClientBuilder::http2_keep_alive_interval),
    (Key::Http2KeepAliveTimeout, ClientBuilder::http2_keep_alive_timeout),
];

#[derive(Debug)]
pub(super) struct Connector {
    /// Replaces the system's certificates.
    pub(super) ca_bundle: Option<TrustStore>,
}

/// Reports a refused certificate or an incompatible TLS server as a permanent error, which `object_store` does not retry.
#[derive(Debug)]
struct Service(Client);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self.client(options).map_err(|source| object_store::Error::Generic { store: "S3", source })?;
        Ok(HttpClient::new(Service(client)))
    }
}

impl Connector {
    fn client(&self, options: &ClientOptions) -> Result<Client, Box<dyn Error + Send + Sync>> {
        let agent = options.get_config_value(&Key::UserAgent).unwrap_or_else(|| concat!("shoal/", env!("CARGO_PKG_VERSION")).to_owned());
        let mut builder = Client::builder()
            .user_agent(agent)
            .https_only(!flag(options, Key::AllowHttp)?)
            .pool_max_idle_per_host(parsed(options, Key::PoolMaxIdlePerHost, |text| text.parse().ok())?.unwrap_or(usize::MAX))
            .http2_max_frame_size(parsed(options, Key::Http2MaxFrameSize, |text| text.parse::<u32>().ok())?)
            .http2_keep_alive_while_idle(flag(options, Key::Http2KeepAliveWhileIdle)?);
        // `object_store` parses durations with a private copy of humantime.
        for (key, set) in DURATIONS {
            if let Some(duration) = parsed(options, key, |text| humantime::parse_duration(text).ok())? {
                builder = set(builder, duration);
            }
        }
        if let Some(proxy) = parsed(options, Key::ProxyUrl, |url| Proxy::all(url).ok())? {
            builder = builder.proxy(proxy.no_proxy(parsed(options, Key::ProxyExcludes, NoProxy::from_string)?));
        }
        let mut tls = self.verification(options)?.client_config();
        if flag(options, Key::Http2Only)? {
            builder = builder.http2_prior_knowledge();
            tls.alpn_protocols = vec![b"h2".to_vec()];
        } else if !flag(options, Key::Http1Only)? {
            tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        Ok(builder.tls_backend_preconfigured(tls).build()?)
    }

    fn verification(&self, options: &ClientOptions) -> Result<Verification, String> {
        if flag(options, Key::AllowInvalidCertificates)? {
            return Ok(Verification::Disabled);
        }
        let store = match &self.ca_bundle {
            Some(bundle) => bundle.clone(),
            None if flag(options, Key::NoSystemCertificates)? => TrustStore::empty(),
            None => TrustStore::system(),
        };
        let proxy_ca = options.get_config_value(&Key::ProxyUrl).and(options.get_config_value(&Key::ProxyCaCertificate));
        Ok(Verification::Full(store.with_pem(proxy_ca.unwrap_or_default().as_bytes())))
    }
}

impl HttpService for Service {
    fn call<'service, 'future>(&'service self, request: HttpRequest) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'service: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            self.0.call(request).await.map_err(|error| match certificate_problem(&error, "AWS_CA_BUNDLE") {
                Some(problem) => HttpError::new_boxed(HttpErrorKind::Unknown, problem.into()),
                None => error,
            })
        })
    }
}

/// The error omits the value, because the URL of a proxy may contain a password.
fn parsed<T>(options: &ClientOptions, key: Key, parse: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>, String> {
    let invalid = || format!("AWS_{} is invalid", key.as_ref().to_ascii_uppercase());
    options.get_config_value(&key).map(|text| parse(&text).ok_or_else(invalid)).transpose()
}

fn flag(options: &ClientOptions, key: Key) -> Result<bool, String> {
    let value = parsed(options, key, |text| match text.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Some(true),
        "0" | "false" | "off" | "no" | "n" => Some(false),
        _ => None,
    });
    value.map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_options_are_parsed_or_refused_by_name() {
        let connector = Connector { ca_bundle: Some(TrustStore::empty()) };
        for (key, valid, variable) in [
            (Key::Timeout, "2m 30s", "AWS_TIMEOUT"),
            (Key::Timeout, "1d", "AWS_TIMEOUT"),
            (Key::Timeout, "0", "AWS_TIMEOUT"),
            (Key::Timeout, "1.5s 10µs 1week 1M", "AWS_TIMEOUT"),
            (Key::Http2Only, "Yes", "AWS_HTTP2_ONLY"),
            (Key::ProxyUrl, "http://127.0.0.1:1", "AWS_PROXY_URL"),
        ] {
            let client = |value: &str| connector.client(&ClientOptions::new().with_config(key, value));
            client(valid).expect(variable);
            assert_eq!(client("http://[").expect_err(variable).to_string(), format!("{variable} is invalid"));
        }
    }
}
