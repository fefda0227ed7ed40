//! HTTP with limits for size and time. Honors `HTTPS_PROXY` and `NO_PROXY`.

use std::time::Duration;

use bytes::Bytes;
use model::{
    Code,
    id::Digest,
    problem::{Problem, chain},
    remote::is_loopback,
};
use reqwest::{Client, RequestBuilder, Response, Url, redirect::Policy};

use crate::limits::{BYTES_PER_SECOND_MIN, CONNECT_MAX, REDIRECTS_MAX, SILENCE_MAX, TRANSFER_MAX};

/// Every failure has a code, a sentence and a remedy.
pub(crate) type Result<T> = std::result::Result<T, Box<Problem>>;

/// Gets the bytes so far, and all of them if that is known.
pub type Progress<'a> = &'a (dyn Fn(u64, Option<u64>) + Sync);

pub(crate) const SILENT: Progress<'static> = &|_, _| {};

pub(crate) fn failure(message: String, help: &str) -> Box<Problem> {
    Problem::new(Code::E0214, message).help(help).into()
}

/// Whether nobody on the way can read a request to `url`.
pub(crate) fn is_secure(url: &Url) -> bool {
    url.scheme() == "https" || url.host_str().is_some_and(is_loopback)
}

/// A client for `host`. It sends no `Authorization` to another host that a redirect names.
pub(crate) fn client(host: &str, uploads: bool) -> Result<Client> {
    let is_local = is_loopback(host);
    let redirects = Policy::custom(move |attempt| match () {
        () if attempt.previous().len() > REDIRECTS_MAX => attempt.error("it redirects too often"),
        () if attempt.url().scheme() == "https" || is_local && is_secure(attempt.url()) => attempt.follow(),
        () => attempt.error("it redirects to plain HTTP"),
    });
    let builder = Client::builder().tls_backend_preconfigured(outbound::tls_config()).redirect(redirects).connect_timeout(CONNECT_MAX);
    let builder = builder.user_agent(concat!("shoal/", env!("CARGO_PKG_VERSION")));
    // Nothing is read while a body is sent.
    let builder = if uploads { builder } else { builder.read_timeout(SILENCE_MAX) };
    if is_local { builder.no_proxy() } else { builder }.build().map_err(|error| broken(host, error))
}

/// `bytes` is the most that is sent or expected.
pub(crate) async fn send(request: RequestBuilder, host: &str, bytes: u64) -> Result<Response> {
    request.timeout(TRANSFER_MAX + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)).send().await.map_err(|error| broken(host, error))
}

/// The body, or `None` as soon as it is known to have more than `bytes_max`.
pub(crate) async fn read(mut response: Response, host: &str, bytes_max: u64, progress: Progress<'_>) -> Result<Option<Bytes>> {
    let announced = response.content_length();
    if announced > Some(bytes_max) {
        return Ok(None);
    }
    let mut body = Vec::with_capacity(announced.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default());
    while let Some(chunk) = response.chunk().await.map_err(|error| broken(host, error))? {
        if (body.len() + chunk.len()) as u64 > bytes_max {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
        progress(body.len() as u64, announced);
    }
    Ok(Some(body.into()))
}

/// `bytes` if they are those of `digest`; `None` stands for too many.
pub(crate) fn verified(bytes: Option<Bytes>, digest: Digest, host: &str) -> Result<Bytes> {
    let got = bytes.as_deref().map(Digest::of);
    bytes.filter(|_| got == Some(digest)).ok_or_else(|| {
        let got = got.map_or_else(|| "more bytes than it has".to_owned(), |got| format!("the bytes of {}", got.short()));
        let help = "the file was changed, or is damaged there: publish it again, or correct the digest";
        Problem::new(Code::E0209, format!("for {} {host} has sent {got}", digest.short())).help(help).into()
    })
}

fn broken(host: &str, error: reqwest::Error) -> Box<Problem> {
    if error.is_timeout() {
        return failure(format!("{host} does not answer in time"), "try again; behind a proxy set HTTPS_PROXY");
    }
    // A URL may hold a token.
    let cause = chain(&error.without_url());
    let help = if cause.contains("certificate") {
        "the authority of a private registry belongs into SSL_CERT_FILE"
    } else {
        "check the address; behind a proxy set HTTPS_PROXY"
    };
    failure(format!("the transfer with {host} has failed: {cause}"), help)
}
