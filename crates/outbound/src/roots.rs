//! The certificate authorities that outgoing TLS trusts.

use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};

/// The settings of a client that trusts [`root_certificates`].
pub fn tls_config() -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports them");
    builder.with_root_certificates(root_certificates()).with_no_client_auth()
}

/// The certificates of this machine, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`; the built-in Mozilla roots when there
/// are none. Blocks for some milliseconds.
pub fn root_certificates() -> RootCertStore {
    let native = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (added, ignored) = roots.add_parsable_certificates(native.certs);
    for error in &native.errors {
        tracing::warn!(error = %error, "cannot read trusted certificates");
    }
    if added == 0 {
        tracing::warn!(ignored, "no trusted certificates on this machine; outgoing TLS uses the built-in CA certificates");
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots
}
