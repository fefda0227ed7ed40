//! The certificate authorities that outgoing TLS trusts.

use rustls::RootCertStore;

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
        tracing::warn!(ignored, "no trusted certificates on this machine; outgoing TLS uses the built-in ones");
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots
}
