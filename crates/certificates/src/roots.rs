//! The certificates of a private CA.

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};

/// Whether `pem` has at least one certificate, and a TLS client can use each of them as a root.
pub fn are_usable_roots(pem: &str) -> bool {
    let mut roots = RootCertStore::empty();
    CertificateDer::pem_slice_iter(pem.as_bytes()).all(|parsed| parsed.is_ok_and(|root| roots.add(root).is_ok())) && !roots.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_certificate_must_be_valid() {
        let valid = rcgen::generate_simple_self_signed(["ca.test".to_owned()]).expect("a certificate").cert.pem();
        assert!(are_usable_roots(&valid) && are_usable_roots(&valid.repeat(2)));
        let damaged = format!("{valid}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
        for pem in ["", &damaged, &valid.replace('\n', " ")] {
            assert!(!are_usable_roots(pem), "{pem}");
        }
    }
}
