//! Translates errors of outgoing requests into WASI error codes, without details that the guest could not know.

use std::{error::Error as StdError, io};

use hyper_util::client::legacy;
use rustls::AlertDescription;
use wasmtime_wasi_http::Error;

use super::connector::ConnectError;

/// For requests without a response.
pub(super) fn from_request_error(error: &legacy::Error) -> Error {
    if let Some(error) = find_cause::<ConnectError>(error) {
        return from_connect_error(error);
    }
    match find_cause::<hyper::Error>(error) {
        Some(error) => from_body_error(error),
        None => Error::ConnectionTerminated,
    }
}

/// For broken connections and bodies.
pub(super) fn from_body_error(error: &hyper::Error) -> Error {
    if error.is_timeout() {
        Error::HttpResponseTimeout
    } else if error.is_parse_too_large() {
        Error::HttpResponseHeaderSectionSize(None)
    } else if error.is_parse() || error.is_parse_status() {
        Error::HttpProtocolError
    } else if error.is_incomplete_message() {
        Error::HttpResponseIncomplete
    } else if error.is_user() {
        // The guest controls only the body of the request, so this is an error of that body.
        match find_cause::<Error>(error) {
            Some(Error::HttpRequestBodySize(bytes)) => Error::HttpRequestBodySize(*bytes),
            _ => Error::InternalError(Some("the request body was aborted".into())),
        }
    } else {
        Error::ConnectionTerminated
    }
}

/// For failed connections. All denials get the same code.
pub(super) fn from_connect_error(error: &ConnectError) -> Error {
    match error {
        ConnectError::Denied(_) => Error::HttpRequestDenied,
        ConnectError::Lookup(_) => Error::DnsError { rcode: None, info_code: None },
        ConnectError::LookupTimeout | ConnectError::LookupLimit => Error::DnsTimeout,
        ConnectError::NoAddress => Error::DestinationNotFound,
        ConnectError::Limit => Error::ConnectionLimitReached,
        ConnectError::Timeout => Error::ConnectionTimeout,
        ConnectError::Connect(error) => match error.kind() {
            io::ErrorKind::ConnectionRefused => Error::ConnectionRefused,
            io::ErrorKind::NetworkUnreachable | io::ErrorKind::HostUnreachable => Error::DestinationIpUnroutable,
            io::ErrorKind::TimedOut => Error::ConnectionTimeout,
            io::ErrorKind::ConnectionReset => Error::ConnectionTerminated,
            _ => Error::DestinationUnavailable,
        },
        ConnectError::Tls(error) => from_tls_error(error),
        ConnectError::TaskEnded => Error::InternalError(None),
    }
}

fn from_tls_error(error: &io::Error) -> Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => Error::TlsCertificateError,
        Some(rustls::Error::AlertReceived(alert)) => {
            Error::TlsAlertReceived { alert_id: Some(u8::from(*alert)), alert_message: Some(alert_text(*alert)) }
        }
        Some(_) => Error::TlsProtocolError,
        None if error.kind() == io::ErrorKind::UnexpectedEof => Error::ConnectionTerminated,
        None => Error::TlsProtocolError,
    }
}

fn alert_text(alert: AlertDescription) -> String {
    format!("{alert:?}")
}

/// The first cause of type `E`.
pub(super) fn find_cause<'a, E: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a E> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        next = error.source();
    }
    None
}
