//! Routes that cannot be.

use super::*;
use crate::app::Https;

#[test]
fn validates_routes() {
    for (host, refused) in [
        ("hello.localhost", false),
        ("*.example.com", false),
        ("xn--bcher-kva.example", false),
        ("a", false),
        ("HELLO.localhost", false),
        ("127.0.0.1", false),
        ("*", true),
        ("a.*.com", true),
        ("*a.com", true),
        ("a..b", true),
        (".a", true),
        ("a.", false),
        ("a..", true),
        ("-a.com", true),
        ("a b", true),
        ("bücher.example", false),
        ("[::1]", false),
        ("[::1]:8080", true),
        ("http://a.com", true),
        ("a.com/v1", true),
        ("a.com:8080", true),
    ] {
        let output = outcome(&routed(&format!("[{{host: \"{host}\"}}]")), None, &[]);
        assert_eq!(output.contains("error[E0106]"), refused, "{host}: {output}");
    }
    check(
        &routed("[{host: \"a.com:8080\", path: v1, rewrite: \"/a?b\", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]"),
        expect![[r#"
        error[E0106]: `a.com:8080` is not a host in a route of component `web`
         --> app.yaml:6:49
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: "a.com:8080", path: v1, rewrite: "/a?b", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]}
          |                                                 ^^^^^^^^^^^^ invalid
          = help: write the host without the port

        error[E0106]: `v1` is not a path in a route of component `web`
         --> app.yaml:6:69
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: "a.com:8080", path: v1, rewrite: "/a?b", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]}
          |                                                                     ^^ invalid
          = help: a path starts with `/`

        error[E0106]: `/a?b` is not a path in a route of component `web`
         --> app.yaml:6:82
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: "a.com:8080", path: v1, rewrite: "/a?b", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]}
          |                                                                                  ^^^^^^ invalid
          = help: a path cannot contain a query or a fragment

        error[E0106]: `timeout: 0s` is out of range in a route of component `web`
         --> app.yaml:6:99
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: "a.com:8080", path: v1, rewrite: "/a?b", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]}
          |                                                                                                   ^^ invalid
          = help: write 1ms to 1h

        error[E0106]: `idleTimeout: 2d` is out of range in a route of component `web`
         --> app.yaml:6:116
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: "a.com:8080", path: v1, rewrite: "/a?b", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]}
          |                                                                                                                    ^^ invalid
          = help: write 1ms to 1d

        error[E0106]: `maxBody: 1Ti` is out of range in a route of component `web`
         --> app.yaml:6:129
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: "a.com:8080", path: v1, rewrite: "/a?b", timeout: 0s, idleTimeout: 2d, maxBody: 1Ti}]}
          |                                                                                                                                 ^^^ invalid
          = help: write at most 64Gi
    "#]],
    );
    check(
        &routed("[{host: a.com, path: \"/v1/*\", methods: [\"G T\", connect], headers: {host: b, X-Forwarded-For: c, \"a b\": d}}]"),
        expect![[r#"
            error[E0106]: `/v1/*` is not a path in a route of component `web`
             --> app.yaml:6:62
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, path: "/v1/*", methods: ["G T", connect], headers: {host: b, X-Forwarded-For: c, "a b": d}}]}
              |                                                              ^^^^^^^ invalid
              = help: a path is already a prefix: /v1 matches /v1/…; remove the `*`

            error[E0106]: `routes[0].methods[0]` of component `web` is `G T`, which a route cannot match
             --> app.yaml:6:81
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, path: "/v1/*", methods: ["G T", connect], headers: {host: b, X-Forwarded-For: c, "a b": d}}]}
              |                                                                                 ^^^^^ invalid
              = help: write a method such as GET or POST

            error[E0106]: `routes[0].methods[1]` of component `web` is `connect`, which a route cannot match
             --> app.yaml:6:88
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, path: "/v1/*", methods: ["G T", connect], headers: {host: b, X-Forwarded-For: c, "a b": d}}]}
              |                                                                                        ^^^^^^^ invalid
              = help: remove it: the gateway does not support tunneling

            error[E0106]: the header `x-forwarded-for` cannot be matched in a route of component `web`
             --> app.yaml:6:98
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, path: "/v1/*", methods: ["G T", connect], headers: {host: b, X-Forwarded-For: c, "a b": d}}]}
              |                                                                                                  ^^^^^^^ invalid
              = help: the gateway sets this header

            error[E0106]: the header `host` cannot be matched in a route of component `web`
             --> app.yaml:6:108
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, path: "/v1/*", methods: ["G T", connect], headers: {host: b, X-Forwarded-For: c, "a b": d}}]}
              |                                                                                                            ^^^^ invalid
              = help: match the host with `host`

            error[E0106]: `a b` is not a header name in a route of component `web`
             --> app.yaml:6:137
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, path: "/v1/*", methods: ["G T", connect], headers: {host: b, X-Forwarded-For: c, "a b": d}}]}
              |                                                                                                                                         ^^^^^ invalid
              = help: write a name like x-version
        "#]],
    );
}

