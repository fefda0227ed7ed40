//! The addresses under which other nodes reach this one, and the description that it sends with them. Owns the choice
//! among the machine's addresses, and only returns dialable ones.
//!
//! A listener on an unspecified address is advertised under the source address of the join: that one has a route to the
//! cluster.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use api::peer::Introduction;
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use tokio::net::TcpStream;

use crate::{limits::ADDRESS_CHECK_EVERY, membership::enrollment::Enrollment, node::Node};

/// Addresses of the documentation ranges (RFC 5737, RFC 3849): they follow the default route and belong to no machine.
const DOCUMENTATION_ADDRESSES: [&str; 2] = ["192.0.2.1:9", "[2001:db8::1]:9"];

/// The description of this node for other nodes. A listener on an unspecified address gets the first of `sources` that
/// fits.
pub fn introduction(node: &Node, sources: &[IpAddr]) -> Introduction {
    let sockets = &node.sockets;
    let bound = |listener: Option<&std::net::TcpListener>| listener.and_then(|listener| listener.local_addr().ok());
    let attributes = &node.options.attributes;
    let control_plane = sockets.control_plane.as_ref();
    let worker = sockets.worker.as_ref();
    let at =
        |listener, advertised: &Option<String>| bound(listener).and_then(|bound| advertised_address(bound, advertised.as_deref(), sources));
    // A server without a worker needs its memory for Stores and Queues.
    let (memory_bytes, cpu_millis) = server::Settings::machine_resources();
    let cpu_millis = if worker.is_some() { cpu_millis } else { 0 };
    Introduction {
        name: node.options.name.clone(),
        peer: at(control_plane.and_then(|sockets| sockets.peer.as_ref()), &attributes.advertise_peer),
        mesh: at(worker.and_then(|sockets| sockets.mesh.as_ref()), &attributes.advertise_mesh),
        api: at(control_plane.map(|sockets| &sockets.api), &attributes.advertise_api),
        zone: attributes.zone.clone(),
        region: attributes.region.clone(),
        labels: attributes.labels.clone(),
        memory_bytes,
        cpu_millis,
        release: bootstrap::founding::node_facts::RELEASE.to_owned(),
        schema: bootstrap::founding::node_facts::SCHEMA,
    }
}

/// Returns once the node would advertise other addresses than at this call. For a node without a control plane other resources count
/// too; a control plane measures them itself.
pub fn next_change(node: &Node) -> impl Future<Output = Introduction> {
    let current = || introduction(node, &of_member(node.enrollment()));
    let dialed = |of: &Introduction| of.peer.iter().chain(&of.mesh).cloned().collect::<Vec<String>>();
    let resources = |of: &Introduction| (of.memory_bytes, of.cpu_millis);
    let mut last = current();
    let (advertised, offered) = (dialed(&last), resources(&last));
    async move {
        loop {
            tokio::time::sleep(ADDRESS_CHECK_EVERY).await;
            let introduction = current();
            // The memory is 0 while /proc cannot be read, and a node must not offer that.
            let introduction =
                if introduction.memory_bytes == 0 { Introduction { memory_bytes: offered.0, ..introduction } } else { introduction };
            let now = dialed(&introduction);
            // Without a network there is nothing to tell.
            if now == dialed(&last) && now.iter().any(|address| !advertised.contains(address)) {
                tracing::warn!(before = advertised.join(" "), now = now.join(" "), "the address of this node has changed");
                return introduction;
            }
            if introduction == last && resources(&last) != offered && !node.options.kind.has_control_plane() {
                tracing::info!(memory.bytes = last.memory_bytes, cpu.millis = last.cpu_millis, "the resources of this node have changed");
                return introduction;
            }
            last = introduction;
        }
    }
}

/// The addresses of a node that founds a cluster, best first. Without a network that is loopback, which is enough for a
/// cluster on one machine.
pub fn of_founder(node: &Node) -> Vec<IpAddr> {
    let routed = outbound();
    let sources: Vec<IpAddr> = routed.iter().copied().chain(of_interfaces()).chain(loopback()).collect();
    let is_chosen = node.options.peer.is_some_and(|peer| peer.ip().is_unspecified()) && node.options.attributes.advertise_peer.is_none();
    if is_chosen && routed.is_empty() {
        tracing::warn!(
            address = %sources[0],
            help = "before a node on another machine joins, start this node with   --advertise HOST",
            "this machine has no default route, and other nodes may not reach the advertised address"
        );
    }
    sources
}

/// The address to save in `node.json`; none for loopback, which a better one may replace later.
pub fn saved_by_founder(sources: &[IpAddr]) -> Option<IpAddr> {
    sources.first().copied().filter(|source| !source.is_loopback())
}

/// The addresses of a node that is a member, best first: the source address of its join while an interface has it, then
/// the source addresses towards known servers. Without any, the node omits its address, and other nodes use the last
/// one.
pub fn of_member(enrollment: &Enrollment) -> Vec<IpAddr> {
    let kept = enrollment.source.filter(|source| UdpSocket::bind((*source, 0)).is_ok());
    let servers = enrollment.servers.iter().filter_map(|server| source_address_to(&server.peer));
    let mut sources: Vec<IpAddr> = kept.into_iter().chain(servers).chain(outbound()).chain(of_interfaces()).collect();
    // A node that joined had a network; a founder without a saved address may still have none.
    if enrollment.source.is_none() {
        sources.extend(loopback());
    }
    sources
}

