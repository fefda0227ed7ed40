//! Destinations of outgoing requests: checks egress rules before name resolution and every address after it.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use http::{Uri, uri};
use model::egress::{Egress, EgressRule, Scheme, Verdict};

use super::cluster::PortPolicy;

/// Scheme, host and port of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) scheme: Scheme,
    /// A name, or an IP address without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Why a request was denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EgressDenial {
    /// No rule matches.
    NoRule,
    /// A rule matches the name, but none of its addresses is allowed.
    Address {
        /// The first address.
        address: IpAddr,
        /// Completes "which is …".
        why: &'static str,
        /// The other addresses that a rule could allow.
        others: Vec<IpAddr>,
    },
    /// The address belongs to the cluster's control plane: no rule allows it.
    Blocked {
        /// The first address.
        address: IpAddr,
    },
    /// The address may belong to the control plane, because the name of a server cannot be resolved: no rule allows it.
    PossiblyBlocked {
        /// The first address.
        address: IpAddr,
    },
}

impl Destination {
    /// None unless `uri` has a scheme and a host and no user name or password.
    pub(crate) fn from_uri(uri: &Uri) -> Option<Self> {
        let scheme = match uri.scheme() {
            Some(scheme) if *scheme == uri::Scheme::HTTP => Scheme::Http,
            Some(scheme) if *scheme == uri::Scheme::HTTPS => Scheme::Https,
            _ => return None,
        };
        let authority = uri.authority()?;
        let port = match authority.port() {
            Some(port) => port.as_u16(),
            // The parser drops an invalid port.
            None if authority.as_str().ends_with(':') => return None,
            None => scheme.default_port()?,
        };
        let host = authority.host();
        // The parser accepts brackets anywhere. Only an IPv6 address may have them, and a name has only DNS characters.
        let (host, is_host) = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => (address, address.parse::<Ipv6Addr>().is_ok()),
            None => (host, host.bytes().all(|letter| letter.is_ascii_alphanumeric() || b".-_".contains(&letter))),
        };
        let sane = is_host && !host.is_empty() && port != 0 && !authority.as_str().contains('@');
        sane.then(|| Self { scheme, host: host.to_ascii_lowercase(), port })
    }

    /// The verdict of the rules before name resolution.
    pub(crate) fn decide(&self, egress: &Egress) -> Verdict {
        egress.decide(self.scheme, &self.host, self.port)
    }

    /// The host as an IP address, if it is one.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Addresses that are known without a lookup.
    fn known_addresses(&self) -> Vec<IpAddr> {
        let name = self.host.strip_suffix('.').unwrap_or(&self.host);
        match self.address() {
            Some(address) => vec![address.to_canonical()],
            None if name == "localhost" || name.ends_with(".localhost") => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            None => Vec::new(),
        }
    }

    /// The denial when no rule matches. Reports blocked addresses at once, because a rule would not help.
    pub(crate) fn denial_without_rule(&self, cluster: &PortPolicy, is_own: impl Fn(IpAddr) -> bool) -> EgressDenial {
        let closed = self.known_addresses().into_iter().find(|address| cluster.blocks(*address, &is_own));
        closed.map_or(EgressDenial::NoRule, |address| EgressDenial::Blocked { address })
    }

    /// The allowed ones of `addresses`.
    ///
    /// # Errors
    /// None is allowed.
    pub(crate) fn check_addresses(
        &self,
        verdict: &Verdict,
        addresses: &[IpAddr],
        cluster: &PortPolicy,
        is_own: impl Fn(IpAddr) -> bool,
    ) -> Result<Vec<SocketAddr>, EgressDenial> {
        let mut denied = EgressDenial::NoRule;
        let mut admitted = Vec::new();
        for address in addresses {
            let address = address.to_canonical();
            match self.check_address(verdict, address, cluster, &is_own) {
                Ok(()) => admitted.push(SocketAddr::new(address, self.port)),
                Err(why) => denied = denied.merge(why),
            }
        }
        if admitted.is_empty() { Err(denied) } else { Ok(admitted) }
    }

    fn check_address(
        &self,
        verdict: &Verdict,
        address: IpAddr,
        cluster: &PortPolicy,
        is_own: impl Fn(IpAddr) -> bool,
    ) -> Result<(), EgressDenial> {
        verdict.admits(address).map_err(|why| EgressDenial::Address { address, why, others: Vec::new() })?;
        if cluster.blocks(address, &is_own) {
            return Err(EgressDenial::Blocked { address });
        }
        if cluster.may_block(address) {
            return Err(EgressDenial::PossiblyBlocked { address });
        }
        if !names_address(verdict, address) && cluster.restricts(address, is_own) {
            return Err(EgressDenial::Address { address, why: "a port of the cluster itself", others: Vec::new() });
        }
        Ok(())
    }

    /// Rules that would allow the request; none when no rule can. Rules for names do not apply to loopback addresses,
    /// so `localhost` gets rules for its addresses.
    pub(crate) fn suggested_rules(&self, denied: &EgressDenial) -> BTreeSet<EgressRule> {
        let addresses = match denied {
            EgressDenial::NoRule => self.known_addresses(),
            EgressDenial::Address { address, others, .. } => std::iter::once(address).chain(others).copied().collect(),
            EgressDenial::Blocked { .. } | EgressDenial::PossiblyBlocked { .. } => return BTreeSet::new(),
        };
        let allowing = |host: &str| EgressRule::allowing(self.scheme, host, self.port);
        if addresses.is_empty() {
            return allowing(&self.host).into_iter().collect();
        }
        addresses.iter().filter_map(|address| allowing(&address.to_string())).collect()
    }
}

impl EgressDenial {
    /// Combines the denials of two addresses. One that a rule could allow comes first.
    fn merge(self, next: Self) -> Self {
        match (self, next) {
            (Self::Address { address, why, mut others }, Self::Address { address: other, .. }) => {
                others.push(other);
                Self::Address { address, why, others }
            }
            (Self::NoRule, next) | (_, next @ Self::Address { .. }) => next,
            (first, _) => first,
        }
    }
}

/// Whether a rule contains exactly this address.
fn names_address(verdict: &Verdict, address: IpAddr) -> bool {
    let Verdict::Allowed { explicit_address, networks } = verdict else { return false };
    *explicit_address || networks.iter().any(|network| network.prefix_len() == network.max_prefix_len() && network.contains(&address))
}

impl fmt::Display for Destination {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let brackets = if self.host.contains(':') { ("[", "]") } else { ("", "") };
        write!(out, "{}://{}{}{}:{}", self.scheme, brackets.0, self.host.escape_debug(), brackets.1, self.port)
    }
}
