//! Keeps the certificates of a directory: reads it again and again and keeps the last valid pair of each name. Runs in the process that may
//! read private keys, not in the one that serves.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::SystemTime,
};

use antidote::Mutex;
use model::Code;
use tokio::sync::watch;

use crate::{
    certificate::{Certificate, CertificateInfo, CertificatePair},
    pair_files::{self, PairsByName},
    warnings::{CertificateWarnings, timestamp},
};

/// The certificates that a gateway serves.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CertificateBundle {
    /// The valid pairs, sorted by name.
    pub pairs: Vec<CertificatePair>,
    /// Names whose current files are invalid.
    pub broken: Vec<String>,
}

/// The directory contains no valid pair.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use the certificate directory {}: {why}", directory.display())]
pub struct UnusableDirectory {
    /// The directory.
    pub directory: PathBuf,
    /// The error of the directory, or of each pair.
    pub why: String,
}

/// The certificates of one directory.
#[derive(Debug)]
pub struct CertificateStore {
    directory: PathBuf,
    state: Mutex<StoreState>,
    current: watch::Sender<Arc<CertificateBundle>>,
}

#[derive(Debug, Default)]
struct StoreState {
    valid: BTreeMap<String, ValidPair>,
    /// Why the current files of a name are invalid; logged once per reason.
    broken: BTreeMap<String, String>,
    /// Why the directory cannot be read.
    unreadable: Option<String>,
    warnings: CertificateWarnings,
}

/// The last valid pair of a name.
#[derive(Debug)]
struct ValidPair {
    pair: CertificatePair,
    info: CertificateInfo,
}

impl CertificateStore {
    /// Reads the directory for the first time. Fails if it cannot be read or contains no valid pair.
    pub fn open(directory: PathBuf) -> Result<Self, UnusableDirectory> {
        let store = Self { directory, state: Mutex::default(), current: watch::Sender::default() };
        let read = pair_files::read_pairs(&store.directory);
        let found = read.map_err(|error| store.unusable(error.to_string()))?;
        let empty = found.is_empty();
        store.update(found);
        let state = store.state.lock();
        match state.valid.is_empty() {
            false => Ok(()),
            true if empty => Err(store.unusable("it contains no certificate with its key".to_owned())),
            true => {
                let each: Vec<_> = state.broken.iter().map(|(name, why)| format!("{name}: {why}")).collect();
                Err(store.unusable(each.join("; ")))
            }
        }?;
        drop(state);
        Ok(store)
    }

    fn unusable(&self, why: String) -> UnusableDirectory {
        UnusableDirectory { directory: self.directory.clone(), why }
    }

    pub(crate) fn watched_directories(&self) -> Vec<PathBuf> {
        pair_files::watched_directories(&self.directory)
    }

    /// The current certificates, and every change of them.
    pub fn subscribe(&self) -> watch::Receiver<Arc<CertificateBundle>> {
        self.current.subscribe()
    }

    /// Reads the directory again. Blocks on the disk.
    pub(crate) fn reload(&self) {
        match pair_files::read_pairs(&self.directory) {
            Ok(found) => self.update(found),
            Err(error) => {
                let mut state = self.state.lock();
                let why = error.to_string();
                if state.unreadable.as_ref() != Some(&why) {
                    tracing::error!(error.code = Code::E0513.as_str(), directory = %self.directory.display(), error = why, "cannot read the certificate directory; the loaded certificates stay in use");
                    state.unreadable = Some(why);
                }
            }
        }
    }

    /// Takes over the pairs and publishes the bundle if it changed.
    fn update(&self, found: PairsByName) {
        let mut state = self.state.lock();
        state.unreadable = None;
        state.remove_missing(&found.keys().cloned().collect());
        for (name, pair) in found {
            state.update_pair(name, pair);
        }
        let StoreState { valid, warnings, .. } = &mut *state;
        warnings.log(valid.iter().map(|(name, valid)| (name.as_str(), &valid.info)), SystemTime::now());
        let bundle = CertificateBundle {
            pairs: state.valid.values().map(|valid| valid.pair.clone()).collect(),
            broken: state.broken.keys().cloned().collect(),
        };
        self.current.send_if_modified(|current| {
            let differs = **current != bundle;
            if differs {
                *current = Arc::new(bundle);
            }
            differs
        });
    }
}

impl StoreState {
    fn remove_missing(&mut self, there: &BTreeSet<String>) {
        self.broken.retain(|name, _| there.contains(name));
        self.valid.retain(|name, _| {
            let stays = there.contains(name);
            if !stays {
                tracing::info!(certificate.name = name, "certificate removed from the directory; it is no longer used");
            }
            stays
        });
    }

    /// Takes over a valid pair; keeps the last valid one otherwise.
    fn update_pair(&mut self, name: String, pair: Result<CertificatePair, String>) {
        if let (Ok(pair), Some(valid)) = (&pair, self.valid.get(&name))
            && valid.pair == *pair
        {
            self.broken.remove(&name);
            return;
        }
        let loaded =
            pair.and_then(|pair| Certificate::load(&pair).map(|certificate| (pair, certificate)).map_err(|error| error.to_string()));
        match loaded {
            Ok((pair, certificate)) => {
                let info = certificate.info().clone();
                let hosts = info.hosts.join(" ");
                let expires = timestamp(info.not_after);
                tracing::info!(certificate.name = name, certificate.hosts = hosts, certificate.expires = %expires, "certificate loaded");
                self.broken.remove(&name);
                self.valid.insert(name, ValidPair { pair, info });
            }
            Err(why) => {
                if self.broken.get(&name) != Some(&why) {
                    let instead = if self.valid.contains_key(&name) {
                        "the last valid certificate stays in use"
                    } else {
                        "no certificate is in use for this name"
                    };
                    tracing::error!(
                        error.code = Code::E0513.as_str(),
                        certificate.name = name,
                        error = why,
                        instead,
                        "a certificate cannot be used"
                    );
                }
                self.broken.insert(name, why);
            }
        }
    }
}

#[cfg(test)]
mod tests;
