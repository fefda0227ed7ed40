//! One repository of a registry, by the OCI distribution protocol: logs in when asked to, and checks what it gets against its digest.

use std::collections::BTreeMap;

use bytes::Bytes;
use data_encoding::BASE64;
use model::{
    id::Digest,
    problem::Problem,
    remote::{Reference, is_loopback},
};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
use serde_json::Value;

use crate::{
    cache,
    credentials::{self, Login, TOKEN_USER},
    limits::DOCUMENT_BYTES_MAX,
    manifest::{ACCEPTED, Descriptor, Manifest},
    transfer::{self, Progress, Result, SILENT, failure},
};

/// The name of Docker's own registry in references, the host that answers for it, and the key of its login.
const DOCKER: [&str; 3] = ["docker.io", "registry-1.docker.io", "https://index.docker.io/v1/"];

const DAMAGED: &str = "it is damaged in the registry: `shoal push` the component again, which replaces it or says what to delete there";

pub(crate) struct Repository {
    host: String,
    name: String,
    /// `…/v2/NAME/`
    base: Url,
    pushes: bool,
    /// Made at the first request: what is cached needs none.
    client: Option<Client>,
    /// Looked up once, at the first challenge. An error counts only if the registry refuses to work without a login.
    login: Option<Result<Option<Login>>>,
    authorization: Option<String>,
    /// The last request got no answer.
    pub(crate) is_unreachable: bool,
}

/// A request. Its `target` is relative to the repository, or a URL that the registry has named.
pub(crate) struct Call<'a> {
    pub(crate) method: Method,
    pub(crate) target: &'a str,
    pub(crate) body: Option<(&'a str, Bytes)>,
    /// The most that is sent or expected.
    pub(crate) bytes: u64,
}

impl<'a> Call<'a> {
    pub(crate) fn of(method: Method, target: &'a str) -> Self {
        Self { method, target, body: None, bytes: 0 }
    }
}

impl Repository {
    pub(crate) fn new(reference: &Reference, pushes: bool) -> Result<Self> {
        let (host, name) = (reference.host.clone(), reference.repository.clone());
        let (scheme, server) = (if is_loopback(&host) { "http" } else { "https" }, if host == DOCKER[0] { DOCKER[1] } else { &host });
        let base = Url::parse(&format!("{scheme}://{server}/v2/{name}/"));
        let base = base.map_err(|error| failure(format!("`{host}` is not a valid host: {error}"), "write oci://HOST/REPOSITORY:TAG"))?;
        Ok(Self { host, name, base, pushes, client: None, login: None, authorization: None, is_unreachable: false })
    }

    /// The manifest or index of a tag or a digest.
    pub(crate) async fn manifest(&mut self, version: &str) -> Result<Option<Manifest>> {
        let pinned = version.parse::<Digest>().ok();
        if let Some(manifest) = pinned.and_then(cache::get).and_then(|bytes| Manifest::parse(&bytes)) {
            return Ok(Some(manifest));
        }
        let Some(manifest) = self.document(&format!("manifests/{version}")).await? else { return Ok(None) };
        if let Some(digest) = pinned {
            transfer::verified(Some(manifest.text.clone().into()), digest, &self.host, DAMAGED)?;
        }
        cache::put(manifest.digest(), manifest.text.as_bytes());
        Ok(Some(manifest))
    }

    /// The manifest or index at `target`; `None` for 404.
    pub(crate) async fn document(&mut self, target: &str) -> Result<Option<Manifest>> {
        let response = self.send(Call::of(Method::GET, target)).await?;
        // Artifactory answers 403 for a missing tag. One of cosign is asked for only after its subject was read.
        let is_missing_signature = response.status() == StatusCode::FORBIDDEN && target.starts_with("manifests/sha256-");
        if response.status() == StatusCode::NOT_FOUND || is_missing_signature {
            return Ok(None);
        }
        let bytes = transfer::read(self.succeeded(response).await?, &self.host, DOCUMENT_BYTES_MAX, SILENT).await?;
        let manifest = bytes.and_then(|bytes| Manifest::parse(&bytes));
        manifest.map(Some).ok_or_else(|| failure(format!("{} has sent no OCI manifest", self.host), "check that it is a registry"))
    }

