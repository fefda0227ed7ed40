//! One certificate with its private key, read from PEM. Checks that they belong together.

use std::{fmt, net::IpAddr, sync::Arc};

use rustls::{pki_types::CertificateDer, sign::CertifiedKey};
use serde::{Deserialize, Serialize};

use crate::{
    chain,
    limits::{EXPIRY_WARNING_MAX, EXPIRY_WARNING_SHARE},
    pem, x509,
};

/// The pair for clients whose name no other certificate covers.
pub(crate) const DEFAULT_PAIR: &str = "default";

/// A certificate chain with its private key, as PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificatePair {
    /// The name of its file or directory.
    pub name: String,
    /// The server's own certificate and its issuers.
    pub chain: String,
    /// Must not appear in a log or a message.
    pub key: PrivateKeyPem,
}

/// The PEM text of a private key. Its debug output is empty, so that it cannot reach a log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrivateKeyPem(String);

impl PrivateKeyPem {
    /// Wraps the text.
    pub fn new(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("PrivateKeyPem(…)")
    }
}

/// Why a pair cannot be used. No message contains a part of the key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// A section of the chain is not valid PEM.
    #[error("the PEM section at line {line} of the certificate has no end, or is not base64")]
    NotPem {
        /// Where the section begins, counted from 1.
        line: usize,
    },
    /// The chain contains no certificate.
    #[error("there is no certificate in the file")]
    NoCertificate,
    /// The key file contains no usable key.
    #[error("there is no unencrypted private key in the file (PKCS#8, PKCS#1 or SEC1, as PEM)")]
    NoKey,
    /// The key is encrypted.
    #[error("the private key is encrypted; a server cannot ask for its passphrase")]
    EncryptedKey,
    /// Clients support no key of this type.
    #[error("the type of the private key is not supported (RSA with at least 2048 bits, ECDSA P-256, P-384 and Ed25519 are)")]
    UnsupportedKey,
    /// The key belongs to another certificate.
    #[error("the key does not belong to the first certificate of the chain")]
    Mismatch,
    /// The chain does not begin with the server's own certificate, and the issuer names do not determine the order.
    #[error("the key belongs to certificate {number} of the chain; the server's own certificate must come first, then its issuers")]
    LeafNotFirst {
        /// The certificate that the key belongs to, counted from 1.
        number: usize,
    },
    /// The first certificate cannot be parsed.
    #[error("the first certificate cannot be read: {0}")]
    Unreadable(String),
    /// The certificate has no subject alternative name.
    #[error(
        "the certificate contains no host and no address (subject alternative name); only the certificate named `default` may omit them"
    )]
    NoName,
    /// Clients refuse all its names.
    #[error("clients refuse all names of the certificate: {0}")]
    InvalidNames(String),
}

/// The public fields of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Host names in lower case, where `*.` stands for one label, followed by the addresses.
    pub hosts: Vec<String>,
    /// Names that clients refuse.
    pub invalid_names: Vec<String>,
    /// Start of validity, in seconds since 1970.
    pub not_before: i64,
    /// End of validity, in seconds since 1970.
    pub not_after: i64,
}

impl CertificateInfo {
    /// Reads the server's own certificate of a PEM chain.
    ///
    /// # Errors
    /// There is no certificate, or it cannot be parsed.
    pub fn parse(chain: &str) -> Result<Self, CertificateError> {
        Self::from_chain(&parse_chain(chain)?)
    }

    /// The key identifier of the issuer and the serial number of the server's own certificate, by which its issuer knows it (RFC 9773).
    pub fn issuer_key_and_serial(chain: &str) -> Option<(Vec<u8>, Vec<u8>)> {
        let chain = parse_chain(chain).ok()?;
        let fields = x509::parse(chain.first()?)?;
        Some((fields.authority_key?, fields.serial.to_vec()))
    }

