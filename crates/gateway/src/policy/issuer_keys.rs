//! The keys of an issuer, and the tokens that they were found to have signed. Must never fetch a key: the owner of [`IssuerKeys`] does.

use std::{collections::HashMap, fmt, sync::Arc};

use antidote::Mutex;
use serde_json::Value;
use tokio::sync::watch;
use web_token::{Claims, Key, Unverified};

use crate::limits::{ISSUER_FAILURES_OF_A_RELEASE, ISSUER_KEYS_MAX, TOKEN_KEYS_TRIED_MAX, VERIFIED_TOKEN_BYTES_MAX};

/// The public keys of one issuer, shared by its routes and their tables.
#[derive(Debug, Default)]
pub struct IssuerKeys {
    /// The last set that the issuer has published.
    set: watch::Sender<Option<Arc<KeySet>>>,
    fetches: watch::Sender<Fetches>,
}

/// Fetches have ascending numbers.
#[derive(Debug, Default)]
struct Fetches {
    begun: u64,
    ended: u64,
    /// The one that requests wait for.
    wanted: u64,
    /// Of the last one.
    error: Option<String>,
    failures_in_a_row: u32,
}

/// Its verified tokens go with it, so none outlasts its key.
pub(crate) struct KeySet {
    published: Vec<Value>,
    keys: Vec<Key>,
    verified: Mutex<Verified>,
}

/// When `recent` is full it replaces `older`.
#[derive(Default)]
struct Verified {
    recent: HashMap<Box<[u8]>, Arc<Claims>>,
    recent_bytes: usize,
    older: HashMap<Box<[u8]>, Arc<Claims>>,
}

impl IssuerKeys {
    /// Announces a fetch, which [`Self::set`] or [`Self::fail`] ends.
    pub fn begin_fetch(&self) {
        self.fetches.send_modify(|fetches| fetches.begun += 1);
    }

    /// Replaces the keys by those of a JSON Web Key Set, even if none of them is usable.
    ///
    /// # Errors
    /// It is no key set. The earlier keys stay.
    pub fn set(&self, key_set: &[u8]) -> Result<(), String> {
        let set: Value = serde_json::from_slice(key_set).map_err(|_| "its key set is not JSON")?;
        let published = set["keys"].as_array().ok_or("its key set has no list `keys`")?;
        if self.current().is_none_or(|known| known.published != *published) {
            let keys = published.iter().filter_map(Key::parse).take(ISSUER_KEYS_MAX).collect();
            self.set.send_replace(Some(Arc::new(KeySet { published: published.clone(), keys, verified: Mutex::default() })));
        }
        self.end_fetch(self.is_empty().then(|| "its key set has no signing key for RSA, P-256, P-384 or Ed25519".to_owned()));
        Ok(())
    }

    /// Records why the keys could not be fetched. The earlier ones stay.
    pub fn fail(&self, error: String) {
        self.end_fetch(Some(error));
    }

    fn end_fetch(&self, error: Option<String>) {
        self.fetches.send_modify(|fetches| {
            fetches.failures_in_a_row = if error.is_some() { fetches.failures_in_a_row.saturating_add(1) } else { 0 };
            (fetches.ended, fetches.error) = (fetches.begun, error);
        });
    }

    /// Ready once a request waits for a further fetch.
    pub async fn fetch_wanted(&self) {
        let _ = self.fetches.subscribe().wait_for(|fetches| fetches.wanted > fetches.begun).await;
    }

    /// Whether no token can pass.
    pub fn is_empty(&self) -> bool {
        self.set.borrow().as_ref().is_none_or(|set| set.keys.is_empty())
    }

    /// Ready when a fetch has succeeded that could have found a key which is published by now. Without any set, only the first fetch is waited for.
    pub(crate) async fn refreshed(&self) {
        let mut fetches = self.fetches.subscribe();
        if self.current().is_none() {
            let _ = fetches.wait_for(|fetches| fetches.ended > 0 || fetches.error.is_some()).await;
            return;
        }
        let mut awaited = 0;
        // Only the first request of a flood wakes the others.
        self.fetches.send_if_modified(|fetches| {
            awaited = fetches.begun + 1;
            std::mem::replace(&mut fetches.wanted, awaited) != awaited
        });
        let _ = fetches.wait_for(|fetches| fetches.ended >= awaited && fetches.error.is_none()).await;
    }

    /// Whether a set is known, and none of its keys has `digest`.
    pub(crate) fn lacks(&self, digest: &[u8; 32]) -> bool {
        self.set.borrow().as_ref().is_some_and(|set| set.keys.iter().all(|key| key.digest != *digest))
    }

    pub(crate) fn current(&self) -> Option<Arc<KeySet>> {
        self.set.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Option<Arc<KeySet>>> {
        self.set.subscribe()
    }

    /// The number of keys, and why the last fetch has failed.
    pub(crate) fn status(&self) -> (usize, Option<String>) {
        (self.current().map_or(0, |set| set.keys.len()), self.fetches.borrow().error.clone())
    }

    /// Why fetches fail, once that is no hiccup.
    pub(crate) fn lasting_error(&self) -> Option<String> {
        let fetches = self.fetches.borrow();
        fetches.error.clone().filter(|_| fetches.failures_in_a_row >= ISSUER_FAILURES_OF_A_RELEASE)
    }
}

impl KeySet {
    /// The claims of `token`, if it was verified before.
    pub(super) fn recall(&self, token: &[u8]) -> Option<Arc<Claims>> {
        let verified = self.verified.lock();
        verified.recent.get(token).or_else(|| verified.older.get(token)).cloned()
    }

    /// `parsed` is `token`.
    pub(super) fn verify(&self, token: &[u8], parsed: Unverified<'_>) -> Option<Arc<Claims>> {
        let key = self.keys.iter().filter(|key| parsed.names(key)).take(TOKEN_KEYS_TRIED_MAX).find(|key| parsed.is_signed_by(key))?;
        let claims = Arc::new(Claims { signer: key.digest, ..parsed.claims });
        self.verified.lock().insert(token, claims.clone());
        Some(claims)
    }
}

impl Verified {
    fn insert(&mut self, token: &[u8], claims: Arc<Claims>) {
        if self.recent_bytes + token.len() > VERIFIED_TOKEN_BYTES_MAX / 2 {
            (self.older, self.recent_bytes) = (std::mem::take(&mut self.recent), 0);
        }
        self.recent_bytes += token.len();
        self.recent.insert(token.into(), claims);
    }
}

/// Without the tokens, which are credentials.
impl fmt::Debug for KeySet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("KeySet").field("keys", &self.keys).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verified_tokens_take_bounded_memory() {
        let encoded = http::HeaderValue::from_static("");
        let claims = Arc::new(Claims {
            issuer: String::new(),
            audiences: Vec::new(),
            subject: None,
            expires: 0,
            not_before: 0,
            encoded,
            signer: [0; 32],
        });
        let mut verified = Verified::default();
        (0..10_000).for_each(|number| verified.insert(format!("{number:1000}").as_bytes(), claims.clone()));
        let bytes = (verified.recent.len() + verified.older.len()) * 1_000;
        assert!((VERIFIED_TOKEN_BYTES_MAX / 3..=VERIFIED_TOKEN_BYTES_MAX).contains(&bytes), "{bytes}");
    }
}