/// The source address of a connection, and the same again when the other end is another machine.
pub fn of_connection(stream: &TcpStream) -> (Option<IpAddr>, Option<IpAddr>) {
    let (Ok(local), Ok(other)) = (stream.local_addr(), stream.peer_addr()) else { return (None, None) };
    let local = local.ip().to_canonical();
    let other = other.ip().to_canonical();
    let is_elsewhere = local != other && !other.is_loopback();
    (Some(local).filter(is_dialable), is_elsewhere.then_some(local))
}

/// The source address of the default route, for IPv4 and IPv6.
pub fn outbound() -> Vec<IpAddr> {
    DOCUMENTATION_ADDRESSES.iter().filter_map(|anywhere| source_address_to(anywhere)).collect()
}

/// The source address for packets to `target`, if that is an IP address with a port. Sends nothing: the kernel only
/// looks up the route.
fn source_address_to(target: &str) -> Option<IpAddr> {
    let target: SocketAddr = target.parse().ok()?;
    let any: SocketAddr = if target.is_ipv4() { ([0; 4], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(target).ok()?;
    socket.local_addr().ok().map(|address| address.ip()).filter(is_dialable)
}

/// The addresses of all interfaces that are up, in the order of the kernel.
fn of_interfaces() -> Vec<IpAddr> {
    let Ok(interfaces) = getifaddrs() else { return Vec::new() };
    let up = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING;
    let found = interfaces.filter(|one| one.flags.contains(up) && !one.flags.contains(InterfaceFlags::IFF_LOOPBACK)).filter_map(|one| {
        let address = one.address?;
        let four = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        four.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    });
    found.filter(|address| is_dialable(address) && !address.is_loopback()).collect()
}

fn loopback() -> [IpAddr; 2] {
    [IpAddr::from([127, 0, 0, 1]), IpAddr::from([0_u16, 0, 0, 0, 0, 0, 0, 1])]
}

/// Whether another machine can dial the address. A link-local one would need the name of the interface.
fn is_dialable(address: &IpAddr) -> bool {
    let is_of_link = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !address.is_unspecified() && !is_of_link
}

/// The `HOST:PORT` under which other nodes reach a listener on `bound`; none when no address fits.
fn advertised_address(bound: SocketAddr, advertised: Option<&str>, sources: &[IpAddr]) -> Option<String> {
    match advertised {
        Some(advertised) if advertised.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => Some(advertised.to_owned()),
        Some(host) => Some(format!("{host}:{}", bound.port())),
        None if bound.ip().is_unspecified() => {
            // An IPv6 wildcard listener accepts IPv4 too, but not the other way round.
            let fits = sources.iter().find(|source| is_dialable(source) && (source.is_ipv4() || bound.is_ipv6()));
            fits.map(|source| SocketAddr::new(*source, bound.port()).to_string())
        }
        None => Some(bound.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::enrollment::EnrollmentOrigin;

    #[test]
    fn advertised_address_is_dialable() {
        let check = |bound: &str, advertised: Option<&str>, sources: &[&str], expected: Option<&str>| {
            let sources: Vec<IpAddr> = sources.iter().map(|text| text.parse().expect("an address")).collect();
            let found = advertised_address(bound.parse().expect("an address"), advertised, &sources);
            assert_eq!(found.as_deref(), expected, "{bound} {advertised:?} {sources:?}");
        };
        check("127.0.0.1:7071", None, &["10.0.0.5"], Some("127.0.0.1:7071"));
        check("0.0.0.0:7071", None, &["10.0.0.5", "10.1.0.5"], Some("10.0.0.5:7071"));
        check("[::]:7071", None, &["fd00::5"], Some("[fd00::5]:7071"));
        check("[::]:7071", None, &["10.0.0.5"], Some("10.0.0.5:7071"));
        check("0.0.0.0:7071", None, &["fd00::5", "10.0.0.5"], Some("10.0.0.5:7071"));
        check("0.0.0.0:7071", None, &["fd00::5"], None);
        check("0.0.0.0:7071", None, &[], None);
        check("[::]:7071", None, &["::", "0.0.0.0", "fe80::1"], None);
        check("0.0.0.0:7071", Some("node-a.example"), &["10.0.0.5"], Some("node-a.example:7071"));
        check("0.0.0.0:7071", Some("node-a.example:17071"), &[], Some("node-a.example:17071"));
    }

    fn enrolled() -> Enrollment {
        let cluster = transport::ClusterId::from_bytes([1; 16]);
        let node = model::id::NodeId(5);
        let name = "b".to_owned();
        let servers = Vec::new();
        Enrollment {
            cluster,
            group: None,
            node,
            name,
            servers,
            source: None,
            worker_key: None,
            beginning: None,
            since: EnrollmentOrigin::Existing,
        }
    }

    #[test]
    fn keeps_join_address_while_an_interface_has_it() {
        let member = |source: &str| Enrollment { source: source.parse().ok(), ..enrolled() };
        assert_eq!(of_member(&member("127.0.0.1")).first(), Some(&IpAddr::from([127, 0, 0, 1])));
        let elsewhere: IpAddr = "192.0.2.77".parse().expect("an address");
        assert!(!of_member(&member("192.0.2.77")).contains(&elsewhere), "no machine has an address of the documentation range");
        assert!(!of_member(&member("192.0.2.77")).iter().any(IpAddr::is_loopback), "a node that joined is never advertised on loopback");
        assert!(of_member(&enrolled()).iter().any(IpAddr::is_loopback), "a single-node cluster works without a network");
    }

    #[test]
    fn source_address_to_loopback_is_loopback() {
        assert_eq!(source_address_to("127.0.0.1:9"), Some(IpAddr::from([127, 0, 0, 1])));
        assert_eq!(source_address_to("a.example:7071"), None, "names are not looked up");
        assert!(of_interfaces().iter().chain(&outbound()).all(|address| is_dialable(address) && !address.is_loopback()));
    }
}