    fn from_chain(chain: &[CertificateDer<'_>]) -> Result<Self, CertificateError> {
        let first = chain.first().ok_or(CertificateError::NoCertificate)?;
        let unreadable = |error: webpki::Error| CertificateError::Unreadable(error.to_string());
        let end_entity = webpki::EndEntityCert::try_from(first).map_err(unreadable)?;
        let fields = x509::parse(first)
            .ok_or_else(|| CertificateError::Unreadable("its validity period or one of its names is malformed".to_owned()))?;
        let mut hosts: Vec<_> = end_entity.valid_dns_names().map(str::to_ascii_lowercase).collect();
        let invalid_names = fields.hosts.iter().map(|host| host.to_ascii_lowercase()).filter(|host| !hosts.contains(host)).collect();
        hosts.extend(fields.addresses.iter().map(ToString::to_string));
        Ok(Self { hosts, invalid_names, not_before: fields.not_before, not_after: fields.not_after })
    }

    /// Whether the certificate covers `host`, a name or an address. `*.suffix` needs that wildcard. Ignores the validity period.
    pub fn covers(&self, host: &str) -> bool {
        let host = normalize_host(host);
        let wildcard = host.split_once('.').map(|(_, suffix)| format!("*.{suffix}"));
        self.hosts.iter().any(|known| *known == host || Some(known) == wildcard.as_ref())
    }

    /// Whether it covers an address.
    pub fn has_address(&self) -> bool {
        self.hosts.iter().any(|host| is_address(host))
    }

    /// The names that clients refuse, each with the reason.
    pub fn describe_invalid_names(&self) -> Option<String> {
        let reason = |name: &str| match name.strip_prefix("*.") {
            Some(suffix) if !suffix.contains('.') => "a wildcard must be followed by at least two labels",
            _ => "it is not a host name",
        };
        let each: Vec<_> = self.invalid_names.iter().map(|name| format!("`{name}` ({})", reason(name))).collect();
        (!each.is_empty()).then(|| each.join(", "))
    }

    /// When the certificate should be renewed at the latest, in seconds since 1970. Warnings begin then.
    pub fn renew_by(&self) -> i64 {
        let share = self.not_after.saturating_sub(self.not_before) / EXPIRY_WARNING_SHARE;
        self.not_after.saturating_sub(share.clamp(0, EXPIRY_WARNING_MAX))
    }
}

/// `host` in the form of [`CertificateInfo::hosts`]: lower case, an address in its shortest form and without brackets.
pub(crate) fn normalize_host(host: &str) -> String {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    bare.parse::<IpAddr>().map_or_else(|_| host.to_ascii_lowercase(), |address| address.to_string())
}

pub(crate) fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

/// Parses a chain and puts the server's own certificate first.
fn parse_chain(chain: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let parsed = pem::certificates(chain).map_err(|malformed| CertificateError::NotPem { line: malformed.line })?;
    Ok(chain::in_tls_order(parsed))
}

/// A valid pair.
#[derive(Debug)]
pub struct Certificate {
    name: String,
    info: CertificateInfo,
    key: Arc<CertifiedKey>,
}

impl Certificate {
    /// Reads a pair and checks that key and certificate belong together. Accepts an expired certificate: see
    /// [`CertificateInfo::not_after`].
    ///
    /// # Errors
    /// The certificate or the key is invalid, or they do not belong together.
    pub fn load(pair: &CertificatePair) -> Result<Self, CertificateError> {
        let chain = parse_chain(&pair.chain)?;
        let info = CertificateInfo::from_chain(&chain)?;
        // Before the check of the names: if the key belongs to another certificate, that is the error to report.
        let key = Arc::new(load_key(chain, &pair.key)?);
        if info.hosts.is_empty() && pair.name != DEFAULT_PAIR {
            return Err(info.describe_invalid_names().map_or(CertificateError::NoName, CertificateError::InvalidNames));
        }
        Ok(Self { name: pair.name.clone(), info, key })
    }

    /// The name of the pair.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its public fields.
    pub fn info(&self) -> &CertificateInfo {
        &self.info
    }

