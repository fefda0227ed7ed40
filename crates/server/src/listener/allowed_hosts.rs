//! Protects the API on TCP against browsers: checks Host (DNS rebinding), Origin and Sec-Fetch-Site (cross-site requests).

use std::{collections::BTreeSet, io, net::TcpListener, sync::Arc};

use api::v1::ErrorDetail;
use axum::{
    extract::Request,
    http::{HeaderMap, Method, StatusCode, header},
    response::Response,
};
use model::Code;

use crate::listener::error_response::{json_error, status_of};

/// The code for an unknown host name or a cross-site request.
const HOST_REJECTED: Code = Code::E0410;

/// Host names under which the API is served, without ports.
#[derive(Debug, Clone)]
pub struct AllowedHosts(Arc<BTreeSet<String>>);

impl AllowedHosts {
    /// The loopback names, the address of `listener`, and `more`.
    pub fn for_listener(listener: &TcpListener, more: &[String]) -> io::Result<Self> {
        let bound = listener.local_addr()?.ip();
        let bound = if bound.is_ipv6() { format!("[{bound}]") } else { bound.to_string() };
        let names = ["localhost", "127.0.0.1", "[::1]"].map(str::to_owned).into_iter().chain([bound]);
        Ok(Self(Arc::new(names.chain(more.iter().map(|name| name.to_ascii_lowercase())).collect())))
    }

    /// The error response if the request is not allowed.
    pub(crate) fn refusal(&self, request: &Request) -> Option<Response> {
        let checked = self.check(request.method(), request.headers());
        checked.err().map(|(status, detail)| json_error(status, detail))
    }

    fn check(&self, method: &Method, headers: &HeaderMap) -> Result<(), (StatusCode, ErrorDetail)> {
        let mut hosts = headers.get_all(header::HOST).iter();
        let host = match (hosts.next().and_then(|host| host.to_str().ok()), hosts.next()) {
            (Some(host), None) if self.allows(host) => host,
            (Some(host), None) => return Err(host_error(&format!("`{host}`"))),
            _ => return Err(host_error("without exactly one Host header")),
        };
        let origin = headers.get(header::ORIGIN).map(|origin| origin.to_str().unwrap_or_default());
        let same = method.is_safe() || origin.is_none_or(|origin| origin.strip_prefix("http://") == Some(host));
        // Includes reads: a page cannot read the response, but it can measure its duration and cause load.
        let cross_site = headers.get_all("sec-fetch-site").iter().any(|site| !matches!(site.as_bytes(), b"same-origin" | b"none"));
        if same && !cross_site {
            return Ok(());
        }
        let does = if method.is_safe() { "asks" } else { "tries to change" };
        let message = format!("a page of {} {does} this cluster", origin.unwrap_or("another site"));
        Err((
            StatusCode::FORBIDDEN,
            ErrorDetail::new(HOST_REJECTED, message, "cross-site requests are not allowed; use the `shoal` program"),
        ))
    }

    fn allows(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        let port = host.rsplit_once(':').filter(|(_, port)| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()));
        self.0.contains(port.map_or(host.as_str(), |(name, _)| name)) || self.0.contains(&host)
    }
}

fn host_error(what: &str) -> (StatusCode, ErrorDetail) {
    let help = "use `localhost` or the address it listens on";
    (status_of(HOST_REJECTED.as_str()), ErrorDetail::new(HOST_REJECTED, format!("the API is not served under {what}"), help))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(method: Method, headers: &[(&str, &str)], expected: StatusCode) {
        let hosts = AllowedHosts::for_listener(&TcpListener::bind("127.0.0.1:0").expect("a free port"), &["Shoal.Internal".to_owned()])
            .expect("bound");
        let map: HeaderMap = headers
            .iter()
            .map(|(name, value)| (name.parse::<header::HeaderName>().expect("a name"), value.parse().expect("a value")))
            .collect();
        let status = hosts.check(&method, &map).map_or_else(|(status, _)| status, |()| StatusCode::OK);
        assert_eq!(status, expected, "{method} {headers:?}");
    }

    #[test]
    fn rejects_unknown_hosts_and_cross_site_requests() {
        let misdirected = StatusCode::MISDIRECTED_REQUEST;
        for host in ["localhost", "LOCALHOST:7070", "127.0.0.1:7070", "[::1]:7070", "[::1]", "shoal.internal:1"] {
            check(Method::GET, &[("host", host)], StatusCode::OK);
        }
        for host in ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example:7070", "", "192.168.0.1", "localhost:7070:7070"] {
            check(Method::GET, &[("host", host)], misdirected);
        }
        check(Method::GET, &[], misdirected);
        check(Method::GET, &[("host", "localhost"), ("host", "localhost")], misdirected);
        check(Method::POST, &[("host", "localhost:7070")], StatusCode::OK);
        check(Method::POST, &[("host", "localhost:7070"), ("origin", "http://localhost:7070")], StatusCode::OK);
        check(Method::POST, &[("host", "localhost:7070"), ("origin", "http://localhost:8080")], StatusCode::FORBIDDEN);
        check(Method::POST, &[("host", "localhost:7070"), ("origin", "null")], StatusCode::FORBIDDEN);
        check(Method::DELETE, &[("host", "localhost:7070"), ("sec-fetch-site", "cross-site")], StatusCode::FORBIDDEN);
        check(Method::GET, &[("host", "localhost:7070"), ("origin", "http://evil.example")], StatusCode::OK);
        for site in ["cross-site", "same-site", "", "none, cross-site"] {
            for method in [Method::GET, Method::HEAD, Method::OPTIONS, Method::POST] {
                check(method, &[("host", "localhost:7070"), ("sec-fetch-site", site)], StatusCode::FORBIDDEN);
            }
        }
        for site in ["same-origin", "none"] {
            check(Method::GET, &[("host", "localhost:7070"), ("sec-fetch-site", site)], StatusCode::OK);
        }
        check(
            Method::GET,
            &[("host", "localhost:7070"), ("sec-fetch-site", "none"), ("sec-fetch-site", "cross-site")],
            StatusCode::FORBIDDEN,
        );
    }
}
