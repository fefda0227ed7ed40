//! TLS certificates: finds certificate and key pairs in a directory, validates them, selects one by server name, and keeps the last valid
//! versions.
//!
//! [`CertificateStore`] runs in the process that may read private keys; [`CertificateSet`] runs in the process that serves TLS.

mod certificate;
mod chain;
mod limits;
mod pair_files;
mod pem;
mod reload;
mod roots;
mod set;
mod store;
mod warnings;
mod x509;

pub use certificate::{Certificate, CertificateError, CertificateInfo, CertificatePair, PrivateKeyPem};
pub use reload::reload_on_change;
pub use roots::are_usable_roots;
pub use set::CertificateSet;
pub use store::{CertificateBundle, CertificateStore, UnusableDirectory};
pub use warnings::CertificateWarnings;
