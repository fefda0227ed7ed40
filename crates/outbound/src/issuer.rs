//! Fetches the metadata (OpenID Connect Discovery) and the key set of a token issuer.

use std::sync::Arc;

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

/// Fetches the key set of `issuer`.
pub async fn fetch_keys(KeySource { issuer, jwks_uri }: KeySource, filter: AddressFilter) -> Result<Bytes, String> {
    let own = Url::before_query(jwks_uri.as_ref().unwrap_or(&issuer)).ok_or("its URL cannot be read")?;
    // As with egress rules, a protected address is reached only where the manifest names exactly it.
    let named = own.host.trim_matches(['[', ']']).parse().ok().map(|address| std::net::SocketAddr::new(address, own.port));
    let client = Client::with_filter(Arc::new(move |address| {
        is_protected(address.ip()).filter(|_| Some(address) != named).map_or_else(|| filter(address), Err)
    }));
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
