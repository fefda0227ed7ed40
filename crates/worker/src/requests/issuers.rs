//! Fetches the keys of the token issuers that routes name, by OpenID Connect discovery. The last good set of each is kept on disk,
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
use model::{egress::is_protected, id::Digest, policy::Url, problem::chain};
use outbound::{AddressFilter, Client};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    assignment::persistence,
    limits::{ISSUER_FETCH_EVERY, ISSUER_FETCH_PAUSE, ISSUER_RETRY_MIN},
};

/// The issuers of the routes of this node.
pub struct Issuers {
    directory: PathBuf,
    /// Refuses the sockets of the cluster itself.
    filter: AddressFilter,
    followed: BTreeMap<String, (Arc<IssuerKeys>, AbortOnDropHandle<()>)>,
}

impl Issuers {
    pub fn new(directory: PathBuf, filter: AddressFilter) -> Self {
        Self { directory, filter, followed: BTreeMap::new() }
    }

    /// Follows the issuers `wanted` from now on, and no others.
    pub fn set(&mut self, wanted: &BTreeSet<&str>) {
        let path = |issuer: &str| self.directory.join(format!("{}.json", Digest::of(issuer.as_bytes()).hex()));
        for (unused, _) in self.followed.extract_if(.., |issuer, _| !wanted.contains(issuer.as_str())) {
            let _ = fs::remove_file(path(&unused));
        }
        for issuer in wanted {
            self.followed.entry((*issuer).to_owned()).or_insert_with(|| {
                let keys = Arc::<IssuerKeys>::default();
                if let Ok(saved) = fs::read(path(issuer)) {
                    // Without them the first fetch is waited for.
                    let _ = keys.set(&saved);
                }
                let task = tokio::spawn(follow((*issuer).to_owned(), keys.clone(), path(issuer), self.filter.clone()));
                (keys, AbortOnDropHandle::new(task))
            });
        }
    }

    pub fn keys(&self, issuer: &str) -> Option<Arc<IssuerKeys>> {
        self.followed.get(issuer).map(|(keys, _)| keys.clone())
    }
}

async fn follow(issuer: String, keys: Arc<IssuerKeys>, path: PathBuf, filter: AddressFilter) {
    let mut retry = ISSUER_RETRY_MIN;
    let mut pause = std::time::Duration::ZERO;
    loop {
        match fetch(&issuer, &filter).await.and_then(|set| keys.set(&set).map(|()| set)) {
            Ok(set) => {
                let path = path.clone();
                let _ = tokio::task::spawn_blocking(move || save(&path, &set)).await;
                retry = ISSUER_RETRY_MIN;
                // Anybody can send a token with an unknown key. The first one is looked up at once.
                sleep(pause).await;
                pause = ISSUER_FETCH_PAUSE;
                let _ = tokio::time::timeout(ISSUER_FETCH_EVERY, keys.unknown_key_seen()).await;
            }
            Err(error) => {
                tracing::warn!(issuer, error, "cannot fetch the keys of an issuer");
                keys.fail(error);
                sleep(retry).await;
                retry = (retry * 2).min(ISSUER_FETCH_PAUSE);
            }
        }
    }
}

fn save(path: &std::path::Path, set: &[u8]) {
    let _ = path.parent().map(fs::create_dir_all);
    if let Ok(Err(error)) = serde_json::from_slice::<serde_json::Value>(set).map(|set| persistence::write_json(path, &set)) {
        tracing::warn!(error = %chain(&error), "cannot keep the keys of an issuer for a restart");
    }
}

/// The key set of `issuer`.
async fn fetch(issuer: &str, filter: &AddressFilter) -> Result<Bytes, String> {
    let own = Url::parse(issuer).ok_or("its URL cannot be read")?;
    // As with egress rules, a protected address is reached only where the manifest names exactly it.
    let named = own.host.trim_matches(['[', ']']).parse().ok().map(|address| std::net::SocketAddr::new(address, own.port));
    let filter = filter.clone();
    let client = Client::with_filter(Arc::new(move |address| {
        is_protected(address.ip()).filter(|_| Some(address) != named).map_or_else(|| filter(address), Err)
    }));
    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let document: serde_json::Value =
        serde_json::from_slice(&get(&client, &discovery).await?).map_err(|_| format!("{discovery} is not JSON"))?;
    let printable = |text: &&str| text.len() <= model::limits::PATH_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
    if let Some(other) = document["issuer"].as_str().filter(|named| *named != issuer).filter(printable) {
        return Err(format!("it calls itself `{other}`, which `issuer` must be exactly"));
    }
    let is_secure = |url: &&str| url.split('?').next().and_then(Url::parse).is_some_and(|url| url.is_secure());
    let keys =
        document["jwks_uri"].as_str().filter(printable).filter(is_secure).ok_or_else(|| format!("{discovery} has no https:// jwks_uri"))?;
    get(&client, keys).await
}

async fn get(client: &Client, url: &str) -> Result<Bytes, String> {
    let request =
        Request::get(url).header(header::ACCEPT, "application/json").body(Bytes::new()).map_err(|_| format!("{url} is not a URL"))?;
    let response = client.send(request).await.map_err(|error| chain(&error))?;
    if response.status() == StatusCode::OK { Ok(response.into_body()) } else { Err(format!("{url} answers {}", response.status())) }
}
