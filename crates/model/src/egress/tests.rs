//! Rules as text, what they say about destinations, and which addresses none reaches by accident.

use expect_test::expect;

use super::*;

fn egress(rules: &[&str]) -> Egress {
    Egress::allowing(rules.iter().map(|rule| rule.parse().expect("a rule")).collect())
}

/// What happens to a call of `url`'s parts once its host resolved to `address`.
fn outcome(rules: &[&str], scheme: Scheme, host: &str, port: u16, address: &str) -> String {
    let verdict = egress(rules).decide(scheme, host, port);
    if verdict == Verdict::Denied {
        return "denied".to_owned();
    }
    match verdict.admits(address.parse().expect("an address")) {
        Ok(()) => "goes".to_owned(),
        Err(word) => word.to_owned(),
    }
}

#[test]
fn normalizes_egress_rules() {
    for (text, canonical) in [
        ("https://api.example", "https://api.example:443"),
        ("http://API.Example.", "http://api.example:80"),
        ("HTTPS://api.example:8443", "https://api.example:8443"),
        ("https://*.Example.com", "https://*.example.com:443"),
        ("https://localhost:3000", "https://localhost:3000"),
        ("https://under_score.example", "https://under_score.example:443"),
        ("tcp://10.0.0.0/8:5432", "tcp://10.0.0.0/8:5432"),
        ("tcp://10.0.0.7/32:5432", "tcp://10.0.0.7:5432"),
        ("http://127.0.0.1:65535", "http://127.0.0.1:65535"),
        ("https://0.0.0.0/0", "https://0.0.0.0/0:443"),
        ("https://[2001:db8::1]", "https://[2001:db8::1]:443"),
        ("https://[2001:DB8::/32]:99", "https://[2001:db8::/32]:99"),
        ("https://[::ffff:10.0.0.1]:99", "https://10.0.0.1:99"),
        ("https://[fd00::1/128]", "https://[fd00::1]:443"),
    ] {
        let rule: EgressRule = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(rule.to_string(), canonical);
        assert_eq!(canonical.parse(), Ok(rule), "{canonical} means the same");
    }
}

