//! Precedence as a table of requests, and compared with a naive matcher.

use std::cmp::Reverse;

use proptest::prelude::*;

use super::{builder::TableBuilder, *};

pub(crate) fn rule(component: &str, route: &str) -> RouteRule {
    let mut words = route.split_whitespace();
    let (host, path) = words.next().and_then(|target| target.split_once('/')).expect("a test route starts with host/path");
    let mut rule = RouteRule {
        https: model::app::Https::Both,
        privacy: Default::default(),
        policy: None,
        site: None,
        is_upstream: false,
        listens: false,
        behind: None,
        targets: Vec::new(),
        component: component.parse().expect("a valid id"),
        revision: RevisionNumber(1),
        host: host.to_owned(),
        path: format!("/{path}"),
        exact: false,
        parameters: path.contains(':'),
        methods: Vec::new(),
        headers: Vec::new(),
        rewrite: None,
        timeout: Duration::from_secs(30),
        idle_timeout: Duration::from_secs(300),
        max_body_bytes: 10,
    };
    for word in words {
        match word.split_once('=') {
            None if word == "exact" => rule.exact = true,
            Some(("methods", methods)) => rule.methods = methods.split(',').map(str::to_owned).collect(),
            Some(("rewrite", to)) => rule.rewrite = Some(to.to_owned()),
            Some((name, value)) => rule.headers.push((name.to_owned(), value.to_owned())),
            None => panic!("{word}?"),
        }
    }
    rule
}

fn table(routes: &[(&str, &str)]) -> Arc<RoutingTable> {
    let mut builder = TableBuilder::new();
    for (component, route) in routes {
        builder.route(rule(component, route)).expect("a valid route");
    }
    builder.build()
}

/// `METHOD host/path name=value …` → component and rewritten path, `405 allow`, or `404`.
fn ask(table: &RoutingTable, request: &str) -> String {
    let mut words = request.split_whitespace();
    let method: Method = words.next().and_then(|method| method.parse().ok()).expect("a test request has a method");
    let (host, path) = words.next().and_then(|target| target.split_once('/')).expect("a test request has a target");
    let header = |word: &str| {
        let (name, value) = word.split_once('=').expect("a header");
        (name.parse::<HeaderName>().expect("a name"), value.parse::<HeaderValue>().expect("a value"))
    };
    let headers: HeaderMap = words.map(header).collect();
    let path = format!("/{path}");
    match table.find(RouteQuery { host, path: &path, method: &method, headers: &headers, hidden: None }) {
        RouteMatch::Route(route) => match route.rewritten(&path) {
            Some(path) => format!("{} {path}", route.rule.component),
            None => route.rule.component.to_string(),
        },
        RouteMatch::MethodNotAllowed(methods) => format!("405 {methods:?}"),
        RouteMatch::NotFound => "404".to_owned(),
    }
}

fn check(routes: &[(&str, &str)], requests: &[(&str, &str)]) {
    let table = table(routes);
    for (request, expected) in requests {
        assert_eq!(ask(&table, request), *expected, "{request}");
    }
}

#[test]
fn exact_host_beats_longest_wildcard_beats_any() {
    check(
        &[("a/any", "*/"), ("a/wide", "*.com/"), ("a/wild", "*.example.com/"), ("a/exact", "api.example.com/v1")],
        &[
            ("GET api.example.com/v1/x", "a/exact"),
            ("GET api.example.com/", "a/wild"),
            ("GET deep.api.example.com/", "a/wild"),
            ("GET example.com/", "a/wide"),
            ("GET com/", "a/any"),
            ("GET /", "a/any"),
        ],
    );
}

#[test]
fn prefixes_match_whole_elements_longest_first() {
    check(
        &[("a/root", "h/"), ("a/v1", "h/v1"), ("a/deep", "h/v1/drones/"), ("a/exact", "h/v1/drones exact")],
        &[
            ("GET h/", "a/root"),
            ("GET h/v10", "a/root"),
            ("GET h/v1", "a/v1"),
            ("GET h/v1/", "a/v1"),
            ("GET h/v1/drone", "a/v1"),
            ("GET h/v1/drones", "a/exact"),
            ("GET h/v1/drones/", "a/deep"),
            ("GET h/v1/drones/7/track", "a/deep"),
            ("GET other/", "404"),
        ],
    );
}