    pub(crate) async fn blob(&mut self, blob: &Descriptor, progress: Progress<'_>) -> Result<Bytes> {
        if let Some(bytes) = cache::get(blob.digest) {
            return Ok(bytes);
        }
        let response = self.send(Call { bytes: blob.size, ..Call::of(Method::GET, &format!("blobs/{}", blob.digest)) }).await?;
        let bytes = transfer::read(self.succeeded(response).await?, &self.host, blob.size, progress).await?;
        transfer::verified(bytes, blob.digest, &self.host, DAMAGED).inspect(|bytes| cache::put(blob.digest, bytes))
    }

    pub(crate) async fn send(&mut self, call: Call<'_>) -> Result<Response> {
        let mut response = self.send_once(&call).await?;
        // How a server with TLS answers plain HTTP.
        if response.status() == StatusCode::BAD_REQUEST
            && self.base.scheme() == "http"
            && !response.headers().contains_key(header::CONTENT_TYPE)
        {
            let _ = self.base.set_scheme("https");
            response = self.send_once(&call).await?;
        }
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == self.base.origin() {
            self.log_in(challenge_of(&response)).await?;
            response = self.send_once(&call).await?;
        }
        if response.status() != StatusCode::UNAUTHORIZED || response.url().origin() == self.base.origin() {
            return Ok(response);
        }
        let anonymous = self.send_anonymously(&call, response.url(), challenge_of(&response)).await?;
        Ok(anonymous.unwrap_or(response))
    }

    /// Reads `url` of another host that a redirect has led to. That gets no login by asking for one, only a token of its own.
    async fn send_anonymously(&mut self, call: &Call<'_>, url: &Url, challenge: &str) -> Result<Option<Response>> {
        let Some(mut parameters) = bearer_parameters(challenge).filter(|_| call.method.is_safe()) else { return Ok(None) };
        let (client, realm) = (self.client()?, self.url(parameters.get("realm").copied().unwrap_or_default())?);
        parameters.retain(|name, _| ["scope", "service"].contains(name));
        let granted = self.exchange(client.get(realm).query(&parameters), 0).await?;
        let Some(authorization) = bearer_of(&self.json(granted).await) else { return Ok(None) };
        let request = client.request(call.method.clone(), url.clone()).header(header::ACCEPT, ACCEPTED);
        self.exchange(request.header(header::AUTHORIZATION, authorization), call.bytes).await.map(Some)
    }

    async fn send_once(&mut self, call: &Call<'_>) -> Result<Response> {
        let url = self.url(call.target)?;
        let authorization = self.authorization.clone().filter(|_| url.origin() == self.base.origin());
        let mut request = self.client()?.request(call.method.clone(), url).header(header::ACCEPT, ACCEPTED);
        request = authorization.into_iter().fold(request, |request, value| request.header(header::AUTHORIZATION, value));
        request = match &call.body {
            Some((kind, body)) => request.header(header::CONTENT_TYPE, *kind).body(body.clone()),
            None if call.method == Method::POST => request.header(header::CONTENT_LENGTH, 0),
            None => request,
        };
        self.exchange(request, call.bytes).await
    }

    async fn exchange(&mut self, request: RequestBuilder, bytes: u64) -> Result<Response> {
        let response = transfer::send(request, &self.host, bytes).await;
        self.is_unreachable = response.is_err();
        response
    }

    pub(crate) fn url(&self, target: &str) -> Result<Url> {
        let url =
            self.base.join(target).ok().filter(|url| url.scheme() == "https" || self.base.scheme() == "http" && transfer::is_secure(url));
        url.ok_or_else(|| {
            failure(format!("{} names an address without TLS", self.host), "correct the public URL in the registry's settings")
        })
    }

    fn client(&mut self) -> Result<Client> {
        let client = self.client.take().map_or_else(|| transfer::client(&self.host, self.pushes), Ok)?;
        Ok(self.client.insert(client).clone())
    }

    fn login(&self) -> Option<&Login> {
        self.login.as_ref()?.as_ref().ok()?.as_ref()
    }