#[test]
fn invalid_egress_rule_error_shows_syntax() {
    let texts = [
        "",
        "api.example",
        "ftp://api.example",
        "https://",
        "https://:443",
        "https://*",
        "https://*:443",
        "https://a.*.example",
        "https://api.example/",
        "https://api.example:443/v1",
        "https://api.example?x",
        "https://me@api.example",
        "https://api.example:0",
        "https://api.example:65536",
        "https://api.example:+80",
        "https://api.example:",
        "https://2001:db8::1",
        "https://2001:db8::/32",
        "https://[10.0.0.0/8]",
        "https://[::ffff:10.0.0.0/104]",
        "https://10.1.2.3/8",
        "https://10.0.0.0/33",
        "https://10.0.0.0/33:443",
        "https://[2001:db8::/129]",
        "https://10.0.0.1/v1",
        "https://127.1",
        "https://2130706433",
        "https://0x7f000001",
        "https://-a.example",
        "https://a..example",
        "https://ex ample",
        "https://ä.example",
        "https://[fe80::1%eth0]",
        "tcp://db.example",
        "tcp://redis",
        "*",
        "*.example",
        "localhost:3000",
        "*.localhost",
    ];
    let output: Vec<String> = texts
        .iter()
        .map(|text| format!("{}\n", text.parse::<EgressRule>().map_or_else(|error| error.to_string(), |rule| format!("{rule} IS A RULE"))))
        .collect();
    expect![[r#"
        `` is not a destination: write https://
        `api.example` is not a destination: write https://api.example
        `ftp://api.example` is not a destination: it starts with https:// or http://, or with tcp:// for a database
        `https://` is not a destination: write a host like api.example, *.example for every host below it, or 0.0.0.0/0 for every IPv4 address
        `https://:443` is not a destination: write a host like api.example, *.example for every host below it, or 0.0.0.0/0 for every IPv4 address
        `https://*` is not a destination: write a host like api.example, *.example for every host below it, or 0.0.0.0/0 for every IPv4 address
        `https://*:443` is not a destination: write a host like api.example, *.example for every host below it, or 0.0.0.0/0 for every IPv4 address
        `https://a.*.example` is not a destination: write a host like api.example, *.example for every host below it, or 0.0.0.0/0 for every IPv4 address
        `https://api.example/` is not a destination: write the host and the port alone, without a path
        `https://api.example:443/v1` is not a destination: write the host and the port alone, without a path
        `https://api.example?x` is not a destination: write the host and the port alone, without a path
        `https://me@api.example` is not a destination: write it without a user name
        `https://api.example:0` is not a destination: a port is 1 to 65535
        `https://api.example:65536` is not a destination: a port is 1 to 65535
        `https://api.example:+80` is not a destination: a port is 1 to 65535
        `https://api.example:` is not a destination: a port is 1 to 65535
        `https://2001:db8::1` is not a destination: put an IPv6 address or network in brackets: https://[2001:db8::1]:443
        `https://2001:db8::/32` is not a destination: put an IPv6 address or network in brackets: https://[2001:db8::1]:443
        `https://[10.0.0.0/8]` is not a destination: write it without brackets: 10.0.0.0/8
        `https://[::ffff:10.0.0.0/104]` is not a destination: write the IPv4 network itself: 10.0.0.0/8
        `https://10.1.2.3/8` is not a destination: the address has host bits set; the network is 10.0.0.0/8
        `https://10.0.0.0/33` is not a destination: the prefix length after `/` must be 0 to 32
        `https://10.0.0.0/33:443` is not a destination: the prefix length after `/` must be 0 to 32
        `https://[2001:db8::/129]` is not a destination: the prefix length after `/` must be 0 to 128
        `https://10.0.0.1/v1` is not a destination: write the host and the port alone, without a path
        `https://127.1` is not a destination: write the address in full: 127.0.0.1
        `https://2130706433` is not a destination: write the address in full: 127.0.0.1
        `https://0x7f000001` is not a destination: write the address in full: 127.0.0.1
        `https://-a.example` is not a destination: a host has letters, digits, `-` and dots; international names as xn--…
        `https://a..example` is not a destination: a host has letters, digits, `-` and dots; international names as xn--…
        `https://ex ample` is not a destination: a host has letters, digits, `-` and dots; international names as xn--…
        `https://ä.example` is not a destination: a host has letters, digits, `-` and dots; international names as xn--…
        `https://[fe80::1%eth0]` is not a destination: a host has letters, digits, `-` and dots; international names as xn--…
        `tcp://db.example` is not a destination: write the port: tcp://db.example:5432
        `tcp://redis` is not a destination: write the port: tcp://redis:6379
        `*` is not a destination: write a host like https://api.example, https://*.example for every host below it, or https://0.0.0.0/0 for every IPv4 address
        `*.example` is not a destination: write https://*.example
        `localhost:3000` is not a destination: write http://127.0.0.1:3000 or http://[::1]:3000
        `*.localhost` is not a destination: write http://127.0.0.1 or http://[::1]
    "#]].assert_eq(&output.concat());
}

#[test]
fn egress_host_names_are_case_insensitive() {
    let rules = ["https://api.example", "http://*.shop.example:8080"];
    for (scheme, host, port, goes) in [
        (Scheme::Https, "api.example", 443, true),
        (Scheme::Https, "API.EXAMPLE", 443, true),
        (Scheme::Https, "api.example.", 443, true),
        (Scheme::Https, "api.example..", 443, false),
        (Scheme::Https, "api.example", 8443, false),
        (Scheme::Http, "api.example", 443, false),
        (Scheme::Tcp, "api.example", 443, false),
        (Scheme::Https, "www.api.example", 443, false),
        (Scheme::Https, "xapi.example", 443, false),
        (Scheme::Https, "api.example.evil.test", 443, false),
        (Scheme::Https, "", 443, false),
        (Scheme::Http, "a.shop.example", 8080, true),
        (Scheme::Http, "a.b.Shop.Example.", 8080, true),
        (Scheme::Http, "shop.example", 8080, false),
        (Scheme::Http, ".shop.example", 8080, false),
        (Scheme::Http, "evilshop.example", 8080, false),
        (Scheme::Http, "10.0.0.1", 8080, false),
    ] {
        let expected = if goes { Verdict::Allowed { explicit_address: false, networks: Vec::new() } } else { Verdict::Denied };
        assert_eq!(egress(&rules).decide(scheme, host, port), expected, "{scheme}://{host}:{port}");
    }
}

#[test]
fn checks_resolved_addresses() {
    let https = |rules: &[&str], host: &str, address: &str| outcome(rules, Scheme::Https, host, 443, address);
    for (rules, host, address, expected) in [
        (&["https://api.example"][..], "api.example", "192.0.2.1", "goes"),
        (&["https://api.example"], "api.example", "10.0.0.1", "goes"),
        (&["https://api.example"], "api.example", "127.0.0.1", "loopback"),
        (&["https://api.example"], "api.example", "::1", "loopback"),
        (&["https://api.example"], "api.example", "::ffff:127.0.0.1", "loopback"),
        (&["https://api.example"], "api.example", "169.254.169.254", "a metadata service"),
        (&["https://api.example"], "api.example", "fe80::1", "link-local"),
        // A name that a network allows, once it is known where it leads.
        (&["https://10.0.0.0/8"], "db.internal", "10.1.2.3", "goes"),
        (&["https://10.0.0.0/8"], "db.internal", "::ffff:10.1.2.3", "goes"),
        (&["https://10.0.0.0/8"], "db.internal", "192.0.2.1", "in none of the allowed networks"),
        (&["https://127.0.0.0/8"], "db.internal", "127.0.0.1", "loopback"),
        (&["https://0.0.0.0/0"], "any.example", "192.0.2.1", "goes"),
        (&["https://0.0.0.0/0"], "any.example", "2001:db8::1", "in none of the allowed networks"),
        (&["https://0.0.0.0/0"], "any.example", "127.0.0.1", "loopback"),
        // A single address is explicit, under whichever name it was found.
        (&["https://127.0.0.1"], "localhost", "127.0.0.1", "goes"),
        (&["https://127.0.0.1"], "localhost", "127.0.0.2", "in none of the allowed networks"),
        (&["https://localhost", "https://127.0.0.1"], "localhost", "127.0.0.1", "goes"),
        (&["https://localhost", "https://127.0.0.1"], "localhost", "::1", "loopback"),
        (&["https://localhost", "https://127.0.0.1"], "localhost", "192.0.2.1", "goes"),
        (&["https://localhost", "https://10.0.0.0/8"], "localhost", "192.0.2.1", "goes"),
        // The same scheme and port, or the network does not count.
        (&["https://api.example", "https://127.0.0.1:8443"], "api.example", "127.0.0.1", "loopback"),
        (&["http://10.0.0.0/8:443"], "db.internal", "10.1.2.3", "denied"),
    ] {
        assert_eq!(https(rules, host, address), expected, "{rules:?} and {host} at {address}");
    }
}

#[test]
fn compares_ip_addresses_by_value() {
    for (rules, host, expected) in [
        (&["http://127.0.0.1"][..], "127.0.0.1", "goes"),
        (&["http://127.0.0.1"], "127.0.0.1.", "goes"),
        (&["http://127.0.0.1"], "[::ffff:127.0.0.1]", "goes"),
        (&["http://127.0.0.1"], "::ffff:7f00:1", "goes"),
        (&["http://127.0.0.1"], "127.0.0.2", "denied"),
        (&["http://127.0.0.0/8"], "127.0.0.1", "loopback"),
        (&["http://[::1]"], "[0:0:0:0:0:0:0:1]", "goes"),
        (&["http://[::1]"], "127.0.0.1", "denied"),
        (&["http://169.254.169.254"], "169.254.169.254", "goes"),
        (&["http://169.254.0.0/16"], "169.254.169.254", "a metadata service"),
        (&["http://0.0.0.0/0"], "192.0.2.1", "goes"),
        (&["http://0.0.0.0/0"], "0.0.0.0", "unspecified"),
        (&["http://[::/0]"], "[::ffff:127.0.0.1]", "denied"),
        (&["http://[::/0]"], "[64:ff9b::7f00:1]", "loopback"),
        (&["http://[::/0]"], "[2001:db8::1]", "goes"),
        (&["http://*.example"], "192.0.2.1", "denied"),
    ] {
        let bare = host.trim_matches(['[', ']']).trim_end_matches('.');
        assert_eq!(outcome(rules, Scheme::Http, host, 80, bare), expected, "{rules:?} and {host}");
    }
}

#[test]
fn shorthand_ipv4_forms_are_host_names() {
    for host in ["127.1", "0x7f.0.0.1", "2130706433", "0177.0.0.1"] {
        assert_eq!(outcome(&["http://*.example", "http://api.example"], Scheme::Http, host, 80, "127.0.0.1"), "denied", "{host}");
        assert_eq!(outcome(&["http://0.0.0.0/0"], Scheme::Http, host, 80, "127.0.0.1"), "loopback", "{host}");
    }
}

#[test]
fn recognizes_protected_addresses_in_every_notation() {
    for (address, expected) in [
        ("0.0.0.0", Some("unspecified")),
        ("0.1.2.3", Some("of this machine's own network")),
        ("127.0.0.1", Some("loopback")),
        ("127.255.255.254", Some("loopback")),
        ("126.255.255.255", None),
        ("128.0.0.0", None),
        ("169.253.255.255", None),
        ("169.254.0.1", Some("link-local")),
        ("169.254.169.254", Some("a metadata service")),
        ("169.255.0.0", None),
        ("100.100.100.200", Some("a metadata service")),
        ("168.63.129.16", Some("a metadata service")),
        ("192.0.0.192", Some("a metadata service")),
        ("100.64.0.1", None),
        ("10.0.0.1", None),
        ("192.168.0.1", None),
        ("223.255.255.255", None),
        ("224.0.0.1", Some("multicast")),
        ("239.255.255.255", Some("multicast")),
        ("240.0.0.1", Some("reserved")),
        ("255.255.255.254", Some("reserved")),
        ("255.255.255.255", Some("broadcast")),
        ("::", Some("unspecified")),
        ("::1", Some("loopback")),
        ("::2", Some("of this machine's own network")),
        ("::127.0.0.1", Some("loopback")),
        ("::ffff:127.0.0.1", Some("loopback")),
        ("::ffff:0.0.0.0", Some("unspecified")),
        ("::ffff:169.254.169.254", Some("a metadata service")),
        ("::ffff:8.8.8.8", None),
        ("::ffff:0:127.0.0.1", Some("loopback")),
        ("64:ff9b::169.254.169.254", Some("a metadata service")),
        ("64:ff9b::8.8.8.8", None),
        ("2002:7f00:1::", Some("loopback")),
        ("2002:808:808::", None),
        ("fe7f::1", None),
        ("fe80::1", Some("link-local")),
        ("febf::1", Some("link-local")),
        ("fec0::1", Some("site-local")),
        ("feff::1", Some("site-local")),
        ("ff02::1", Some("multicast")),
        ("fd00:ec2::254", Some("a metadata service")),
        ("fd20:ce::254", Some("a metadata service")),
        ("fd00:ec2::253", None),
        ("fd00::1", None),
        ("2001:db8::1", None),
    ] {
        assert_eq!(is_protected(address.parse().expect("an address")), expected, "{address}");
    }
}

#[test]
fn denied_destination_suggests_allowing_rule() {
    for (host, rule) in [
        ("API.example.", Some("https://api.example:443")),
        ("127.0.0.1", Some("https://127.0.0.1:443")),
        ("::1", Some("https://[::1]:443")),
        ("[::1]", Some("https://[::1]:443")),
        ("127.1", None),
        ("*.example", None),
        ("", None),
    ] {
        let allowing = EgressRule::allowing(Scheme::Https, host, 443);
        assert_eq!(allowing.as_ref().map(ToString::to_string).as_deref(), rule, "{host}");
        if let Some(rule) = allowing {
            assert_ne!(Egress::allowing(vec![rule]).decide(Scheme::Https, host, 443), Verdict::Denied, "{host}");
        }
    }
}

#[test]
fn narrower_egress_rule_is_covered() {
    for (rule, wider, covered) in [
        ("https://a.example", "https://a.example", true),
        ("https://a.example", "https://*.example", true),
        ("https://*.a.example", "https://*.example", true),
        ("https://*.example", "https://*.a.example", false),
        ("https://example", "https://*.example", false),
        ("https://a.example:8443", "https://*.example", false),
        ("http://a.example:443", "https://*.example", false),
        ("https://10.1.0.0/16", "https://10.0.0.0/8", true),
        ("https://10.0.0.0/8", "https://10.1.0.0/16", false),
        ("https://10.1.2.3", "https://10.0.0.0/8", true),
        ("https://127.0.0.1", "https://0.0.0.0/0", false),
        ("https://a.example", "https://0.0.0.0/0", false),
    ] {
        let parse = |text: &str| text.parse::<EgressRule>().expect("a rule");
        assert_eq!(parse(rule).is_covered_by(&parse(wider)), covered, "{rule} by {wider}");
    }
}

#[test]
fn egress_serializes_as_list_of_texts() {
    let egress = egress(&["http://10.0.0.0/8", "https://api.example"]);
    let text = serde_json::to_string(&egress).expect("rules are text");
    expect![[r#"{"allow":["http://10.0.0.0/8:80","https://api.example:443"]}"#]].assert_eq(&text);
    assert_eq!(serde_json::from_str::<Egress>(&text).expect("what was written is read"), egress);
    assert!(serde_json::from_str::<Egress>(r#"{"allow":["api.example"]}"#).is_err());
}

#[test]
fn reports_egress_rule_without_effect() {
    let closed = ["10.0.0.9:7070", "127.0.0.1:7071", "Node.Example:7072", "[fd00::9]:7073", "nonsense"].map(str::to_owned);
    let check = |rules: &[&str], expected: &str| {
        let egress = egress(rules);
        let output = match egress.no_effect(&rules[0].parse().expect("a rule"), &closed) {
            None => "may allow something".to_owned(),
            Some(NoEffect::Closed) => "closed".to_owned(),
            Some(NoEffect::Protected { word, instead }) => {
                format!("{word}: {}", instead.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
            }
        };
        assert_eq!(output, expected, "{rules:?}");
    };
    for rule in [
        "https://api.example",
        "https://*.example",
        "https://notlocalhost",
        "http://10.0.0.0/8",
        "http://0.0.0.0/0",
        "http://126.0.0.0/7",
        "http://[::/0]",
        // Named by themselves, these are reached.
        "http://127.0.0.1:9000",
        "http://[::1]:9000",
        "http://169.254.169.254",
        // The cluster's own, but for the port or the host.
        "http://10.0.0.9:7071",
        "http://10.0.0.8:7070",
        "http://other.example:7072",
    ] {
        check(&[rule], "may allow something");
    }
    for name in ["localhost", "hello.localhost", "*.localhost", "*.hello.localhost"] {
        check(&[&format!("http://{name}:9000")], "loopback: http://127.0.0.1:9000 http://[::1]:9000");
    }
    check(&["https://127.0.0.0/8"], "loopback: https://127.0.0.1:443");
    check(&["http://169.254.0.0/16"], "link-local: http://169.254.0.1:80");
    check(&["http://[fe80::/10]"], "link-local: http://[fe80::]:80");
    // The address beside the name is what the name needs; at another port it is not.
    check(&["http://localhost:9000", "http://127.0.0.1:9000"], "may allow something");
    check(&["http://localhost:9000", "http://[::1]:9000"], "may allow something");
    check(&["http://localhost:9000", "http://127.0.0.1:9001"], "loopback: http://127.0.0.1:9000 http://[::1]:9000");
    for rule in [
        "http://10.0.0.9:7070",
        "https://node.example:7072",
        "http://[fd00::9]:7073",
        "http://127.0.0.1:7071",
        "http://[::1]:7071",
        "http://0.0.0.0:7071",
        "http://localhost:7071",
        "http://127.0.0.0/8:7071",
    ] {
        check(&[rule], "closed");
    }
}
