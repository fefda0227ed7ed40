//! TLS certificates: finds pairs in a directory, validates them, selects one by server name, and keeps the last valid ones.
//!
//! [`CertificateStore`] runs in the process that may read private keys; [`CertificateSet`] in the one that serves TLS.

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
