//! HTTP with limits for size and time. Honors `HTTPS_PROXY` and `NO_PROXY`.

use std::{
    error::Error,
    time::{Duration, Instant},
};

use bytes::Bytes;
use model::{
    Code,
    id::Digest,
    problem::{Problem, chain},
    remote::is_loopback,
};
use reqwest::{Client, RequestBuilder, Response, Url, redirect::Policy};

use crate::limits::{BYTES_PER_SECOND_MIN, CONNECT_MAX, PACE_BYTES_MIN, PACE_SPAN, REDIRECTS_MAX, SILENCE_MAX, TRANSFER_MAX};

/// Every failure has a code, a sentence and a remedy.
pub(crate) type Result<T> = std::result::Result<T, Box<Problem>>;

/// Gets the bytes so far, and all of them if that is known.
pub type Progress<'a> = &'a (dyn Fn(u64, Option<u64>) + Sync);

pub(crate) const SILENT: Progress<'static> = &|_, _| {};

const TRY_AGAIN: &str = "try again; if it happens again, check the network, or contact the server's administrator";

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

/// Repeats the request while the server is busy. `bytes` is the most that is sent or expected.
pub(crate) async fn send(request: RequestBuilder, host: &str, bytes: u64) -> Result<Response> {
    let (mut request, mut retries) = (request.timeout(TRANSFER_MAX + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)), 0);
    loop {
        let copy = request.try_clone();
        let (response, copy) = match (request.send().await, copy) {
            // The server has closed the connection.
            (Err(error), Some(copy)) if retries == 0 && error.is_request() && !error.is_connect() && !error.is_timeout() => {
                (request, retries) = (copy, 1);
                continue;
            }
            (sent, copy) => (sent.map_err(|error| broken(host, error))?, copy),
        };
        let Some((wait, copy)) = outbound::retry_wait(response.status(), response.headers(), retries).zip(copy) else {
            return Ok(response);
        };
        tokio::time::sleep(wait).await;
        (request, retries) = (copy, retries + 1);
    }
}

/// The body, or `None` as soon as it is known to have more than `bytes_max`.
pub(crate) async fn read(mut response: Response, host: &str, bytes_max: u64, progress: Progress<'_>) -> Result<Option<Bytes>> {
    let announced = response.content_length();
    if announced > Some(bytes_max) {
        return Ok(None);
    }
    let mut body = Vec::with_capacity(announced.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default());
    let (mut span_start, mut bytes_before) = (Instant::now(), 0);
    while let Some(chunk) = response.chunk().await.map_err(|error| cut(host, body.len(), error))? {
        if (body.len() + chunk.len()) as u64 > bytes_max {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
        progress(body.len() as u64, announced);
        if span_start.elapsed() >= PACE_SPAN && announced != Some(body.len() as u64) {
            let (bytes, seconds) = (body.len() - bytes_before, span_start.elapsed().as_secs());
            if bytes < PACE_BYTES_MIN {
                return Err(failure(format!("the download from {host} is too slow: {bytes} bytes in {seconds} s"), TRY_AGAIN));
            }
            (span_start, bytes_before) = (Instant::now(), body.len());
        }
    }
    Ok(Some(body.into()))
}

/// `bytes` if they are those of `digest`; `None` stands for too many.
pub(crate) fn verified(bytes: Option<Bytes>, digest: Digest, host: &str, help: &str) -> Result<Bytes> {
    let got = bytes.as_deref().map(Digest::of);
    bytes.filter(|_| got == Some(digest)).ok_or_else(|| {
        let fault = got.map_or_else(|| "it is longer than announced".to_owned(), |got| format!("its digest is {}", got.short()));
        let message = format!("the file from {host} does not match the digest {}: {fault}", digest.short());
        Problem::new(Code::E0209, message).help(help).into()
    })
}

/// An error within a body, so the address and the proxy are right.
fn cut(host: &str, bytes: usize, error: reqwest::Error) -> Box<Problem> {
    if error.is_timeout() {
        return failure(format!("the download from {host} is too slow: timed out after {bytes} bytes"), TRY_AGAIN);
    }
    let error = error.without_url();
    let mut root: &dyn Error = &error;
    while let Some(cause) = root.source() {
        root = cause;
    }
    // rustls appends a link to its manual.
    let cause = root.to_string();
    let cause = cause.split(": https://").next().unwrap_or_default();
    failure(format!("the download from {host} was interrupted after {bytes} bytes: {cause}"), TRY_AGAIN)
}

/// Why the file that `SSL_CERT_FILE` names cannot be read.
fn unreadable_authorities() -> Option<String> {
    let path = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty())?;
    let error = std::fs::read(&path).err()?;
    Some(format!("cannot read {}, the file set in SSL_CERT_FILE: {error}", path.display()))
}

fn broken(host: &str, error: reqwest::Error) -> Box<Problem> {
    if error.is_timeout() {
        return failure(format!("{host} does not answer in time"), "try again; behind a proxy set HTTPS_PROXY");
    }
    // A URL may hold a token.
    let cause = chain(&error.without_url());
    if let Some(why) = cause.contains("certificate").then(unreadable_authorities).flatten() {
        return failure(format!("the certificate of {host} is not trusted: {why}"), "correct SSL_CERT_FILE, or unset it");
    }
    let help = if cause.contains("certificate") {
        "for a private registry, add its CA certificate or self-signed certificate to SSL_CERT_FILE"
    } else {
        "check the address; behind a proxy set HTTPS_PROXY"
    };
    failure(format!("the transfer with {host} has failed: {cause}"), help)
}
