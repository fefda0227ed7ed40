//! Parses the settings of OTLP export: collector URLs, headers and the sampling ratio. Pure.

use std::{fmt, str::FromStr};

use http::{HeaderMap, HeaderName, HeaderValue};
use logs::LogKind;
use serde::{Deserialize, Serialize};

use crate::limits::OTLP_HEADERS_BYTES_MAX;

/// Headers that describe the request, which only the exporter may set.
const RESERVED_HEADERS: [&str; 6] = ["host", "connection", "content-type", "content-length", "content-encoding", "transfer-encoding"];

/// What a worker exports; by default nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtlpSettings {
    /// The export of spans.
    pub traces: Option<TraceSettings>,
    /// The export of logs.
    pub logs: Option<LogExportSettings>,
}

/// The trace collector and the sampling ratio.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSettings {
    /// The collector.
    pub collector: Collector,
    /// Sent with every request.
    pub headers: CollectorHeaders,
    /// The fraction of traces that are sampled.
    pub ratio: Ratio,
}

/// The log collector and what it receives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExportSettings {
    /// The collector.
    pub collector: Collector,
    /// Sent with every request.
    pub headers: CollectorHeaders,
    /// Whether access logs are exported too.
    pub access: bool,
}

/// The URL of a collector that accepts OTLP over HTTP or HTTPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Collector {
    /// Scheme, host and port.
    pub(super) origin: String,
    /// Path and query.
    path: String,
}

/// Valid headers, parsed from lines of `Name: value`. They hold credentials, so neither `Debug` nor an error shows them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectorHeaders(Vec<(String, String)>);

/// A fraction of traces in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub u32);

/// A setting of OTLP export is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCollector {
    /// The URL cannot be used.
    #[error("`{0}` is not a collector URL: use http://HOST:4318 or https://HOST, and put credentials in a headers file")]
    Url(String),
    /// The ratio is not a number from 0 to 1.
    #[error("`{0}` is not a ratio: use a number from 0 to 1")]
    Ratio(String),
    /// The line with this number is not a header.
    #[error("line {0} is not a header: use the format `Name: value`")]
    Header(usize),
    /// The exporter sets this header.
    #[error("the header `{0}` is set by Shoal: remove it")]
    ReservedHeader(String),
    /// The headers exceed their limit.
    #[error("the headers are larger than {OTLP_HEADERS_BYTES_MAX} bytes")]
    HeadersTooLarge,
}

impl OtlpSettings {
    pub(crate) fn exported_logs(&self) -> Vec<LogKind> {
        match &self.logs {
            None => Vec::new(),
            Some(logs) if logs.access => vec![LogKind::Lines, LogKind::Access],
            Some(_) => vec![LogKind::Lines],
        }
    }
}

impl Collector {
    /// The URL, with `default_path` if it has no path.
    pub(super) fn url(&self, default_path: &str) -> String {
        format!("{}{}", self.origin, if self.path == "/" { default_path } else { &self.path })
    }
}

impl FromStr for Collector {
    type Err = InvalidCollector;

    fn from_str(text: &str) -> Result<Self, InvalidCollector> {
        let invalid = || InvalidCollector::Url(text.to_owned());
        let uri: http::Uri = text.parse().map_err(|_| invalid())?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty() && !authority.as_str().contains('@'));
        let authority = authority.filter(|authority| authority.port().is_some() || authority.as_str() == authority.host());
        let authority = authority.ok_or_else(invalid)?;
        let origin = match uri.scheme_str() {
            Some("http") if authority.port().is_none() => format!("http://{authority}:4318"),
            Some(scheme @ ("http" | "https")) => format!("{scheme}://{authority}"),
            _ => return Err(invalid()),
        };
        Ok(Self { origin, path: uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string) })
    }
}

impl fmt::Display for Collector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.url(""))
    }
}

impl CollectorHeaders {
    pub(super) fn to_map(&self) -> HeaderMap {
        let parse = |(name, value): &(String, String)| name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        self.0.iter().map(|header| parse(header).expect("the headers were validated")).collect()
    }
}

impl FromStr for CollectorHeaders {
    type Err = InvalidCollector;

    fn from_str(text: &str) -> Result<Self, InvalidCollector> {
        if text.len() > OTLP_HEADERS_BYTES_MAX {
            return Err(InvalidCollector::HeadersTooLarge);
        }
        let mut headers = Vec::new();
        for (index, line) in text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let (name, value) = line.split_once(':').unwrap_or_default();
            if name.parse::<HeaderName>().is_err() || value.is_empty() || HeaderValue::from_bytes(value.as_bytes()).is_err() {
                return Err(InvalidCollector::Header(index + 1));
            }
            if RESERVED_HEADERS.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
                return Err(InvalidCollector::ReservedHeader(name.to_owned()));
            }
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
        Ok(Self(headers))
    }
}

impl fmt::Debug for CollectorHeaders {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("CollectorHeaders").finish_non_exhaustive()
    }
}

impl TryFrom<String> for Collector {
    type Error = InvalidCollector;

    fn try_from(text: String) -> Result<Self, InvalidCollector> {
        text.parse()
    }
}

impl From<Collector> for String {
    fn from(collector: Collector) -> Self {
        collector.to_string()
    }
}

impl FromStr for Ratio {
    type Err = InvalidCollector;

    fn from_str(text: &str) -> Result<Self, InvalidCollector> {
        let share = text.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share));
        // From 0 to a million.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        share.map(|share| Self((share * 1e6).round() as u32)).ok_or_else(|| InvalidCollector::Ratio(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_headers_and_never_shows_their_values() {
        let headers: CollectorHeaders = "# Loki\r\nAuthorization: Basic se:cret \r\n\nX-Scope-OrgID:shop".parse().unwrap();
        assert_eq!(headers.to_map()["authorization"], "Basic se:cret");
        assert_eq!(headers.to_map()["x-scope-orgid"], "shop");
        assert!(!format!("{headers:?}").contains("cret"));
        for (text, error) in [
            ("a: b\nkey=secret", InvalidCollector::Header(2)),
            ("key: ", InvalidCollector::Header(1)),
            ("key: a\0b", InvalidCollector::Header(1)),
            ("Content-Length: 1", InvalidCollector::ReservedHeader("Content-Length".to_owned())),
            ("a: b\n".repeat(OTLP_HEADERS_BYTES_MAX).as_str(), InvalidCollector::HeadersTooLarge),
        ] {
            assert_eq!(text.parse::<CollectorHeaders>(), Err(error));
        }
    }

    #[test]
    fn parses_collector_url_and_ratio() {
        let url = |text: &str| text.parse::<Collector>().map(|collector| collector.url("/v1/traces"));
        assert_eq!(url("http://localhost").as_deref(), Ok("http://localhost:4318/v1/traces"));
        assert_eq!(url("http://[::1]:9/otlp/v1/traces").as_deref(), Ok("http://[::1]:9/otlp/v1/traces"));
        assert_eq!(url("https://collector").as_deref(), Ok("https://collector/v1/traces"));
        for wrong in ["collector:4318", "grpc://collector", "http://", "", "http://user@host", "https://host:99999"] {
            assert_eq!(url(wrong), Err(InvalidCollector::Url(wrong.to_owned())), "{wrong}");
        }
        assert_eq!(["0", "0.25", "1"].map(|text| text.parse::<Ratio>()), [Ok(Ratio(0)), Ok(Ratio(250_000)), Ok(Ratio(1_000_000))]);
        for wrong in ["-1", "1.1", "x", "NaN"] {
            assert!(wrong.parse::<Ratio>().is_err(), "{wrong}");
        }
    }
}
