//! Reads the X.509 fields that rustls and webpki do not expose for every certificate: names, validity, issuer, serial number.
//!
//! `x509-cert` cannot replace this parser, because it rejects certificates that users may have: serial numbers longer than 21 bytes,
//! dates before 1970, and names encoded as `UniversalString`.

use std::net::IpAddr;

/// The fields of an X.509 certificate (RFC 5280, section 4.1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct X509Fields<'a> {
    /// The DER-encoded issuer name.
    pub(crate) issuer: &'a [u8],
    /// The content of the DER integer.
    pub(crate) serial: &'a [u8],
    /// The identifier of the issuer's key, if it has one.
    pub(crate) authority_key: Option<&'a [u8]>,
    /// The DER-encoded subject name.
    pub(crate) subject: &'a [u8],
    /// In seconds since 1970.
    pub(crate) not_before: i64,
    /// In seconds since 1970.
    pub(crate) not_after: i64,
    /// DNS names of the subject alternative name extension.
    pub(crate) hosts: Vec<String>,
    /// IP addresses of the same extension.
    pub(crate) addresses: Vec<IpAddr>,
}

const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const KEY_IDENTIFIER: u8 = 0x80;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// OID 2.5.29.17.
const SUBJECT_ALTERNATIVE_NAME: [u8; 3] = [0x55, 0x1d, 0x11];

/// OID 2.5.29.35.
const AUTHORITY_KEY: [u8; 3] = [0x55, 0x1d, 0x23];

/// Parses `der`; `None` if it is not a certificate.
pub(crate) fn parse(der: &[u8]) -> Option<X509Fields<'_>> {
    let mut certificate = DerReader(der).read_tagged(SEQUENCE)?;
    let mut to_be_signed = certificate.read_tagged(SEQUENCE)?;
    if to_be_signed.tag()? == VERSION {
        to_be_signed.read_tagged(VERSION)?;
    }
    let serial = to_be_signed.read_tagged(INTEGER)?.0;
    to_be_signed.read_tagged(SEQUENCE)?; // signature algorithm
    let issuer = to_be_signed.read_tagged(SEQUENCE)?.0;
    let mut validity = to_be_signed.read_tagged(SEQUENCE)?;
    let subject = to_be_signed.read_tagged(SEQUENCE)?.0;
    let authority_key =
        extension(DerReader(to_be_signed.0), AUTHORITY_KEY).and_then(|mut value| Some(value.read_tagged(KEY_IDENTIFIER)?.0));
    let mut fields = X509Fields {
        issuer,
        serial,
        authority_key,
        subject,
        not_before: validity.time()?,
        not_after: validity.time()?,
        hosts: Vec::new(),
        addresses: Vec::new(),
    };
    let mut names = extension(to_be_signed, SUBJECT_ALTERNATIVE_NAME).unwrap_or(DerReader(&[]));
    while let Some((tag, name)) = names.next() {
        match tag {
            DNS_NAME => fields.hosts.push(String::from_utf8_lossy(name).into_owned()),
            IP_ADDRESS => fields.addresses.extend(parse_address(name)),
            _ => {}
        }
    }
    Some(fields)
}

/// Finds the extension `id` (RFC 5280, section 4.2.1) in the fields after the subject.
fn extension(mut rest: DerReader<'_>, id: [u8; 3]) -> Option<DerReader<'_>> {
    let mut extensions = rest.find_tagged(EXTENSIONS)?.read_tagged(SEQUENCE)?;
    while let Some(mut extension) = extensions.read_tagged(SEQUENCE) {
        if extension.next()?.1 == id {
            return extension.find_tagged(OCTET_STRING)?.read_tagged(SEQUENCE);
        }
    }
    None
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// The unread rest of a DER encoding.
struct DerReader<'a>(&'a [u8]);

impl<'a> DerReader<'a> {
    fn tag(&self) -> Option<u8> {
        self.0.first().copied()
    }

    /// Reads the next value if it has this tag.
    fn read_tagged(&mut self, tag: u8) -> Option<DerReader<'a>> {
        (self.tag()? == tag).then(|| self.next())?.map(|(_, content)| DerReader(content))
    }

    /// Skips values until one has this tag.
    fn find_tagged(&mut self, tag: u8) -> Option<DerReader<'a>> {
        std::iter::from_fn(|| self.next()).find(|(found, _)| *found == tag).map(|(_, content)| DerReader(content))
    }

    fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            // Three length bytes cover 16 MiB, more than any certificate has.
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }

    fn time(&mut self) -> Option<i64> {
        let (tag, text) = self.next()?;
        let digits = text.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
        let number = |range: std::ops::Range<usize>| {
            digits.get(range)?.iter().try_fold(0_i64, |sum, digit| Some(sum * 10 + i64::from(digit - b'0')))
        };
        let (year, rest) = match (tag, digits.len()) {
            // RFC 5280, section 4.1.2.5.1: 50 is 1950, 49 is 2049.
            (UTC_TIME, 12) => (number(0..2).map(|year| if year >= 50 { 1900 + year } else { 2000 + year })?, 2),
            (GENERALIZED_TIME, 14) => (number(0..4)?, 4),
            _ => return None,
        };
        let part = |at: usize| number(rest + at * 2..rest + at * 2 + 2);
        let month = part(0)?;
        let day = part(1)?;
        let hour = part(2)?;
        let minute = part(3)?;
        let second = part(4)?;
        let fits = (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second <= 60;
        fits.then(|| (days_since_epoch(year, month, day) * 24 + hour) * 3600 + minute * 60 + second)
    }
}

/// Days since 1970-01-01 in the Gregorian calendar (Hinnant's `days_from_civil`).
fn days_since_epoch(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year - era * 400;
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_utc_time_and_generalized_time() {
        let check = |tag: u8, text: &str, expected: Option<i64>| {
            let mut der = vec![tag, u8::try_from(text.len()).expect("short")];
            der.extend_from_slice(text.as_bytes());
            assert_eq!(DerReader(&der).time(), expected, "{text}");
        };
        check(UTC_TIME, "700101000000Z", Some(0));
        check(UTC_TIME, "261121080000Z", Some(1_795_248_000));
        check(UTC_TIME, "491231235959Z", Some(2_524_607_999));
        check(UTC_TIME, "500101000000Z", Some(-631_152_000));
        check(GENERALIZED_TIME, "20000229120000Z", Some(951_825_600));
        check(GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799));
        check(UTC_TIME, "261321080000Z", None);
        check(UTC_TIME, "2611210800Z", None);
        check(GENERALIZED_TIME, "261121080000Z", None);
        check(UTC_TIME, "26112108000+Z", None);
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
