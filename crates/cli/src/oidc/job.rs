//! The login of a CI job. The API token is saved for the job's later commands, encrypted with a secret from the job's environment,
//! so that a later job on the same runner cannot use it.

use std::{collections::BTreeSet, time::Duration};

use api::{
    client::{Client, Server, Token, escape},
    v1::ErrorDetail,
};
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, header};
use model::{
    Code,
    id::{Digest, Name},
    problem::chain,
};
use transport::{ClusterKey, SealContext, Sealed};

use super::{
    login_file::{self, LoginFile},
    renewal::{self, Login},
};
use crate::{context::resolve, failure::Failure};

/// The server does not choose the audience, because it could then obtain the job's token for another service.
const DEFAULT_AUDIENCE: &str = "shoal";

const FILE_PREFIX: &str = "job-";

/// Longer than the lifetime of any login.
const FILE_AGE_MAX: Duration = Duration::from_secs(25 * 3_600);

const SEAL_CONTEXT: SealContext<'static> = SealContext { id: "login", version: 1 };

pub(crate) struct JobLogin {
    source: Source,
    rule: Option<Name>,
}

/// Where the ID token comes from.
enum Source {
    Variable(String),
    /// The file is read for each login, because its owner may rotate the token.
    File(String),
    GitHub {
        url: String,
        request_token: String,
    },
}

