//! Sockets of the cluster: restricted ones require an egress rule with their address, blocked ones are never reachable.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use antidote::Mutex;
use arc_swap::ArcSwap;
use model::egress::is_protected;

use crate::settings::Settings;

/// The cluster's sockets that this node knows.
#[derive(Debug, Default)]
pub(crate) struct ClusterSockets {
    restricted: Vec<SocketAddr>,
    blocked_ports: Vec<u16>,
    node_sockets: ArcSwap<Vec<NodeSocket>>,
    /// The last resolved addresses of host names in `node_sockets`.
    last_resolved: Mutex<BTreeMap<String, Vec<IpAddr>>>,
}

/// The advertised address of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeSocket {
    host: String,
    port: u16,
}

/// The cluster's sockets on one port. An unspecified address stands for all addresses of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PortPolicy {
    /// Require a rule that names the address.
    pub(super) restricted: Vec<IpAddr>,
    /// Never reachable.
    pub(super) blocked: Vec<IpAddr>,
    /// Host names that are never reachable; their addresses belong to `blocked`.
    pub(super) blocked_names: Vec<String>,
    /// True when one of the names was never resolved.
    pub(super) is_unresolved: bool,
}

impl ClusterSockets {
    pub(crate) fn new(settings: &Settings) -> Self {
        let restricted = settings.restricted_sockets.clone();
        let blocked_ports = settings.blocked_ports.clone();
        Self { restricted, blocked_ports, ..Self::default() }
    }

    /// Replaces the sockets of other nodes, each as `HOST:PORT`. Ignores invalid entries.
    pub(crate) fn set_blocked(&self, addresses: &[String]) {
        let addresses: Vec<NodeSocket> = addresses.iter().filter_map(|text| NodeSocket::parse(text)).collect();
        self.last_resolved.lock().retain(|name, _| addresses.iter().any(|socket| socket.host == *name));
        self.node_sockets.store(addresses.into());
    }

    /// The addresses in `found`, or the last known ones when the lookup failed.
    pub(super) fn resolved_or_last(&self, name: String, found: Vec<IpAddr>) -> Vec<IpAddr> {
        let mut last = self.last_resolved.lock();
        if found.is_empty() {
            return last.get(&name).cloned().unwrap_or_default();
        }
        last.insert(name, found.clone());
        found
    }

    /// The policy for `port`.
    pub(crate) fn policy_for_port(&self, port: u16) -> PortPolicy {
        let restricted = self.restricted.iter().filter(|socket| socket.port() == port).map(|socket| socket.ip().to_canonical()).collect();
        let mut found = PortPolicy { restricted, ..PortPolicy::default() };
        if self.blocked_ports.contains(&port) {
            found.blocked.push(std::net::Ipv4Addr::UNSPECIFIED.into());
        }
        for socket in self.node_sockets.load().iter().filter(|socket| socket.port == port) {
            match socket.host.parse::<IpAddr>() {
                Ok(address) => found.blocked.push(address.to_canonical()),
                Err(_) => found.blocked_names.push(socket.host.clone()),
            }
        }
        found
    }
}

impl PortPolicy {
    /// Whether `address` is blocked; `is_own` reports whether an address belongs to this machine.
    pub(crate) fn blocks(&self, address: IpAddr, is_own: impl Fn(IpAddr) -> bool) -> bool {
        let mine = |address| is_loopback_or_unspecified(address) || is_own(address);
        self.blocked.contains(&address) || self.blocked.iter().any(|blocked| mine(*blocked)) && mine(address)
    }

    /// Whether `address` may belong to an unresolved name. Public addresses do not count: one unresolvable name would
    /// block port 443 everywhere.
    pub(crate) fn may_block(&self, address: IpAddr) -> bool {
        let is_private = match address {
            // RFC 1918 and RFC 6598.
            IpAddr::V4(address) => address.is_private() || matches!(address.octets(), [100, 64..=127, ..]),
            IpAddr::V6(address) => address.is_unique_local(),
        };
        self.is_unresolved && (is_private || is_protected(address).is_some())
    }