/// What is not in that form would be routed and never asked for.
#[test]
fn rejects_paths_that_are_not_normalized() {
    for (path, expected) in [
        ("/caf%C3%A9", "kind: App"),
        ("/a%2Fb", "kind: App"),
        ("/caf%c3%a9", "help: write /caf%C3%A9: "),
        ("/a%2fb", "help: write /a%2Fb: "),
        ("/u%7Eme", "help: write /u~me: "),
        ("/a//b", "help: write /a/b: "),
        ("/g%zz", "two hex digits"),
        ("/a%00", "zero byte"),
        ("/a/../b", "dot element"),
        ("/a/%2e%2e%2fb", "dot element"),
        ("/café", "write anything else as %XX"),
        ("/a<b", "write anything else as %XX"),
    ] {
        for field in ["path", "rewrite"] {
            let output = outcome(&routed(&format!("[{{host: a.com, {field}: \"{path}\"}}]")), None, &[]);
            assert!(output.contains(expected), "{output}");
        }
    }
}

#[test]
fn header_names_are_case_insensitive() {
    check(
        &routed("[{host: a.com, headers: {X-A: \"1\", x-a: \"2\"}}]"),
        expect![[r#"
        error[E0104]: `X-A` and `x-a` are the same header in a route of component `web`
         --> app.yaml:6:76
          |
        6 |     web: {source: ./hello.wasm, routes: [{host: a.com, headers: {X-A: "1", x-a: "2"}}]}
          |                                                                            ^^^ differs only in case
          = help: keep one of them
    "#]],
    );
}

#[test]
fn route_tls_is_off_or_references_secret() {
    check(
        &routed("[{host: a.com, tls: cert}, {host: b.com, tls: {}}, {host: c.com, tls: {secret: }}]"),
        expect![[r#"
            error[E0106]: `routes[0].tls` of component `web` is `cert`, and it must be off, auto or {secret: NAME}
             --> app.yaml:6:61
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, tls: cert}, {host: b.com, tls: {}}, {host: c.com, tls: {secret: }}]}
              |                                                             ^^^^ not an allowed value
              = help: write off, auto or {secret: NAME}

            error[E0105]: `routes[1].tls` of component `web` is empty
             --> app.yaml:6:87
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, tls: cert}, {host: b.com, tls: {}}, {host: c.com, tls: {secret: }}]}
              |                                                                                       ^^ no field set
              = help: write   tls: {secret: NAME}   or leave it out

            error[E0105]: `routes[2].tls` of component `web` is empty
             --> app.yaml:6:111
              |
            6 |     web: {source: ./hello.wasm, routes: [{host: a.com, tls: cert}, {host: b.com, tls: {}}, {host: c.com, tls: {secret: }}]}
              |                                                                                                               ^^^^^^^^^^ no field set
              = help: write   tls: {secret: NAME}   or leave it out
        "#]],
    );
}

#[test]
fn rejects_colliding_routes() {
    let text = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: hello}\nspec:\n  components:\n    \
                a: {source: ./a.wasm, routes: [{host: a.com, methods: [GET, post]}, {host: a.com, exact: true}]}\n    \
                b:\n      source: ./b.wasm\n      routes:\n        - host: b.com\n        - host: A.com\n          methods: [POST, GET]\n";
    check(
        text,
        expect![[r#"
        error[E0401]: `routes[1]` of component `b` matches the same requests as `routes[0]` of component `a`: a.com/
          --> app.yaml:11:17
           |
        11 |         - host: A.com
           |                 ^^^^^ the same host, path, methods and headers
           = help: give one of them another host or path
    "#]],
    );
}

#[test]
fn the_other_routes_of_a_host_with_tls_redirect_too() {
    let check = |second: &str, expected: Https| {
        let text = hello(&format!("{{source: ./hello.wasm, routes: [{{host: a.test, tls: {{secret: a}}}}, {{{second}}}]}}"));
        let documents = parse(&text, "app.yaml", &vars(&[])).expect("nothing is refused");
        let [Document::App(app)] = documents.as_slice() else { panic!("{text} is one app") };
        assert_eq!(app.routes().last().map(|(.., route)| route.https()), Some(expected), "{second}");
    };
    check("host: a.test, path: /api", Https::Redirect);
    check("host: a.test, path: /api, tls: {secret: a}", Https::Redirect);
    check("host: a.test, path: /api, https: both", Https::Both);
    check("host: a.test, path: /api, tls: off", Https::Both);
    check("host: a.test, path: /.well-known/acme-challenge", Https::Both);
    check("host: b.test", Https::Both);
}

#[test]
fn the_limit_of_routes_is_for_the_whole_app() {
    let component = |host: &str, count: usize| {
        let routes: String = (0..count).map(|number| format!("{{host: {host}{number}.test}}, ")).collect();
        format!("{{source: ./a.wasm, routes: [{routes}]}}")
    };
    for (count, is_refused) in [(128, false), (129, true)] {
        let output = outcome(&hello(&format!("{}\n    api: {}", component("a", 128), component("b", count))), None, &[]);
        assert_eq!(output.contains("has 257 routes, and the limit is 256"), is_refused);
    }
}
