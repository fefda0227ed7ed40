//! Translates `sslmode` and `ca.crt` into the verification of a database's certificate.

use model::provider::SslMode;
use outbound::{TrustStore, Verification};
use rustls::ClientConfig;

/// Trusts `authority` in PEM, or else the CAs of this machine. Blocks for some milliseconds.
pub(crate) fn config(mode: SslMode, authority: Option<&str>) -> Result<ClientConfig, String> {
    let verification = match (mode, authority.map(|pem| TrustStore::from_pem(pem.as_bytes()))) {
        (SslMode::Disable, Some(_)) => return Err("`ca.crt` of its Secret needs TLS: remove sslmode=disable".to_owned()),
        // Anybody gets a certificate for some host from a public authority.
        (SslMode::VerifyCa, None) => return Err("sslmode=verify-ca needs `ca.crt` in its Secret".to_owned()),
        (_, Some(store)) if store.is_empty() => return Err("`ca.crt` of its Secret holds no certificate in PEM".to_owned()),
        (SslMode::VerifyFull, None) => Verification::Full(TrustStore::system()),
        (SslMode::VerifyFull, Some(store)) => Verification::FullWithCommonName(store),
        // As in libpq, `require` with a CA is `verify-ca`.
        (_, Some(store)) => Verification::WithoutName(store),
        (_, None) => Verification::Disabled,
    };
    Ok(verification.client_config())
}
