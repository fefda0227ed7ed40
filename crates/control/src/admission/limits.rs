//! Limits of a request.

/// A directory of apps.
pub const DOCUMENTS_MAX: usize = 500;

pub const CALLER_NAME_BYTES_MAX: usize = 256;

/// Host names of a certificate in an error message. The first few show that it is the wrong certificate.
pub const HOSTS_SHOWN_MAX: usize = 5;

/// Signatures of a request that are read: two for each of its most documents, at a tenth of a millisecond per key.
pub const SIGNATURES_MAX: usize = 2 * DOCUMENTS_MAX;
