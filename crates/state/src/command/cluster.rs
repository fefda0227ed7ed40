//! Commands for the Cluster object and for the orders of certificates.

use model::id::{Index, Timestamp};
use serde::{Deserialize, Serialize};

use super::{nodes::SealedBytes, values::ObjectMetadata};

/// Replaces the Cluster object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutCluster {
    pub metadata: ObjectMetadata,
    /// [`model::cluster::ClusterSpec`] as text, which `apply` does not parse.
    pub spec: String,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

/// Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeStep {
    /// Replaces the account.
    Account(AcmeAccount),
    /// An order for `host` has failed. Written below schema 17.
    Failed { host: String, at: Timestamp, message: String },
    /// `host` has its certificate, or needs none.
    Settled { host: String },
    /// As `Failed`, with its cause.
    FailedFor { host: String, at: Timestamp, cause: AcmeFailureCause, message: String },
}

/// Why a certificate order failed. Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeFailureCause {
    Other,
    /// The issuer could not validate the host.
    Validation,
    /// The issuer no longer accepts the account, so a new account is needed.
    AccountGone,
    /// The issuer sent `Retry-After`, which every leader must obey.
    Deferred {
        until: Timestamp,
    },
}

/// The account at an issuer. It is no Secret: whoever reads its key can get certificates for every host of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    pub directory: String,
    /// The contact that the issuer knows; empty for none.
    pub email: String,
    /// Of its public key (RFC 7638). Gateways answer challenges with it.
    pub thumbprint: String,
    /// Its URL and private key.
    pub sealed: SealedBytes,
}
