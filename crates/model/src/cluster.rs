//! The Cluster object: what holds on every node. Owns its canonical form; must never describe one machine, as flags do.

use serde::{Deserialize, Serialize};

use crate::kinds::{
    common::Metadata,
    shape::{Shape, record, record_of},
};
use crate::login::{LOGIN_RULE, LoginRule};
use crate::quantity::Bytes;
use crate::signature::{SIGNER, Signer};

/// The name of the one Cluster.
pub const CLUSTER_NAME: &str = "cluster";

/// The directory of Let's Encrypt, which issues certificates unless the Cluster names another.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Where Let's Encrypt publishes the terms to which an account agrees.
pub const LETS_ENCRYPT_TERMS: &str = "https://letsencrypt.org/repository/";

/// What holds for the whole cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cluster {
    /// Its name is [`CLUSTER_NAME`].
    pub metadata: Metadata,
    /// The settings.
    pub spec: ClusterSpec,
    /// The settings that keep their stored values.
    #[serde(skip)]
    pub omitted: crate::omitted::Omitted,
}

record! {
    /// Cluster-wide settings. An omitted field keeps its stored value, and `[]` or `{}` resets it. Stored `logins` must be repeated.
    #[derive(Default)]
    pub CLUSTER "ClusterSpec" as ClusterSpec {
        /// The issuer of certificates for `tls: auto`.
        "acme": record_of!(ACME) => optional acme: Option<Acme>,
        /// Addresses or networks of proxies whose forwarding headers are trusted. `--trusted-proxies` replaces the list on its node.
        "trustedProxies": Shape::List(&Shape::Text) => optional trusted_proxies: Vec<String>,
        /// Cosign public keys. A namespace that these keys cover runs only components signed with one of its keys.
        "signatures": Shape::List(&Shape::Record(&SIGNER)) => optional signatures: Vec<Signer>,
        /// Rules that exchange OpenID Connect ID tokens for short-lived API tokens. The first matching rule applies.
        "logins": Shape::List(&Shape::Record(&LOGIN_RULE)) => optional logins: Vec<LoginRule>,
        /// The limit of the data that the servers hold.
        "storage": record_of!(STORAGE) => optional storage: Option<StorageSpec>,
    }
}

record! {
    /// An issuer of certificates. The cluster agrees to its terms when it opens an account.
    #[derive(Default)]
    pub ACME "Acme" as Acme {
        /// The contact address of the account.
        "email": Shape::Text => optional email: Option<String>,
        /// The URL of its ACME directory; by default, Let's Encrypt.
        "directory": Shape::Text => optional directory: Option<String>,
    }
}

record! {
    /// The storage of Stores, Queues and Volumes that have no `provider`.
    pub STORAGE "Storage" as StorageSpec {
        /// The limit of their combined `maxBytes`: 1Mi to 4Gi. Every server holds all this data in memory, and needs twice as much while it catches up.
        "maxBytes": Shape::Size; default("1Gi") => max_bytes: Bytes,
    }
}

impl ClusterSpec {
    /// The limit of all buckets, topics and Volumes without a provider.
    pub fn storage_max_bytes(&self) -> Bytes {
        self.storage.as_ref().map_or(crate::limits::STORAGE_BYTES_DEFAULT, |storage| storage.max_bytes)
    }

    /// The directory of the issuer.
    pub fn acme_directory(&self) -> &str {
        self.acme.as_ref().and_then(|acme| acme.directory.as_deref()).unwrap_or(LETS_ENCRYPT)
    }

    /// The contact of the account at the issuer.
    pub fn acme_email(&self) -> Option<&str> {
        self.acme.as_ref()?.email.as_deref()
    }

    /// One text for one spec, for the replicated state, which does not read it.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("a spec has string keys only")
    }

    /// The spec of such a text; the default for one that this version did not write.
    pub fn of_text(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }
}

/// An entry of `trustedProxies`: a network, or one address.
pub fn network(text: &str) -> Option<ipnet::IpNet> {
    text.parse().ok().or_else(|| text.parse::<std::net::IpAddr>().ok().map(Into::into))
}
