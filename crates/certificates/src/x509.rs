//! Reads the X.509 fields that rustls and webpki do not expose for every certificate: names, validity, issuer, serial number.

use std::net::IpAddr;

use x509_parser::extensions::{GeneralName, ParsedExtension};

/// The fields of an X.509 certificate (RFC 5280, section 4.1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct X509Fields<'a> {
    /// The DER-encoded issuer name.
    pub(crate) issuer: Vec<u8>,
    /// The content of the DER integer.
    pub(crate) serial: &'a [u8],
    /// The identifier of the issuer's key, if it has one.
    pub(crate) authority_key: Option<Vec<u8>>,
    /// The DER-encoded subject name.
    pub(crate) subject: Vec<u8>,
    /// In seconds since 1970.
    pub(crate) not_before: i64,
    /// In seconds since 1970.
    pub(crate) not_after: i64,
    /// DNS names of the subject alternative name extension.
    pub(crate) hosts: Vec<String>,
    /// IP addresses of the same extension.
    pub(crate) addresses: Vec<IpAddr>,
}

/// Parses `der`; `None` if it is not a certificate.
pub(crate) fn parse(der: &[u8]) -> Option<X509Fields<'_>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let mut fields = X509Fields {
        issuer: certificate.issuer.as_raw().to_vec(),
        serial: certificate.raw_serial(),
        authority_key: None,
        subject: certificate.subject.as_raw().to_vec(),
        not_before: certificate.validity.not_before.timestamp(),
        not_after: certificate.validity.not_after.timestamp(),
        hosts: Vec::new(),
        addresses: Vec::new(),
    };
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(key) => fields.authority_key = key.key_identifier.as_ref().map(|id| id.0.to_vec()),
            ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().for_each(|name| match name {
                GeneralName::DNSName(host) => fields.hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => fields.addresses.extend(parse_address(bytes)),
                _ => {}
            }),
            _ => {}
        }
    }
    Some(fields)
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Strict parsers reject each of these, but users have such certificates.
    #[test]
    fn accepts_long_serial_early_date_and_universal_string() {
        let mut params = rcgen::CertificateParams::new(["a.example".to_owned()]).expect("a name");
        params.serial_number = Some(vec![0x7f; 32].into());
        params.not_before = rcgen::date_time_ymd(1950, 1, 1);
        let name = rcgen::DnValue::UniversalString("Köln".try_into().expect("Unicode"));
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("a certificate");
        let fields = parse(certificate.der()).expect("a certificate");
        assert_eq!((fields.serial, fields.not_before), ([0x7f; 32].as_slice(), -631_152_000));
        assert_eq!(fields.hosts, ["a.example"]);
    }

    #[test]
    fn parses_certificate_fields_and_rejects_truncated_der() {
        let names = ["a.example", "192.0.2.1", "*.localhost", "2001:db8::1"];
        let mut params = rcgen::CertificateParams::new(names.map(str::to_owned)).expect("names");
        params.not_before = rcgen::date_time_ymd(2020, 2, 29);
        params.not_after = rcgen::date_time_ymd(2121, 1, 1);
        let key = rcgen::KeyPair::generate().expect("a key");
        let der = params.self_signed(&key).expect("a certificate").der().to_vec();
        let fields = parse(&der).expect("a certificate");
        assert_eq!((fields.not_before, fields.not_after), (1_582_934_400, 4_765_132_800));
        assert_eq!(fields.issuer, fields.subject);
        assert_eq!(fields.hosts, ["a.example", "*.localhost"]);
        assert_eq!(fields.addresses, ["192.0.2.1", "2001:db8::1"].map(|text| text.parse::<IpAddr>().expect("an address")));
        for length in 0..der.len() {
            assert_eq!(parse(&der[..length]), None, "cut at {length}");
        }
        assert_eq!(parse(b"\x30\x84\xff\xff\xff\xff"), None);
    }
}
