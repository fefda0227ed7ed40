//! nginx as a reverse proxy: with mutual TLS as the baseline of a node that forwards, or in front of another baseline.

use std::{path::Path, process::Command};

use anyhow::Result;
use harness::{http, nginx::Nginx, ports::free_address, wait::wait_for};

use crate::{bench::wrk::CONNECTIONS, process};

/// The response body of the upstream.
pub const ANSWER: &str = "Hello from Shoal, lean";

/// Two nginx processes: a reverse proxy and its upstream.
pub struct Proxy {
    pub front: Nginx,
    _back: Nginx,
    pub address: String,
}

impl Proxy {
    /// Starts both with a certificate for mutual TLS.
    pub fn start(directory: &Path) -> Result<Self> {
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-nodes", "-days", "2", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]);
        openssl.args(["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-keyout", "nginx.key", "-out", "nginx.pem"]);
        process::output(openssl.current_dir(directory))?;
        let address = free_address();
        let upstream = free_address();
        let upstream_config = format!(
            "access_log off;
             server {{
                 listen {upstream} ssl;
                 ssl_certificate nginx.pem; ssl_certificate_key nginx.key; ssl_client_certificate nginx.pem; ssl_verify_client on;
                 location / {{ return 200 '{ANSWER}\\n'; }}
             }}"
        );
        let proxy_config = format!(
            "access_log access.log;
             upstream behind {{ server {upstream}; keepalive {CONNECTIONS}; keepalive_requests 100000000; }}
             server {{
                 listen {address};
                 location / {{
                     proxy_pass https://behind; proxy_http_version 1.1; proxy_set_header Connection '';
                     proxy_ssl_certificate nginx.pem; proxy_ssl_certificate_key nginx.key;
                     proxy_ssl_trusted_certificate nginx.pem; proxy_ssl_verify on; proxy_ssl_name localhost;
                 }}
             }}"
        );
        let back = Nginx::start(directory, "back", &upstream_config)?;
        let nginx = Self { front: Nginx::start(directory, "front", &proxy_config)?, _back: back, address };
        wait_for("nginx", || http::status(&nginx.address, "localhost").ok().filter(|status| *status == 200))?;
        Ok(nginx)
    }
}

/// Starts a proxy without TLS for the server at `upstream`, and returns the proxy with its address.
pub fn in_front_of(directory: &Path, upstream: &str) -> Result<(Nginx, String)> {
    let address = free_address();
    let config = format!(
        "access_log access.log;
         upstream behind {{ server {upstream}; keepalive {CONNECTIONS}; keepalive_requests 100000000; }}
         server {{
             listen {address};
             location / {{ proxy_pass http://behind; proxy_http_version 1.1; proxy_set_header Connection ''; }}
         }}"
    );
    let nginx = Nginx::start(directory, "front", &config)?;
    wait_for("nginx", || http::status(&address, "localhost").ok().filter(|status| *status == 200))?;
    Ok((nginx, address))
}
