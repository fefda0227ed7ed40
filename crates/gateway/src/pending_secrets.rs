//! Secrets are never on disk, so a restarted node serves before it has them. A request or handshake that needs such a Secret waits
//! for it instead of failing. All others proceed.

use std::{collections::BTreeSet, net::IpAddr};

use tokio_util::sync::CancellationToken;

use crate::host;

#[derive(Debug)]
pub(crate) struct PendingSecrets {
    /// The hosts of the routes whose certificates are missing: exact, or `*.suffix`.
    pub(crate) tls_hosts: BTreeSet<String>,
    /// Cancelled when the Secrets are in use or no longer expected, or when the gateway drains.
    pub(crate) ended: CancellationToken,
}

impl PendingSecrets {
    /// Whether a missing certificate is for a client that sends `server_name`. Clients send no name for an address.
    pub(crate) fn include_certificate_for(&self, server_name: Option<&str>) -> bool {
        let Some(name) = server_name.and_then(host::normalize) else {
            return self.tls_hosts.iter().any(|host| host.parse::<IpAddr>().is_ok());
        };
        self.tls_hosts.contains(&name) || host::parent_domains(&name).any(|parent| self.tls_hosts.contains(&format!("*.{parent}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_of_missing_certificates_wait() {
        for (missing, server_name, waits) in [
            ("shop.test", Some("SHOP.test."), true),
            ("shop.test", Some("a.shop.test"), false),
            ("*.shop.test", Some("a.b.shop.test"), true),
            ("*.shop.test", Some("shop.test"), false),
            ("shop.test", None, false),
            ("192.0.2.1", None, true),
        ] {
            let pending = PendingSecrets { tls_hosts: [missing.to_owned()].into(), ended: CancellationToken::new() };
            assert_eq!(pending.include_certificate_for(server_name), waits, "{missing} for {server_name:?}");
        }
    }
}