    /// Whether `address` requires a rule that names it.
    pub(super) fn restricts(&self, address: IpAddr, is_own: impl Fn(IpAddr) -> bool) -> bool {
        let everywhere = || self.restricted.iter().any(IpAddr::is_unspecified);
        self.restricted.contains(&address) || everywhere() && (is_loopback_or_unspecified(address) || is_own(address))
    }
}

impl NodeSocket {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        (!host.is_empty()).then(|| Self { host: host.to_ascii_lowercase(), port })
    }
}

/// Whether connections to `address` always end on this machine.
fn is_loopback_or_unspecified(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_loopback() || address.octets()[0] == 0,
        IpAddr::V6(address) => address.is_loopback() || address.is_unspecified(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sockets() -> ClusterSockets {
        let sockets =
            ClusterSockets { restricted: vec!["10.0.0.1:8080".parse().unwrap()], blocked_ports: vec![7070], ..Default::default() };
        let addresses = ["10.0.0.9:7071", "[fd00::9]:7071", "Node.Example:7071", "127.0.0.1:7170", "nonsense", ":7071", "a:0"];
        sockets.set_blocked(&addresses.map(str::to_owned));
        sockets
    }

    #[test]
    fn parses_host_and_port() {
        let blocked = ["10.0.0.9", "fd00::9"].map(|text| text.parse().unwrap()).to_vec();
        assert_eq!(
            sockets().policy_for_port(7071),
            PortPolicy { blocked, blocked_names: vec!["node.example".into()], ..PortPolicy::default() }
        );
        assert_eq!(sockets().policy_for_port(0), PortPolicy::default());
        sockets().set_blocked(&[]);
    }

    #[test]
    fn blocked_port_is_blocked_on_every_local_address() {
        let own: IpAddr = "10.0.0.1".parse().unwrap();
        let check = |port, address: &str, expected| {
            let closes = sockets().policy_for_port(port).blocks(address.parse().unwrap(), |address| address == own);
            assert_eq!(closes, expected, "{address}:{port}");
        };
        for here in ["127.0.0.1", "127.9.9.9", "0.0.0.0", "::1", "::", "10.0.0.1"] {
            check(7070, here, true);
            // Another node on this machine, which listens on loopback.
            check(7170, here, true);
            check(7071, here, false);
            check(8080, here, false);
        }
        check(7070, "10.0.0.9", false);
        check(7170, "10.0.0.9", false);
        check(7071, "10.0.0.9", true);
        check(7071, "fd00::9", true);
    }

    #[test]
    fn unresolved_name_blocks_private_addresses() {
        let doubted =
            |address: &str, is_unresolved| PortPolicy { is_unresolved, ..PortPolicy::default() }.may_block(address.parse().unwrap());
        for near in ["10.0.0.9", "172.16.0.1", "192.168.1.7", "100.64.0.1", "127.0.0.1", "169.254.0.1", "::1", "fd00::9", "fe80::1"] {
            assert!(doubted(near, true) && !doubted(near, false), "{near}");
        }
        for public in ["93.184.216.34", "100.128.0.1", "172.32.0.1", "2001:db8::7"] {
            assert!(!doubted(public, true), "{public}");
        }
    }

    #[test]
    fn keeps_last_resolved_addresses_of_known_names() {
        let sockets = sockets();
        let found = vec!["10.0.0.9".parse().unwrap()];
        let ask = |found: &[IpAddr]| sockets.resolved_or_last("node.example".to_owned(), found.to_vec());
        assert_eq!((ask(&[]), ask(&found), ask(&[])), (vec![], found.clone(), found.clone()));
        sockets.set_blocked(&["node.example:1".to_owned()]);
        assert_eq!(ask(&[]), found);
        sockets.set_blocked(&[]);
        assert!(ask(&[]).is_empty());
    }
}
