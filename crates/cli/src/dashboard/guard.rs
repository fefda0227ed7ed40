//! Decides which requests the dashboard proxy forwards: reads from the user's own page, under a secret path. A cookie would not
//! work as the secret, because browsers send it to every port of the host.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
};

use http::{Method, request::Parts};
use model::id::Digest;

pub(super) struct Guard {
    /// The secret first segment of every path.
    pub(super) prefix: String,
    /// A path that redirects to `prefix` once. The browser is started with it, because other users can read command lines.
    pub(super) ticket: String,
    is_ticket_used: AtomicBool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    /// With the path and the query for the server.
    Forward(&'a str),
    Redirect,
    Refuse,
}

impl Guard {
    pub(super) fn new() -> Self {
        let random = || format!("/{}", data_encoding::HEXLOWER.encode(&transport::ClusterKey::random().to_bytes()[..16]));
        Self { prefix: random(), ticket: random(), is_ticket_used: AtomicBool::new(false) }
    }

    pub(super) fn check<'a>(&self, request: &'a Parts) -> Verdict<'a> {
        let text = |name: &str| request.headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let host = text("host").unwrap_or_default();
        let is_own_page = matches!(host.split(':').next(), Some("127.0.0.1" | "localhost"))
            && text("origin").is_none_or(|origin| origin.strip_prefix("http://") == Some(host))
            && matches!(text("sec-fetch-site"), None | Some("none" | "same-origin"));
        let target = request.uri.path_and_query().map_or("", |target| target.as_str());
        let (first, rest) = target.split_at_checked(self.prefix.len()).unwrap_or_default();
        // Comparing digests keeps the response time independent of the secret.
        let starts_with = |secret: &str| Digest::of(first.as_bytes()) == Digest::of(secret.as_bytes());
        if !is_own_page || request.method != Method::GET {
            return Verdict::Refuse;
        }
        if starts_with(&self.ticket) && !self.is_ticket_used.swap(true, Ordering::Relaxed) {
            return Verdict::Redirect;
        }
        if starts_with(&self.prefix) && rest.starts_with('/') && !rest.starts_with("/v1/snapshot") {
            return Verdict::Forward(rest);
        }
        Verdict::Refuse
    }
}

/// Whether the kernel reports that another user has connected. Where it reports no user, the secret path protects the proxy.
#[cfg(target_os = "linux")]
pub(super) fn is_other_user(peer: SocketAddr, local: SocketAddr) -> bool {
    // Under sudo, the browser belongs to the invoking user.
    let invoker = std::env::var("SUDO_UID").ok().and_then(|id| id.parse::<u32>().ok());
    api::peer_credentials::connection_user(peer, local).is_ok_and(|user| !user.is_trusted() && Some(user.0) != invoker)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn is_other_user(_: SocketAddr, _: SocketAddr) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn only_reads_from_the_own_page_are_forwarded() {
        let guard = Guard { prefix: "/secret".to_owned(), ticket: "/ticket".to_owned(), ..Guard::new() };
        let own = ("sec-fetch-site", "same-origin");
        for (method, path, (name, value), expected) in [
            ("GET", "/secret/?app=a", ("sec-fetch-site", "none"), Forward("/?app=a")),
            ("GET", "/secret/v1/apps", own, Forward("/v1/apps")),
            ("GET", "/secret/", ("host", "localhost:9"), Forward("/")),
            ("GET", "/v1/apps", own, Refuse),
            ("GET", "/", own, Refuse),
            ("GET", "/secret/v1/snapshot?keys=true", own, Refuse),
            ("POST", "/secret/v1/apply", own, Refuse),
            ("GET", "/secret/", ("host", "rebound.example:9"), Refuse),
            ("GET", "/secret/", ("origin", "http://127.0.0.1:10"), Refuse),
            ("GET", "/secret/", ("sec-fetch-site", "same-site"), Refuse),
            ("GET", "/ticket", own, Redirect),
            ("GET", "/ticket", own, Refuse),
        ] {
            let request = http::Request::builder().method(method).uri(path).header(name, value).header("host", "127.0.0.1:9");
            assert_eq!(guard.check(&request.body(()).expect("a request").into_parts().0), expected, "{method} {path} {value}");
        }
    }
}