#[test]
fn a_wrong_method_is_405_and_a_missing_header_is_skipped() {
    check(
        &[
            ("a/web", "h/"),
            ("a/read", "h/v1 methods=GET,HEAD"),
            ("a/write", "h/v1 methods=POST"),
            ("a/any", "h/v2"),
            ("a/get", "h/v2 methods=GET"),
            ("a/canary", "h/v1 methods=GET x-canary=1"),
            ("a/blue", "h/v1 methods=GET x-canary=1 x-blue=yes"),
            ("a/only", "h/v3 x-only=1"),
            ("a/page", "h/v4 methods=GET"),
            ("a/glance", "h/v4 methods=HEAD"),
        ],
        &[
            ("GET h/v1/x", "a/read"),
            ("POST h/v1/x", "a/write"),
            ("DELETE h/v1/x", "405 [GET, HEAD, POST]"),
            ("DELETE h/x", "a/web"),
            ("GET h/v2", "a/get"),
            ("HEAD h/v2", "a/get"),
            ("PUT h/v2", "a/any"),
            ("GET h/v1 x-canary=1", "a/canary"),
            ("GET h/v1 x-canary=2", "a/read"),
            ("GET h/v1 x-canary=1 x-blue=yes", "a/blue"),
            ("GET h/v3", "a/web"),
            ("GET h/v3 x-only=1", "a/only"),
            ("HEAD h/v1 x-canary=1", "a/canary"),
            ("GET h/v4", "a/page"),
            ("HEAD h/v4", "a/glance"),
            ("PUT h/v4", "405 [GET, HEAD]"),
        ],
    );
}

#[test]
fn rewrites_replace_the_matched_part() {
    check(
        &[
            ("a/api", "h/v1 rewrite=/api"),
            ("a/strip", "h/strip rewrite=/"),
            ("a/page", "h/page exact rewrite=/index.html"),
            ("a/deep", "h/d/ rewrite=/x/"),
        ],
        &[
            ("GET h/v1", "a/api /api"),
            ("GET h/v1/", "a/api /api/"),
            ("GET h/v1/a/b", "a/api /api/a/b"),
            ("GET h/strip", "a/strip /"),
            ("GET h/strip/a", "a/strip /a"),
            ("GET h/page", "a/page /index.html"),
            ("GET h/d", "a/deep /x/"),
            ("GET h/d/a", "a/deep /x/a"),
        ],
    );
}

/// Goal: the part of a path after the match reaches the component as sent, in any spelling of the matched part.
#[test]
fn rewrites_keep_the_rest_of_the_path_as_sent() {
    let table = table(&[("a/root", "r/ rewrite=/all"), ("a/strip", "h/strip rewrite=/"), ("a/deep", "h/v1/x rewrite=/api/")]);
    let check = |host: &str, sent: &str, expected: &str| {
        let path = model::routing::path::normal(sent).expect("a path");
        let RouteMatch::Route(route) =
            table.find(RouteQuery { host, path: &path, method: &Method::GET, headers: &HeaderMap::new(), hidden: None })
        else {
            panic!("no route for {sent}")
        };
        assert_eq!(route.rewritten(sent).as_deref(), Some(expected), "{sent}");
    };
    check("r", "//a", "/all//a");
    check("h", "/strip/https://img.example/a%2fb", "/https://img.example/a%2fb");
    check("h", "/strip//a", "//a");
    check("h", "//strip", "/");
    check("h", "/strip//", "//");
    check("h", "/v1//x", "/api/");
    check("h", "//%761///x//%7Ey/", "/api//%7Ey/");
}

