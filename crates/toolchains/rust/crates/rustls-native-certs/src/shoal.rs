//! Mozilla's CAs, in place of the CAs of an operating system. The build writes their file.

use pki_types::{CertificateDer, pem::PemObject as _};

use crate::CertificateResult;

pub fn load_native_certs() -> CertificateResult {
    let certs = CertificateDer::pem_slice_iter(include_bytes!("../shoal_authorities.pem")).flatten().collect();
    CertificateResult { certs, errors: Vec::new() }
}