    async fn log_in(&mut self, challenge: &str) -> Result<()> {
        if self.login.is_none() {
            self.login = Some(
                credentials::find(if self.host == DOCKER[0] { DOCKER[2] } else { &self.host }, &format!("{}/{}", self.host, self.name))
                    .await,
            );
        }
        self.authorization = None;
        let Some(parameters) = bearer_parameters(challenge) else {
            let basic = |login: &Login| format!("Basic {}", BASE64.encode(format!("{}:{}", login.user, login.password).as_bytes()));
            self.authorization = self.login().map(basic);
            return Ok(());
        };
        let realm = self.url(parameters.get("realm").copied().unwrap_or_default())?;
        let scope = format!("repository:{}:{}", self.name, if self.pushes { "pull,push" } else { "pull" });
        let mut fields = vec![("scope", scope.as_str())];
        fields.extend(parameters.get("service").map(|service| ("service", *service)));
        let client = self.client()?;
        let request = match self.login() {
            Some(login) if login.user == TOKEN_USER => {
                fields.extend([("grant_type", "refresh_token"), ("client_id", "shoal"), ("refresh_token", login.password.as_str())]);
                client.post(realm).form(&fields)
            }
            Some(login) => client.get(realm).query(&fields).basic_auth(&login.user, Some(&login.password)),
            None => client.get(realm).query(&fields),
        };
        let response = self.exchange(request, 0).await?;
        let answer = self.json(self.succeeded(response).await?).await;
        self.authorization = bearer_of(&answer);
        Ok(())
    }

    pub(crate) async fn succeeded(&self, response: Response) -> Result<Response> {
        if response.status().is_success() { Ok(response) } else { Err(self.refusal(response).await) }
    }

    async fn refusal(&self, response: Response) -> Box<Problem> {
        let (Self { host, name, .. }, status) = (self, response.status());
        let when = outbound::retry_after(response.headers()).map(|wait| format!(" in {} s", wait.as_secs())).unwrap_or_default();
        let said = reason(&self.json(response).await["errors"][0]);
        let work = if self.pushes { "push to" } else { "pull" };
        let log_in = format!("check the name, and log in: docker login {host}");
        if let (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, Some(Err(problem))) = (status, &self.login) {
            return problem.clone();
        }
        // Who got a token has the right password, and lacks only the permission.
        let has_token = self.authorization.as_ref().is_some_and(|value| value.starts_with("Bearer "));
        match (status, self.login()) {
            (StatusCode::UNAUTHORIZED, Some(Login { user, .. })) if !has_token => {
                failure(format!("{host} has refused the login of `{user}`{said}"), &format!("log in again: docker login {host}"))
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, Some(Login { user, .. })) => {
                failure(format!("{host} does not let `{user}` {work} {name}{said}"), &log_in)
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, None) => {
                failure(format!("{host} requires a login to {work} {name}{said}"), &log_in)
            }
            _ => failure(
                format!("{host} answers {status} for {name}{said}"),
                &format!("try again{when}, or contact the registry's administrator"),
            ),
        }
    }

    async fn json(&self, response: Response) -> Value {
        let bytes = transfer::read(response, &self.host, DOCUMENT_BYTES_MAX, SILENT).await.ok().flatten();
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }
}

fn challenge_of(response: &Response) -> &str {
    response.headers().get(header::WWW_AUTHENTICATE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn bearer_of(answer: &Value) -> Option<String> {
    answer["token"].as_str().or_else(|| answer["access_token"].as_str()).map(|token| format!("Bearer {token}"))
}

/// What a registry says about `error`. GitLab has the reason in `detail`; other registries repeat the request there, as JSON.
fn reason(error: &Value) -> String {
    ["message", "detail"].iter().filter_map(|field| error[field].as_str()).map(|said| format!(": {said:.200}")).collect()
}

/// Those of `Bearer realm="…",service="…"`; `None` for another scheme.
fn bearer_parameters(challenge: &str) -> Option<BTreeMap<&str, &str>> {
    let (_, mut rest) = challenge.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
    let mut parameters = BTreeMap::new();
    while let Some((key, after)) = rest.split_once('=') {
        let (value, next) =
            after.strip_prefix('"').map_or_else(|| after.split_once(','), |quoted| quoted.split_once('"')).unwrap_or((after, ""));
        parameters.insert(key.trim_matches([',', ' ']), value);
        rest = next;
    }
    Some(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_challenge() {
        let found = bearer_parameters(r#"bearer scope="repository:a:pull,push", realm="https://a.example/t?x=1",service=hub"#);
        assert_eq!(found, Some([("scope", "repository:a:pull,push"), ("realm", "https://a.example/t?x=1"), ("service", "hub")].into()));
        assert_eq!(bearer_parameters(r#"Basic realm="r""#), None);
    }
}
