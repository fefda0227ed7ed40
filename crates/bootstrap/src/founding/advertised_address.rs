//! Checks the addresses that nodes advertise: loopback addresses only work while all nodes are on one machine.

use std::net::IpAddr;

use api::{peer::Introduction, v1::ErrorDetail};
use model::Code;
use state::State;

/// Rejects a node from another machine if it or an existing node advertises a loopback address. `source` is the remote
/// address of the request, `None` for the same machine.
///
/// # Errors
/// `E0609` with the flag to set.
pub fn check(state: &State, node: &Introduction, source: Option<IpAddr>) -> Result<(), ErrorDetail> {
    let Some(source) = source else { return Ok(()) };
    let refused = |message: String, help: String| Err(ErrorDetail::new(Code::E0609, message, help));
    for (address, flag) in [(&node.peer, "--advertise-peer"), (&node.mesh, "--advertise-mesh")] {
        if let Some(address) = address.as_deref().filter(|address| is_loopback(address)) {
            let message = format!("{} would be advertised as {address}, which other machines cannot reach", node.name);
            return refused(message, format!("set an address that other machines can reach, such as   {flag} {source}"));
        }
    }
    let named = state.nodes().filter(|known| known.name != node.name);
    let here =
        named.flat_map(|known| [(known, &known.addresses.peer, "--advertise-peer"), (known, &known.addresses.mesh, "--advertise-mesh")]);
    match here.into_iter().find(|(_, address, _)| is_loopback(address)) {
        Some((known, address, flag)) => {
            let message = format!(
                "{} is on another machine, and {} is advertised as {address}, which cannot be reached from there",
                node.name, known.name
            );
            refused(
                message,
                format!("start {} again with   {flag} HOST   where HOST is an address that {} can reach", known.name, node.name),
            )
        }
        None => Ok(()),
    }
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|host| host.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use model::id::{Index, Timestamp};
    use state::command::{Command, CommandV1, FoundCluster, NodeAddresses, NodeKeys, SealedBytes};

    use super::*;
    use crate::founding::node_facts::{facts, updated_facts};

    fn node(name: &str, peer: Option<&str>, mesh: Option<&str>) -> Introduction {
        Introduction {
            name: name.into(),
            peer: peer.map(Into::into),
            mesh: mesh.map(Into::into),
            api: None,
            zone: None,
            region: None,
            labels: Default::default(),
            memory_bytes: 1 << 30,
            cpu_millis: 1_000,
            release: String::new(),
            schema: state::command::SCHEMA,
        }
    }

    fn founded(founder: &Introduction) -> State {
        let keys = NodeKeys { server: Some([1; 32]), worker: None };
        let found = FoundCluster {
            at: Timestamp(1_000),
            cluster: [7; 16],
            ca_certificate: vec![1],
            ca_key: SealedBytes(vec![2]),
            node: facts(founder, keys),
        };
        let mut state = State::default();
        state.apply(Index(1), &Command::V1(CommandV1::FoundCluster(found))).expect("a founding");
        state
    }

    #[test]
    fn keeps_known_addresses_when_none_is_advertised() {
        let state = founded(&node("a", Some("10.0.0.1:7071"), Some("10.0.0.1:7072")));
        let record = state.nodes().next().expect("the founder");
        let check = |introduction: &Introduction, expected: (&str, &str)| {
            let NodeAddresses { peer, mesh, .. } = updated_facts(record, introduction).addresses;
            assert_eq!((peer.as_str(), mesh.as_str()), expected, "{introduction:?}");
        };
        check(&node("a", None, None), ("10.0.0.1:7071", "10.0.0.1:7072"));
        check(&node("a", Some("10.0.0.2:7071"), None), ("10.0.0.2:7071", "10.0.0.1:7072"));
        check(&node("a", None, Some("10.0.0.2:1")), ("10.0.0.1:7071", "10.0.0.2:1"));
    }

    #[test]
    fn refuses_loopback_addresses_between_machines() {
        let far = node("b", Some("10.0.0.2:7071"), Some("10.0.0.2:7072"));
        let near = node("b", Some("127.0.0.1:7071"), Some("[::1]:7072"));
        let check = |founder: &str, joining: &Introduction, source: Option<&str>, expected: &str| {
            let state = founded(&node("a", Some(founder), None));
            let error = super::check(&state, joining, source.map(|source| source.parse().expect("an address"))).err();
            assert_eq!(error.as_ref().map_or("", |error| error.message.as_str()), expected, "{founder} {joining:?} {source:?}");
        };
        let leads_nowhere = "b is on another machine, and a is advertised as 127.0.0.1:7071, which cannot be reached from there";
        let itself = "b would be advertised as 127.0.0.1:7071, which other machines cannot reach";
        check("10.0.0.1:7071", &far, Some("10.0.0.2"), "");
        check("a.example:7071", &far, Some("10.0.0.2"), "");
        check("127.0.0.1:7071", &near, None, "");
        check("127.0.0.1:7071", &far, None, "");
        check("127.0.0.1:7071", &far, Some("10.0.0.2"), leads_nowhere);
        check("10.0.0.1:7071", &near, Some("10.0.0.2"), itself);
        assert!(is_loopback("localhost:1") && is_loopback("[::1]:1") && is_loopback("[::ffff:127.0.0.1]:1") && !is_loopback("[fd00::1]:1"));
    }
}
