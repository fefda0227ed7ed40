//! The CAs that programs trust, because a sandbox has no operating system to provide them.

use data_encoding::BASE64;

/// Mozilla's root certificates.
pub fn as_pem() -> String {
    let block = |certificate: &[u8]| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64.encode(certificate));
    webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(|certificate| block(certificate)).collect()
}