impl JobLogin {
    /// The login that the environment provides for `servers`. GitHub Actions is used only where a token is required and none is saved.
    ///
    /// # Errors
    /// The variables are invalid, or the ID token would be sent unencrypted or to an unknown process.
    pub(crate) fn detect(variable: fn(&str) -> Option<String>, servers: &[Server], has_token: bool) -> Result<Option<Self>, Failure> {
        let needs_token = !has_token && servers.iter().all(|server| matches!(server, Server::Https(..)));
        let github = variable("ACTIONS_ID_TOKEN_REQUEST_URL").zip(variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN"));
        let source = match (variable("SHOAL_ID_TOKEN"), variable("SHOAL_ID_TOKEN_FILE"), github) {
            (Some(_), Some(_), _) => {
                return Err(Failure::usage("SHOAL_ID_TOKEN and SHOAL_ID_TOKEN_FILE are both set", "unset one of them"));
            }
            (Some(token), None, _) => Source::Variable(token),
            (None, Some(path), _) => Source::File(path),
            (None, None, Some((url, request_token))) if needs_token => {
                let audience = escape(variable("SHOAL_AUDIENCE").as_deref().unwrap_or(DEFAULT_AUDIENCE));
                let separator = if url.contains('?') { '&' } else { '?' };
                Source::GitHub { url: format!("{url}{separator}audience={audience}"), request_token }
            }
            (None, None, _) => return Ok(None),
        };
        if servers.iter().any(|server| matches!(server, Server::Local(_))) {
            return Err(Failure::usage("an ID token is set and no server is named", "set SHOAL_SERVER and SHOAL_CA_DIGEST"));
        }
        if let Some(server) = servers.iter().find(|server| resolve::is_plaintext(server)) {
            return Err(resolve::plaintext_refusal(server));
        }
        let rule = variable("SHOAL_LOGIN_RULE").map(|name| name.parse::<Name>()).transpose();
        let rule = rule.map_err(|error| Failure::usage(format!("SHOAL_LOGIN_RULE is invalid: {error}"), ""))?;
        Ok(Some(Self { source, rule }))
    }

    /// A secret that only this job has. Outside GitHub Actions, this is the ID token.
    fn secret(&self) -> Result<String, ErrorDetail> {
        match &self.source {
            Source::Variable(token) => Ok(token.trim().to_owned()),
            Source::File(path) => {
                std::fs::read(path).and_then(|bytes| Ok(model::syntax::text::decode(bytes)?.trim().to_owned())).map_err(|error| {
                    // The value is not shown, because it may be the token itself.
                    ErrorDetail::new(Code::E0423, format!("cannot read SHOAL_ID_TOKEN_FILE: {error}"), "set it to the path of an ID token")
                })
            }
            Source::GitHub { url, request_token } => Ok(format!("{url} {request_token}")),
        }
    }
}

impl Login for JobLogin {
    async fn api_token(&self, client: &Client, rejected: Option<Token>) -> Result<Token, ErrorDetail> {
        let secret = self.secret()?;
        // Excludes the digest of the CA, which a command updates after a rotation.
        let cluster: BTreeSet<_> = client.servers().iter().map(ToString::to_string).collect();
        let key = ClusterKey::from_bytes(Digest::of(format!("{cluster:?}\n{:?}\n{secret}", self.rule).as_bytes()).0);
        let name = format!("{FILE_PREFIX}{}", Digest(key.fingerprint(b"file name")).hex());
        let file = LoginFile::lock(&name)?;
        if let Some(token) = saved_token(&name, &key).filter(|token| Some(token) != rejected.as_ref()) {
            return Ok(token);
        }
        let id_token = match &self.source {
            Source::Variable(_) | Source::File(_) => secret,
            Source::GitHub { url, request_token } => github_token(url, request_token).await.map_err(|error| {
                let help = "check that the runner can reach GitHub, and run the job again";
                ErrorDetail::new(Code::E0407, format!("cannot get an ID token from GitHub Actions: {error}"), help)
            })?,
        };
        let token = renewal::exchange(client, id_token, None, self.rule.clone()).await?.token;
        file.write(&key.seal(token.as_bytes(), SEAL_CONTEXT).to_bytes())?;
        login_file::remove(FILE_PREFIX, FILE_AGE_MAX);
        renewal::parse_token(&token)
    }
}

fn saved_token(name: &str, key: &ClusterKey) -> Option<Token> {
    let bytes = key.open(&Sealed::from_bytes(&login_file::read(name)?).ok()?, SEAL_CONTEXT).ok()?;
    std::str::from_utf8(&bytes).ok()?.parse().ok()
}

async fn github_token(url: &str, request_token: &str) -> Result<String, String> {
    let mut retries = 0;
    loop {
        let request = Request::get(url).header(header::AUTHORIZATION, format!("Bearer {request_token}"));
        let request = request.header(header::ACCEPT, "application/json").body(Bytes::new()).map_err(|error| error.to_string())?;
        let result = outbound::Client::default().send(request).await;
        let wait = match &result {
            Ok(response) => outbound::retry_wait(response.status(), response.headers(), retries),
            Err(_) => outbound::retry_wait(StatusCode::SERVICE_UNAVAILABLE, &HeaderMap::new(), retries),
        };
        let Some(wait) = wait else {
            let response = result.map_err(|error| chain(&error))?;
            let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
            return body["value"].as_str().map(str::to_owned).ok_or_else(|| format!("status {} without a token", response.status()));
        };
        tokio::time::sleep(wait).await;
        retries += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_tokens_go_only_to_named_servers_over_safe_connections() {
        let github: fn(&str) -> Option<String> = |name| name.starts_with("ACTIONS_").then(|| "x".to_owned());
        let explicit: fn(&str) -> Option<String> = |name| (name == "SHOAL_ID_TOKEN").then(|| "x".to_owned());
        let https = Server::Https("a.example:7070".to_owned(), transport::AuthorityDigest::from_bytes([1; 32]));
        let discovered = Server::Local(api::client::LocalServer::Http("127.0.0.1:7070".to_owned()));
        for (variables, server, has_token, expected) in [
            (github, https.clone(), false, Some(true)),
            (github, https.clone(), true, Some(false)),
            (github, discovered.clone(), false, Some(false)),
            (explicit, https, true, Some(true)),
            (explicit, discovered, false, None),
            (explicit, Server::Http("a.example:7070".to_owned()), false, None),
        ] {
            let detected = JobLogin::detect(variables, std::slice::from_ref(&server), has_token);
            assert_eq!(detected.ok().map(|login| login.is_some()), expected, "{server} {has_token}");
        }
    }
}
