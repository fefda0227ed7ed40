//! Caches the public keys of the issuers in login rules. Keys are fetched on demand, so nothing but a login depends on an issuer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use antidote::Mutex;
use arc_swap::ArcSwapOption;
use model::{login::LoginRule, policy::KeySource};
use outbound::issuer::{IssuerOf, fetch_keys};
use tokio::time::{Instant, sleep_until, timeout};
use web_token::{Key, Unverified};

use crate::limits::{ISSUER_FETCH_MAX, ISSUER_FETCH_PAUSE, ISSUER_KEYS_FRESH, ISSUER_KEYS_STALE_MAX, ISSUER_KEYS_TRIED_MAX};

#[derive(Default)]
pub(crate) struct IssuerKeys(Mutex<BTreeMap<KeySource, Arc<Issuer>>>);

#[derive(Default)]
struct Issuer {
    /// With the time of their fetch. A token with a cached key does not wait for a running fetch.
    keys: ArcSwapOption<(Instant, Vec<Key>)>,
    /// Locked during a fetch.
    last_fetch: Arc<tokio::sync::Mutex<Option<Fetch>>>,
}

struct Fetch {
    started: Instant,
    result: Result<(), String>,
}

impl IssuerKeys {
    /// Whether a key of `source` has signed `token`. Evicts the issuers that are not in `rules`.
    ///
    /// # Errors
    /// No cached key matches, and the keys cannot be fetched.
    pub(crate) async fn verify(&self, rules: &[LoginRule], source: &KeySource, token: &Unverified<'_>) -> Result<bool, String> {
        let issuer = {
            let mut issuers = self.0.lock();
            issuers.retain(|known, _| rules.iter().any(|rule| rule.issuer == known.issuer && rule.jwks_uri == known.jwks_uri));
            issuers.entry(source.clone()).or_default().clone()
        };
        if issuer.has_signed(token, ISSUER_KEYS_FRESH) {
            return Ok(true);
        }
        let refreshed = issuer.clone().refresh(fetch(source.clone())).await;
        if issuer.has_signed(token, ISSUER_KEYS_STALE_MAX) { Ok(true) } else { refreshed.map(|()| false) }
    }
}

impl Issuer {
    fn has_signed(&self, token: &Unverified<'_>, age_max: Duration) -> bool {
        let Some(cached) = self.keys.load_full() else { return false };
        let (fetched, keys) = &*cached;
        fetched.elapsed() < age_max
            && keys.iter().filter(|key| token.names(key)).take(ISSUER_KEYS_TRIED_MAX).any(|key| token.is_signed_by(key))
    }

    /// Returns the result of a fetch that started after this call. Concurrent calls share a fetch.
    async fn refresh(self: Arc<Self>, fetch: impl Future<Output = Result<Vec<Key>, String>> + Send + 'static) -> Result<(), String> {
        let requested = Instant::now();
        let mut last_fetch = self.last_fetch.clone().lock_owned().await;
        if let Some(last) = &*last_fetch {
            if last.started > requested {
                return last.result.clone();
            }
            sleep_until(last.started + ISSUER_FETCH_PAUSE).await;
        }
        // In a task, so that a client that disconnects does not cancel the fetch for the other clients.
        let task = tokio::spawn(async move {
            let started = Instant::now();
            let result = fetch.await.map(|keys| self.keys.store(Some(Arc::new((started, keys)))));
            *last_fetch = Some(Fetch { started, result: result.clone() });
            result
        });
        task.await.map_err(|error| error.to_string())?
    }
}

async fn fetch(source: KeySource) -> Result<Vec<Key>, String> {
    let fetched = timeout(ISSUER_FETCH_MAX, fetch_keys(source, IssuerOf::Login)).await;
    let bytes = fetched.map_err(|_| format!("no response within {ISSUER_FETCH_MAX:?}"))??;
    let set: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    Ok(set["keys"].as_array().ok_or("the response is not a JSON Web Key Set")?.iter().filter_map(Key::parse).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_unknown_keys_shares_its_fetches() {
        static FETCHES: AtomicUsize = AtomicUsize::new(0);
        async fn unavailable() -> Result<Vec<Key>, String> {
            FETCHES.fetch_add(1, Ordering::Relaxed);
            Err("down".to_owned())
        }
        let (issuer, start) = (Arc::<Issuer>::default(), Instant::now());
        let results = futures_util::future::join_all((0..25).map(|_| issuer.clone().refresh(unavailable()))).await;
        assert!(results.iter().all(Result::is_err));
        assert_eq!(FETCHES.load(Ordering::Relaxed), 2);
        assert!(start.elapsed() >= ISSUER_FETCH_PAUSE);
    }
}
