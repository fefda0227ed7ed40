//! Property tests of destination checks: protected addresses need a rule that names them, blocked ones are never
//! reachable.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use http::Uri;
use model::egress::{EgressRule, Verdict, is_protected};
use proptest::prelude::*;

use super::*;
use crate::capabilities::http::{cluster::PortPolicy, denial_text, destination::Destination};

fn address() -> impl Strategy<Value = IpAddr> {
    let interesting = prop::sample::select(vec![
        "127.0.0.1",
        "127.1.2.3",
        "169.254.169.254",
        "100.100.100.200",
        "0.0.0.0",
        "224.0.0.1",
        "10.0.0.1",
        "192.168.1.7",
        "93.184.216.34",
        "::1",
        "::",
        "fe80::1",
        "fd00:ec2::254",
        "ff02::1",
        "::ffff:127.0.0.1",
        "::ffff:10.0.0.1",
        "64:ff9b::7f00:1",
        "64:ff9b::a9fe:a9fe",
        "2002:7f00:1::1",
        "2001:db8::7",
        "fd00::7",
    ])
    .prop_map(|text| text.parse::<IpAddr>().unwrap());
    prop_oneof![
        3 => interesting,
        1 => any::<u32>().prop_map(|bits| IpAddr::V4(Ipv4Addr::from_bits(bits))),
        1 => any::<u128>().prop_map(|bits| IpAddr::V6(Ipv6Addr::from_bits(bits))),
    ]
}

fn host() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec!["localhost", "api.example", "a.api.example", "LOCALHOST.", "metadata.google.internal"]);
    prop_oneof![name.prop_map(str::to_owned), address().prop_map(host_of)]
}

fn host_of(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    }
}

fn rule() -> impl Strategy<Value = String> {
    let target = prop_oneof![
        prop::sample::select(vec!["localhost", "api.example", "*.example", "0.0.0.0/0", "[::/0]", "10.0.0.0/8", "127.0.0.0/8"])
            .prop_map(str::to_owned),
        address().prop_map(host_of),
    ];
    (prop::sample::select(vec!["http", "https"]), target, prop::sample::select(vec![80_u16, 443, 8080]))
        .prop_map(|(scheme, target, port)| format!("{scheme}://{target}:{port}"))
}

proptest! {
    #[test]
    fn connects_only_to_allowed_addresses(
        rules in prop::collection::vec(rule(), 0..4),
        scheme in prop::sample::select(vec!["http", "https"]),
        host in host(),
        port in prop::sample::select(vec![80_u16, 443, 8080]),
        resolved in prop::collection::vec(address(), 1..4),
        own in any::<bool>(),
        guarded in any::<bool>(),
        closed in any::<bool>(),
        is_unresolved in any::<bool>(),
    ) {
        let allow: Vec<EgressRule> = rules.iter().filter_map(|rule| rule.parse().ok()).collect();
        let egress = Egress::allowing(allow.clone());
        let destination = Destination::from_uri(&format!("{scheme}://{host}:{port}/").parse::<Uri>().unwrap()).unwrap();
        let addresses = destination.address().map_or(resolved, |address| vec![address]);
        let everywhere = |is: bool| is.then_some(IpAddr::from(Ipv4Addr::UNSPECIFIED)).into_iter().collect();
        let cluster = PortPolicy { restricted: everywhere(guarded), blocked: everywhere(closed), blocked_names: Vec::new(), is_unresolved };
        let verdict = destination.decide(&egress);
        let judged = if verdict == Verdict::Denied { Vec::new() } else {
            destination.check_addresses(&verdict, &addresses, &cluster, |_| own).unwrap_or_default()
        };
        let fitting: Vec<_> = allow.iter().filter(|rule| rule.scheme == destination.scheme && rule.port == port).collect();
        prop_assert!(judged.is_empty() || !fitting.is_empty(), "reachable without a rule for scheme and port");
        for socket in judged {
            let named = fitting.iter().any(|rule| rule.target.to_string() == host_of(socket.ip()));
            prop_assert!(addresses.iter().any(|address| address.to_canonical() == socket.ip()), "not a resolved address");
            prop_assert!(named || is_protected(socket.ip()).is_none(), "{socket} is protected");
            let here = own || socket.ip().is_loopback() || socket.ip().is_unspecified();
            prop_assert!(named || !(here && guarded), "{socket} belongs to the gateway");
            prop_assert!(!(here && closed), "{socket} belongs to the control plane");
            prop_assert!(!(is_unresolved && is_protected(socket.ip()).is_some()), "{socket} may belong to the control plane");
        }
    }

    /// The host that is checked equals the host that is connected to and verified.
    #[test]
    fn parsed_destination_matches_uri(text in "https?://[a-zA-Z0-9.@:\\[\\]_%-]{1,40}(/[a-z@:]{0,8})?") {
        let Ok(uri) = text.parse::<Uri>() else { return Ok(()) };
        let Some(destination) = Destination::from_uri(&uri) else { return Ok(()) };
        prop_assert!(!uri.authority().unwrap().as_str().contains('@'));
        prop_assert_eq!(destination.to_string().parse::<Uri>().ok().and_then(|again| Destination::from_uri(&again)), Some(destination));
    }
}

