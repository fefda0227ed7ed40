//! URLs of routes, curl commands for them, and the address of the gateway. Pure.

use std::net::IpAddr;

use model::{app::Route, routing::route::is_local_host};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub is_https: bool,
    /// Without the port.
    pub host: String,
    /// 80 or 443 when the URL has none.
    pub port: u16,
    /// Path and query, starting with `/`.
    pub path: String,
}

impl Url {
    /// Parses an `http://` or `https://` URL.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
        let is_https = scheme == "https";
        let (authority, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, default_port(is_https)),
        };
        (!host.is_empty()).then(|| Self { is_https, host: host.to_owned(), port, path: path.to_owned() })
    }

    /// The value of the Host header.
    pub fn authority(&self) -> String {
        if self.port == default_port(self.is_https) { self.host.clone() } else { format!("{}:{}", self.host, self.port) }
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}://{}{}", if self.is_https { "https" } else { "http" }, self.authority(), self.path)
    }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

/// The URL of `route` among `known`, the URLs of its app. A wildcard host becomes `any.suffix`.
pub fn route_url(route: &Route, known: &[Url]) -> Url {
    let own = known.iter().find(|url| url.host == route.host && url.path == route.path).cloned();
    let mut url = own.unwrap_or_else(|| Url { is_https: false, host: route.host.clone(), port: 80, path: route.path.clone() });
    if let Some(suffix) = url.host.strip_prefix("*.") {
        url.host = format!("any.{suffix}");
    }
    url
}

/// A curl command for the gateway's machine. Names that resolve to loopback need no header.
pub fn curl(url: &Url) -> String {
    if is_local_name(&url.host) {
        format!("curl {url}")
    } else if url.is_https {
        // The certificate is valid for the name only.
        format!("curl --resolve {}:{}:127.0.0.1 {url}", url.host, url.port)
    } else {
        format!("curl -H 'Host: {}' http://127.0.0.1:{}{}", url.host, url.port, url.path)
    }
}

/// The gateway is on the host of the API, `api_host`; none means a socket on this machine.
pub fn gateway_host(api_host: Option<&str>) -> String {
    match api_host {
        None | Some("localhost") => "127.0.0.1".to_owned(),
        Some(host) => host.to_owned(),
    }
}

/// Why `url` may be out of reach from this machine, if the gateway is at `gateway_host`.
pub fn remote_note(url: &Url, gateway_host: &str) -> Option<String> {
    let is_here = is_local_name(gateway_host) || gateway_host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    (is_local_host(&url.host) && !is_here)
        .then(|| format!("{} answers only clients on a node's own machine, and the cluster is at {gateway_host}", url.host))
}

/// A curl command for this machine.
pub fn curl_via(url: &Url, gateway_host: &str) -> String {
    if is_local_name(&url.host) { curl(url) } else { curl(url).replacen("127.0.0.1", gateway_host, 1) }
}

/// curl and browsers resolve `*.localhost` to loopback.
fn is_local_name(host: &str) -> bool {
    host == "localhost" || host.ends_with(".localhost") || host == "127.0.0.1"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_localhost_route_is_out_of_reach_on_another_machine() {
        let [local, public] = ["http://a.localhost:8080/", "http://a.test:8080/"].map(|text| Url::parse(text).expect("a URL"));
        for (gateway, is_remote) in
            [("127.0.0.1", false), ("127.0.0.2", false), ("[::1]", false), ("192.0.2.1", true), ("shoal.test", true)]
        {
            assert_eq!((remote_note(&local, gateway).is_some(), remote_note(&public, gateway)), (is_remote, None), "{gateway}");
        }
        assert_eq!(curl_via(&public, "192.0.2.1"), "curl -H 'Host: a.test' http://192.0.2.1:8080/");
    }

    #[test]
    fn urls_are_read_and_printed() {
        for (text, shown) in [
            ("http://hello.localhost:8080/", Some("http://hello.localhost:8080/")),
            ("http://hello.localhost", Some("http://hello.localhost/")),
            ("http://a:80/x?y=1", Some("http://a/x?y=1")),
            ("http://a:port/", None),
            ("https://a/", Some("https://a/")),
            ("https://a:8443/x", Some("https://a:8443/x")),
            ("ftp://a/", None),
            ("http:///x", None),
        ] {
            assert_eq!(Url::parse(text).map(|url| url.to_string()).as_deref(), shown, "{text}");
        }
    }

    #[test]
    fn a_curl_line_works_without_a_name_server() {
        let line = |text: &str| Url::parse(text).map(|url| curl(&url)).unwrap_or_default();
        assert_eq!(line("http://hello.localhost:8080/"), "curl http://hello.localhost:8080/");
        assert_eq!(line("http://shop.example:8080/a"), "curl -H 'Host: shop.example' http://127.0.0.1:8080/a");
        assert_eq!(line("https://hello.localhost:8443/"), "curl https://hello.localhost:8443/");
        assert_eq!(line("https://shop.example/a"), "curl --resolve shop.example:443:127.0.0.1 https://shop.example/a");
    }

    #[test]
    fn gateway_host_is_the_api_host() {
        assert_eq!(gateway_host(None), "127.0.0.1");
        assert_eq!(gateway_host(Some("10.0.0.7")), "10.0.0.7");
    }
}
