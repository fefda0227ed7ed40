//! Fetches the metadata (OpenID Connect Discovery), the key set and the UserInfo of a token issuer.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use model::{
    egress::is_protected,
    policy::{KeySource, Url},
    problem::chain,
};

use crate::client::{AddressFilter, Client};

/// Redirects of one request: enough for a trailing slash and a new version.
const ISSUER_REDIRECTS_MAX: usize = 3;

/// Where an issuer is configured, which decides the addresses that it may have.
pub enum IssuerOf {
    /// A login rule, which only an admin can write. The issuer's name may resolve to loopback.
    Login,
    /// A route, which any deployer can write. The filter refuses further addresses.
    Route(AddressFilter),
}

/// Why an issuer has returned no claims.
#[derive(Debug, thiserror::Error)]
pub enum UserInfoError {
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Refused(String),
}

impl IssuerOf {
    /// As with egress rules, a protected address is reached only where the manifest names exactly it, in `url`.
    fn filter(self, url: &str) -> Result<AddressFilter, String> {
        let Url { host, port, .. } = Url::before_query(url).ok_or("its URL cannot be read")?;
        let named = host.trim_matches(['[', ']']).parse().ok().map(|address| SocketAddr::new(address, port));
        Ok(Arc::new(move |address| match (&self, is_protected(address.ip()).filter(|_| Some(address) != named)) {
            (Self::Login, _) if named.is_none() && address.ip().is_loopback() && address.port() == port => Ok(()),
            (_, Some(why)) => Err(why),
            (Self::Login, None) => Ok(()),
            (Self::Route(filter), None) => filter(address),
        }))
    }
}

/// Fetches the claims of the user to whom `issuer` has issued `access_token`. Follows no redirects with the token.
pub async fn fetch_user_info(issuer: &str, access_token: &str) -> Result<serde_json::Value, UserInfoError> {
    use UserInfoError::{Refused, Unavailable};
    let client = Client::with_filter(IssuerOf::Login.filter(issuer).map_err(Refused)?);
    let metadata = fetch_metadata(&client, issuer).await.map_err(Unavailable)?;
    let url = endpoint(&metadata, "userinfo_endpoint").ok_or_else(|| Refused("the issuer has no https:// userinfo_endpoint".to_owned()))?;
    let request = Request::get(url).header(header::ACCEPT, "application/json");
    let request = request.header(header::AUTHORIZATION, format!("Bearer {access_token}")).body(Bytes::new());
    let request = request.map_err(|_| Refused("the access token or the endpoint has invalid characters".to_owned()))?;
    let response = client.send(request).await.map_err(|error| Unavailable(chain(&error)))?;
    match response.status() {
        StatusCode::OK => serde_json::from_slice(response.body())
            .map_err(|_| Refused("the response is not JSON; turn off signed UserInfo responses for the client".to_owned())),
        status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
            Err(Unavailable(format!("{url} answers {status}")))
        }
        status => Err(Refused(format!("{url} answers {status}"))),
    }
}

/// Fetches the key set of `issuer`.
pub async fn fetch_keys(KeySource { issuer, jwks_uri }: KeySource, issuer_of: IssuerOf) -> Result<Bytes, String> {
    let client = Client::with_filter(issuer_of.filter(jwks_uri.as_ref().unwrap_or(&issuer))?);
    if let Some(keys) = &jwks_uri {
        return get(&client, keys).await;
    }
    let metadata = fetch_metadata(&client, &issuer).await?;
    let keys = endpoint(&metadata, "jwks_uri").ok_or_else(|| format!("the metadata of {issuer} has no https:// jwks_uri"))?;
    get(&client, keys).await
}

/// Fetches the discovery document of `issuer`.
pub async fn fetch_metadata(client: &Client, issuer: &str) -> Result<serde_json::Value, String> {
    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let document: serde_json::Value =
        serde_json::from_slice(&get(client, &discovery).await?).map_err(|_| format!("{discovery} is not JSON"))?;
    let printable = |text: &&str| text.len() <= model::limits::PATH_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
    if let Some(other) = document["issuer"].as_str().filter(|named| *named != issuer).filter(printable) {
        return Err(format!(
            "it identifies itself as `{other}`, and `issuer` must match that exactly; if its metadata is not below that URL, set `jwksUri`"
        ));
    }
    Ok(document)
}

/// The URL in the field `name` of a discovery document, if it uses HTTPS or a loopback address.
pub fn endpoint<'a>(metadata: &'a serde_json::Value, name: &str) -> Option<&'a str> {
    metadata[name].as_str().filter(|url| Url::before_query(url).is_some_and(|url| url.is_secure()))
}

async fn get(client: &Client, first: &str) -> Result<Bytes, String> {
    let mut url = first.to_owned();
    for _ in 0..=ISSUER_REDIRECTS_MAX {
        let request = Request::get(&url).header(header::ACCEPT, "application/json").body(Bytes::new());
        let response = client.send(request.map_err(|_| format!("{url} is not a URL"))?).await.map_err(|error| chain(&error))?;
        let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
        url = match (response.status(), location) {
            (StatusCode::OK, _) => return Ok(response.into_body()),
            (status, Some(location)) if status.is_redirection() => {
                redirected(&url, location).ok_or_else(|| format!("{url} redirects to another host; write the final URL as `jwksUri`"))?
            }
            (status, _) => return Err(format!("{url} answers {status}")),
        };
    }
    Err(format!("{first} redirects too often"))
}

/// Where `location` leads from `url`, if that has the same scheme, host and port.
fn redirected(url: &str, location: &str) -> Option<String> {
    let from = Url::before_query(url)?;
    let origin = format!("{}://{}", url.split_once("://")?.0, from.authority);
    let next = match Url::before_query(location) {
        Some(_) => location.to_owned(),
        None if location.starts_with("//") => return None,
        None if location.starts_with('/') => format!("{origin}{location}"),
        None => format!("{origin}{}/{location}", from.path.rsplit_once('/').unwrap_or_default().0),
    };
    let is_same = Url::before_query(&next)
        .is_some_and(|to| (to.scheme, to.port) == (from.scheme, from.port) && to.host.eq_ignore_ascii_case(from.host));
    is_same.then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_issuer_of_a_login_rule_may_resolve_to_loopback() {
        for (url, address, expected) in [
            ("https://id.example", "192.0.2.1:443", [true, true]),
            ("http://127.0.0.1:8080", "127.0.0.1:8080", [true, true]),
            ("https://localhost:8443", "127.0.0.1:8443", [true, false]),
            ("https://localhost:8443", "[::1]:8443", [true, false]),
            ("https://localhost:8443", "127.0.0.1:7070", [false, false]),
            ("https://id.example", "[fe80::1]:443", [false, false]),
        ] {
            let is_allowed = |issuer_of: IssuerOf| issuer_of.filter(url).expect("a URL")(address.parse().expect("an address")).is_ok();
            assert_eq!([IssuerOf::Login, IssuerOf::Route(Arc::new(|_| Ok(())))].map(is_allowed), expected, "{url} at {address}");
        }
    }

    #[test]
    fn redirects_stay_on_their_host() {
        for (location, expected) in [
            ("/v2/keys?p=a", Some("https://id.example/v2/keys?p=a")),
            ("keys/", Some("https://id.example/oidc/keys/")),
            ("https://id.example:443/k", Some("https://id.example:443/k")),
            ("http://id.example/k", None),
            ("https://other.example/k", None),
            ("//other.example/k", None),
        ] {
            assert_eq!(redirected("https://id.example/oidc/keys?a", location).as_deref(), expected, "{location}");
        }
    }
}