#[test]
fn rejects_invalid_destinations() {
    for text in [
        "/path",
        "ftp://api.example/",
        "http://me@api.example/",
        "http://me:secret@10.0.0.1/",
        "http://api.example:0/",
        "api.example:80",
        "http://_[:]",
        "http://[a]/",
    ] {
        let uri: Uri = text.parse().unwrap();
        assert_eq!(Destination::from_uri(&uri), None, "{text}");
    }
}

#[test]
fn cluster_sockets_need_explicit_address_rule() {
    let peer: IpAddr = "10.0.0.9".parse().unwrap();
    let check = |cluster: &PortPolicy, rule: &str, own, expected: Result<(), EgressDenial>| {
        let egress = Egress::allowing(vec![rule.parse().unwrap()]);
        let destination = Destination { scheme: model::egress::Scheme::Http, host: "peer.example".into(), port: 7000 };
        let judged = destination.check_addresses(&destination.decide(&egress), &[peer], cluster, |_| own);
        let judged = judged.map(|sockets| assert_eq!(sockets, ["10.0.0.9:7000".parse().unwrap()]));
        assert_eq!(judged, expected, "{rule} {cluster:?} {own}");
    };
    let rules = ["http://peer.example:7000", "http://10.0.0.0/8:7000", "http://10.0.0.9:7000", "http://10.0.0.9/32:7000"];
    let everywhere: IpAddr = "::".parse().unwrap();
    let refused = Err(EgressDenial::Address { address: peer, why: "a port of the cluster itself", others: Vec::new() });
    for own in [true, false] {
        for rule in rules {
            let guarded = PortPolicy { restricted: vec![peer, everywhere], ..PortPolicy::default() };
            check(&guarded, rule, own, if rule.contains("10.0.0.9") { Ok(()) } else { refused.clone() });
            let closed = PortPolicy { blocked: vec![peer], ..PortPolicy::default() };
            check(&closed, rule, own, Err(EgressDenial::Blocked { address: peer }));
            let closed_here = PortPolicy { blocked: vec![everywhere], ..PortPolicy::default() };
            check(&closed_here, rule, own, if own { Err(EgressDenial::Blocked { address: peer }) } else { Ok(()) });
        }
    }
}

#[test]
fn denial_suggests_rule_that_allows_request() {
    let cluster = PortPolicy { blocked: vec![Ipv4Addr::UNSPECIFIED.into()], ..PortPolicy::default() };
    let check = |url: &str, resolved: &[&str], rules: &[&str], expected: &str| {
        let destination = Destination::from_uri(&url.parse().unwrap()).unwrap();
        let resolved: Vec<IpAddr> = resolved.iter().map(|address| address.parse().unwrap()).collect();
        let egress = Egress::allowing(rules.iter().map(|rule| rule.parse().unwrap()).collect());
        let cluster = if destination.port == 7070 { &cluster } else { &PortPolicy::default() };
        let denied = match destination.decide(&egress) {
            Verdict::Denied => destination.denial_without_rule(cluster, |_| false),
            verdict => destination.check_addresses(&verdict, &resolved, cluster, |_| false).unwrap_err(),
        };
        let line = denial_text(&"hello/web".parse().unwrap(), &egress, &destination, &denied);
        let end = line.split_once("denied: ").unwrap().1.replace("; in the component, this line allows it:\n  egress: {allow: ", " ");
        assert_eq!(end, expected, "{url} {resolved:?} {rules:?}");
    };
    let no_rule = |rules: &str| format!("no rule of `hello/web` allows it [{rules}]}}");
    check("http://api.example/", &[], &[], &no_rule(r#""http://api.example:80""#));
    check("http://10.0.0.9:7070/", &[], &[], &no_rule(r#""http://10.0.0.9:7070""#));
    check("http://-/", &[], &[], "no rule of `hello/web` allows it, and no rule can allow it: it is not a host");
    for name in ["localhost", "LOCALHOST.", "app.localhost"] {
        let url = format!("http://{name}:9000/");
        check(&url, &[], &[], &no_rule(r#""http://127.0.0.1:9000", "http://[::1]:9000""#));
    }
    let named = r#"["http://localhost:9000", "http://127.0.0.1:9000", "http://[::1]:9000"]}"#;
    let resolved = ["::1", "127.0.0.1", "127.0.0.1"];
    check("http://localhost:9000/", &resolved, &["http://localhost:9000"], &format!("it resolves to ::1, which is loopback {named}"));
    let closed = "it resolves to 127.0.0.1, which belongs to the control plane; no rule can allow it";
    check("http://localhost:7070/", &[], &[], closed);
    check("http://127.0.0.1:7070/", &["127.0.0.1"], &["http://127.0.0.1:7070"], closed);
}
