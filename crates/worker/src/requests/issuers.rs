//! Fetches the keys of the token issuers that routes name. The last good set of each is kept on disk,
//! so that a worker that starts while an issuer is down still admits its tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::Arc,
};

use bytes::Bytes;
use gateway::IssuerKeys;
use http::{Request, StatusCode, header};
use model::{
    egress::is_protected,
    id::Digest,
    policy::{KeySource, Url},
    problem::chain,
};
use outbound::{AddressFilter, Client};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    assignment::journal,
    limits::{ISSUER_FETCH_EVERY, ISSUER_FETCH_PAUSE, ISSUER_REDIRECTS_MAX, ISSUER_RETRY_MAX, ISSUER_RETRY_MIN},
};

/// The issuers of the routes of this node.
pub struct Issuers {
    directory: PathBuf,
    /// Refuses the sockets of the cluster itself.
    filter: AddressFilter,
    followed: BTreeMap<KeySource, (Arc<IssuerKeys>, AbortOnDropHandle<()>)>,
}

impl Issuers {
    pub fn new(directory: PathBuf, filter: AddressFilter) -> Self {
        Self { directory, filter, followed: BTreeMap::new() }
    }

    /// Follows the issuers `wanted` from now on, and no others.
    pub fn set(&mut self, wanted: &BTreeSet<KeySource>) {
        let path = |KeySource { issuer, jwks_uri }: &KeySource| {
            let name = jwks_uri.as_ref().map_or_else(|| issuer.clone(), |uri| format!("{issuer} {uri}"));
            self.directory.join(format!("{}.json", Digest::of(name.as_bytes()).hex()))
        };
        for (unused, _) in self.followed.extract_if(.., |issuer, _| !wanted.contains(issuer)) {
            let _ = fs::remove_file(path(&unused));
        }
        for issuer in wanted {
            self.followed.entry(issuer.clone()).or_insert_with(|| {
                let keys = Arc::<IssuerKeys>::default();
                if let Ok(saved) = fs::read(path(issuer)) {
                    // Without them the first fetch is waited for.
                    let _ = keys.set(&saved);
                }
                let task = tokio::spawn(follow(issuer.clone(), keys.clone(), path(issuer), self.filter.clone()));
                (keys, AbortOnDropHandle::new(task))
            });
        }
    }

    pub fn keys(&self, issuer: &KeySource) -> Option<Arc<IssuerKeys>> {
        self.followed.get(issuer).map(|(keys, _)| keys.clone())
    }
}

async fn follow(source: KeySource, keys: Arc<IssuerKeys>, path: PathBuf, filter: AddressFilter) {
    let (mut retry, mut saved) = (ISSUER_RETRY_MIN, Bytes::new());
    loop {
        keys.begin_fetch();
        let fetched = fetch(source.clone(), filter.clone()).await.and_then(|set| keys.set(&set).map(|()| set));
        let is_usable = fetched.is_ok() && !keys.is_empty();
        match fetched {
            Ok(set) if set == saved => {}
            Ok(set) => {
                saved = set.clone();
                let path = path.clone();
                let _ = tokio::task::spawn_blocking(move || save(&path, &set)).await;
            }
            Err(error) => {
                tracing::warn!(issuer = source.issuer, error, "cannot fetch the keys of an issuer");
                keys.fail(error);
            }
        }
        let wait = if is_usable { ISSUER_FETCH_EVERY } else { retry };
        retry = if is_usable { ISSUER_RETRY_MIN } else { (retry * 2).min(ISSUER_RETRY_MAX) };
        // Anybody can send a token with an unknown key.
        let _ = tokio::time::timeout(wait, async { tokio::join!(sleep(ISSUER_FETCH_PAUSE), keys.fetch_wanted()) }).await;
    }
}

fn save(path: &std::path::Path, set: &[u8]) {
    let _ = path.parent().map(fs::create_dir_all);
    if let Ok(Err(error)) = serde_json::from_slice::<serde_json::Value>(set).map(|set| journal::write_json(path, &set)) {
        tracing::warn!(error = %chain(&error), "cannot keep the keys of an issuer for a restart");
    }
}

/// The key set of `issuer`.
async fn fetch(KeySource { issuer, jwks_uri }: KeySource, filter: AddressFilter) -> Result<Bytes, String> {
    let own = Url::before_query(jwks_uri.as_ref().unwrap_or(&issuer)).ok_or("its URL cannot be read")?;
    // As with egress rules, a protected address is reached only where the manifest names exactly it.
    let named = own.host.trim_matches(['[', ']']).parse().ok().map(|address| std::net::SocketAddr::new(address, own.port));
    let client = Client::with_filter(Arc::new(move |address| {
        is_protected(address.ip()).filter(|_| Some(address) != named).map_or_else(|| filter(address), Err)
    }));
    if let Some(keys) = &jwks_uri {
        return get(&client, keys).await;
    }
    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let document: serde_json::Value =
        serde_json::from_slice(&get(&client, &discovery).await?).map_err(|_| format!("{discovery} is not JSON"))?;
    let printable = |text: &&str| text.len() <= model::limits::PATH_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
    if let Some(other) = document["issuer"].as_str().filter(|named| *named != issuer).filter(printable) {
        return Err(format!(
            "it calls itself `{other}`, which `issuer` must be exactly; if its metadata is not below that URL, set `jwksUri`"
        ));
    }
    let is_secure = |url: &&str| Url::before_query(url).is_some_and(|url| url.is_secure());
    let keys = document["jwks_uri"].as_str().filter(is_secure).ok_or_else(|| format!("{discovery} has no https:// jwks_uri"))?;
    get(&client, keys).await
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