#[test]
fn rejects_invalid_route_rules() {
    let refused = |route: &str| TableBuilder::new().route(rule("a/b", route)).expect_err(route).to_string();
    assert_eq!(refused("h/a/../b"), "route of `a/b`: `/a/../b` is not a path in its normal form");
    assert_eq!(refused("h/a rewrite=b"), "route of `a/b`: `b` is not a path in its normal form");
    assert_eq!(refused("h/a?b"), "route of `a/b`: `/a?b` is not a path in its normal form");
    assert_eq!(refused("*.*.h/"), "route of `a/b`: `*.*.h` is not a host, `*.suffix` or `*`");
    assert_eq!(refused("h/ methods=G(T"), "route of `a/b`: `G(T` is not a method");
    assert_eq!(refused("h/ x(y=1"), "route of `a/b`: `x(y` is not a header to match on");
}

/// Otherwise apply would accept a route that the table then drops.
#[test]
fn accepts_every_path_of_a_valid_manifest() {
    let mut taken = 0;
    for path in (0..128_u8).flat_map(|byte| [format!("/{}", char::from(byte)), format!("/%{byte:02x}"), format!("/%{byte:02X}")]) {
        let route = serde_json::json!({"host": "h", "path": path});
        let manifest = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: a}}\nspec: {{components: {{b: {{source: ./b, routes: [{route}]}}}}}}\n"
        );
        if model::manifest::parse(&manifest, "app.yaml", &Default::default()).is_ok() {
            TableBuilder::new().route(RouteRule { path, ..rule("a/b", "h/") }).expect("it can be asked for");
            taken += 1;
        }
    }
    assert!(taken > 64, "most of what is visible: {taken}");
}

/// Collects every matching rule and chooses the best by the documented precedence.
fn naive(rules: &[RouteRule], ask: RouteQuery<'_>) -> String {
    let host_rank = |rule: &RouteRule| match rule.host.strip_prefix("*.") {
        _ if rule.host == ask.host => Some(usize::MAX),
        _ if rule.host == "*" => Some(0),
        Some(suffix) if ask.host.ends_with(&format!(".{suffix}")) => Some(suffix.len()),
        _ => None,
    };
    let path_rank = |rule: &RouteRule| {
        let prefix = rule.path.trim_end_matches('/');
        let under = ask.path == prefix || ask.path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/'));
        match rule.exact {
            true => (ask.path == rule.path).then_some((true, usize::MAX)),
            false => under.then_some((false, prefix.len())),
        }
    };
    let headers = |rule: &RouteRule| rule.headers.iter().all(|(name, value)| ask.headers.get(name).is_some_and(|given| given == value));
    let mut found: Vec<_> =
        rules.iter().filter(|rule| headers(rule)).filter_map(|rule| Some(((host_rank(rule)?, path_rank(rule)?), rule))).collect();
    found.sort_by_key(|(rank, rule)| (Reverse(*rank), Reverse((!rule.methods.is_empty(), rule.headers.len()))));
    let Some(best) = found.first().map(|(rank, _)| *rank) else { return "404".to_owned() };
    let level: Vec<_> = found.into_iter().filter(|(rank, _)| *rank == best).map(|(_, rule)| rule).collect();
    let expected = if ask.method == Method::HEAD { "GET" } else { ask.method.as_str() };
    let takes = |rule: &&&RouteRule| rule.methods.is_empty() || rule.methods.iter().any(|method| method == expected);
    level.iter().find(takes).map_or_else(|| "405".to_owned(), |rule| rule.component.to_string())
}