    pub(crate) fn key(&self) -> &Arc<CertifiedKey> {
        &self.key
    }
}

fn load_key(chain: Vec<CertificateDer<'static>>, key: &PrivateKeyPem) -> Result<CertifiedKey, CertificateError> {
    let is_locked = key.0.contains("ENCRYPTED");
    let parsed = pem::private_key(&key.0).ok_or(if is_locked { CertificateError::EncryptedKey } else { CertificateError::NoKey })?;
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
    let signing =
        rustls::crypto::ring::default_provider().key_provider.load_private_key(parsed).map_err(|_| CertificateError::UnsupportedKey)?;
    let key = CertifiedKey::new(chain, signing);
    match key.keys_match() {
        // Some keys do not expose their public half; rustls cannot compare these.
        Ok(()) | Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::Unknown)) => Ok(key),
        Err(rustls::Error::InconsistentKeys(_)) => Err(mismatch_error(&key)),
        Err(error) => Err(CertificateError::Unreadable(error.to_string())),
    }
}

/// The error for a chain whose first certificate does not match the key.
fn mismatch_error(key: &CertifiedKey) -> CertificateError {
    let has_key =
        |certificate: &CertificateDer<'static>| CertifiedKey::new(vec![certificate.clone()], key.key.clone()).keys_match().is_ok();
    match key.cert.iter().position(has_key) {
        Some(at) => CertificateError::LeafNotFirst { number: at + 1 },
        None => CertificateError::Mismatch,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn pair(name: &str, hosts: &[&str]) -> CertificatePair {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("names");
        let chain = params.self_signed(&key).expect("a certificate").pem();
        CertificatePair { name: name.to_owned(), chain, key: PrivateKeyPem::new(key.serialize_pem()) }
    }

    #[test]
    fn debug_output_hides_private_key() {
        let pair = pair("a", &["a.example"]);
        let secret = pair.key.0.lines().nth(1).expect("a line of the key").to_owned();
        let shown = format!("{pair:?} {:?}", Certificate::load(&pair));
        assert!(!shown.contains(&secret) && !shown.contains("PRIVATE"), "{shown}");
    }

    #[test]
    fn parses_certificate_info_without_private_key() {
        let info = CertificateInfo::parse(&pair("a", &["Shop.example", "*.shop.example"]).chain).expect("a certificate");
        let check = |host: &str, expected: bool| assert_eq!(info.covers(host), expected, "{host}");
        check("shop.example", true);
        check("SHOP.example", true);
        check("a.shop.example", true);
        check("a.b.shop.example", false);
        check("*.shop.example", true);
        check("*.example", false);
        check("other.example", false);
        check("example", false);
        assert!(info.not_before < info.not_after && !info.has_address() && info.describe_invalid_names().is_none());
        assert_eq!(CertificateInfo::parse(""), Err(CertificateError::NoCertificate));
    }

    #[test]
    fn certificate_covers_ip_addresses() {
        let info = Certificate::load(&pair("ip", &["192.0.2.1", "2001:db8::1"])).expect("no host is needed").info;
        let check = |host: &str, expected: bool| assert_eq!(info.covers(host), expected, "{host}");
        check("192.0.2.1", true);
        check("2001:db8::1", true);
        check("[2001:DB8:0::1]", true);
        check("192.0.2.2", false);
        assert!(info.has_address());
    }

    #[test]
    fn invalid_names_are_reported_with_reason() {
        let info = CertificateInfo::parse(&pair("a", &["a.localhost", "*.localhost", "*a.b.example"]).chain).expect("a certificate");
        assert_eq!(info.hosts, ["a.localhost"]);
        let refused = "`*.localhost` (a wildcard must be followed by at least two labels), `*a.b.example` (it is not a host name)";
        assert_eq!(info.describe_invalid_names().as_deref(), Some(refused));
        let nothing_left = Certificate::load(&pair("a", &["*.localhost"])).err();
        assert_eq!(
            nothing_left,
            Some(CertificateError::InvalidNames("`*.localhost` (a wildcard must be followed by at least two labels)".to_owned()))
        );
    }

    #[test]
    fn renewal_is_due_in_last_sixth_of_lifetime() {
        const HOUR: i64 = 3600;
        let check = |hours: i64, before: i64| {
            let info = CertificateInfo { hosts: Vec::new(), invalid_names: Vec::new(), not_before: 1_000, not_after: 1_000 + hours * HOUR };
            assert_eq!(info.not_after - info.renew_by(), before * HOUR, "{hours} hours");
        };
        check(6 * 24, 24);
        check(90 * 24, 14 * 24);
        check(10 * 365 * 24, 14 * 24);
        check(0, 0);
        check(-6, 0);
    }
}
