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
use model::{backoff::Backoff, id::Digest, policy::KeySource, problem::chain};
use outbound::{
    AddressFilter,
    issuer::{IssuerOf, fetch_keys},
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    assignment::journal,
    limits::{ISSUER_FETCH_EVERY, ISSUER_FETCH_PAUSE, ISSUER_RETRY_MAX, ISSUER_RETRY_MIN},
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
    let (mut backoff, mut saved) = (Backoff::new(ISSUER_RETRY_MIN, ISSUER_RETRY_MAX), Bytes::new());
    loop {
        keys.begin_fetch();
        let fetched = fetch_keys(source.clone(), IssuerOf::Route(filter.clone())).await.and_then(|set| keys.set(&set).map(|()| set));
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
        if is_usable {
            backoff.reset();
        }
        let wait = if is_usable { ISSUER_FETCH_EVERY } else { backoff.next_delay() };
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