fn any_rule() -> impl Strategy<Value = RouteRule> {
    let host = prop::sample::select(vec!["*", "a.b", "b", "*.b", "*.a.b", "c.a.b"]);
    let path = prop::sample::select(vec!["/", "/x", "/x/", "/x/y", "/x/y/z", "/xy", "/x/yz"]);
    let methods = prop::sample::select(vec!["", "GET", "POST", "GET POST"]);
    let headers = prop::sample::select(vec!["", "k=1", "l=1", "k=1 l=1"]);
    (host, path, any::<bool>(), methods, headers).prop_map(|(host, path, exact, methods, headers)| {
        let mut rule = rule("a/b", &format!("{host}{path} {headers}"));
        rule.exact = exact;
        rule.methods = methods.split_whitespace().map(str::to_owned).collect();
        rule
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]
    #[test]
    fn answers_as_the_simple_matcher_does(
        rules in prop::collection::vec(any_rule(), 0..12),
        host in prop::sample::select(vec!["", "b", "a.b", "c.a.b", "d.c.a.b", "z.b", "z"]),
        path in "(/(x|y|z|xy|yz)){0,4}/?",
        method in prop::sample::select(vec![Method::GET, Method::HEAD, Method::POST]),
        given in prop::sample::select(vec!["", "k", "l", "kl"]),
    ) {
        let mut builder = TableBuilder::new();
        let mut kept: Vec<RouteRule> = Vec::new();
        for (number, mut rule) in rules.into_iter().enumerate() {
            rule.component = format!("a/c{number}").parse().expect("a valid id");
            // `/x` and `/x/` are one prefix: a conflict that apply refuses.
            let key = |rule: &RouteRule| {
                let path = if rule.exact { rule.path.as_str() } else { rule.path.trim_end_matches('/') };
                (rule.host.clone(), path.to_owned(), rule.exact)
            };
            let collides = kept.iter().any(|other| {
                key(other) == key(&rule)
                    && other.methods.is_empty() == rule.methods.is_empty()
                    && other.headers.len() == rule.headers.len()
            });
            if !collides {
                builder.route(rule.clone()).expect("a valid route");
                kept.push(rule);
            }
        }
        let table = builder.build();
        let path = if path.is_empty() { "/" } else { &path };
        let mut headers = HeaderMap::new();
        for name in given.chars() {
            headers.insert(HeaderName::from_bytes(name.to_string().as_bytes()).expect("a name"), HeaderValue::from_static("1"));
        }
        let ask = RouteQuery { host, path, method: &method, headers: &headers, hidden: None };
        let answer = match table.find(ask) {
            RouteMatch::Route(route) => route.rule.component.to_string(),
            RouteMatch::MethodNotAllowed(_) => "405".to_owned(),
            RouteMatch::NotFound => "404".to_owned(),
        };
        prop_assert_eq!(answer, naive(&kept, ask));
    }
}

proptest! {
    #[test]
    fn parameters_match_as_in_spin(routes in proptest::collection::btree_set("(/(a|b|:x)){0,3}(/\\.\\.\\.)?", 1..8), path in "(/[abc]){1,4}") {
        let mut builder = TableBuilder::new();
        for (index, route) in routes.iter().enumerate() {
            let (prefix, has_wildcard) = model::spin::without_wildcard(route);
            let text = format!("a.test/{} {}", prefix.trim_start_matches('/'), if has_wildcard { "" } else { "exact" });
            builder.route(rule(&format!("a/c{index}"), &text)).expect("a valid route");
        }
        let best = model::spin::best_match(routes.iter(), &path).and_then(|found| routes.iter().position(|route| route == found.route));
        prop_assert_eq!(ask(&builder.build(), &format!("GET a.test{path}")), best.map_or("404".to_owned(), |index| format!("a/c{index}")));
    }
}

#[test]
fn a_parameter_takes_no_request_that_a_more_specific_path_refuses() {
    let routes = [("a/admin", "a.test/admin methods=PUT"), ("a/page", "a.test/:page"), ("a/rest", "a.test/ methods=PUT")];
    check(&routes, &[("POST a.test/admin", "405 [PUT]"), ("POST a.test/other", "a/page")]);
}

#[test]
fn a_response_varies_by_the_headers_of_the_routes_that_compete_for_its_request() {
    let table = table(&[("a/b", "h/"), ("c/d", "h/api v=2"), ("a/b", "h/api/x t=1"), ("a/b", "h/api/own"), ("a/b", "h/ methods=PUT w=1")]);
    for (path, expected) in [("/", None), ("/api", Some("v")), ("/api/x", Some("t, v")), ("/api/own", None)] {
        for headers in [HeaderMap::new(), HeaderMap::from_iter([(HeaderName::from_static("v"), HeaderValue::from(2))])] {
            let query = RouteQuery { host: "h", path, method: &Method::GET, headers: &headers, hidden: None };
            let RouteMatch::Route(route) = table.find(query) else { panic!("{path} has a route") };
            assert_eq!(table.vary(route, query), expected.map(HeaderValue::from_static), "{path} {headers:?}");
        }
    }
}
