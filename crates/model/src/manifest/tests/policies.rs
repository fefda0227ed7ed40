//! Policies of routes, `tls: auto` and the Cluster.

use super::*;

fn app(routes: &str) -> App {
    let text = routed(routes).replace("./hello.wasm", &format!("\"{}\"", crate::id::Digest::of(b"")));
    match parse(&text, "app.yaml", &vars(&[])).unwrap_or_else(|problems| panic!("{routes} is refused: {problems:?}")).pop() {
        Some(Document::App(app)) => app,
        other => panic!("{other:?} is no app"),
    }
}

/// The path of each problem of `text`, without `prefix`.
fn refused_fields(text: &str, prefix: &str) -> Vec<String> {
    let problems = parse(text, "app.yaml", &vars(&[])).err().map(|problems| problems.0).unwrap_or_default();
    assert!(problems.iter().all(|problem| !problem.help.is_empty() && problem.span.is_some()), "{problems:?}");
    problems.iter().map(|problem| problem.path.trim_start_matches(prefix).to_owned()).collect()
}

#[test]
fn policies_are_normalized_printed_and_read_again() {
    let app = app(r#"[{host: a.example, tls: auto, https: redirect, auth: {jwt: {issuer: "https://id.example/realm/", audience: 42}},
        rateLimit: {requests: 100, every: 1m, by: caller}, cors: {origins: ["HTTPS://Shop.example:443/", "capacitor://localhost"]},
        allowHeaders: [User_Id],
        responseHeaders: {X-Frame-Options: DENY, Server: "", Content-Encoding: br}, compress: true, hashBy: "cookie:cart", websocket: true},
        {host: www.a.example, tls: auto, redirect: "https://a.example", compress: false, websocket: false}]"#);
    let printed = to_yaml(&app);
    assert_eq!(parse(&printed, "app.yaml", &vars(&[])).expect("its own form"), [Document::App(app.clone())], "{printed}");
    assert_eq!(from_canonical(serde_json::to_value(&app).expect("JSON")).expect("canonical"), app);
    let routes = serde_json::to_value(&app.spec.components.values().next().expect("web").routes).expect("JSON");
    assert_eq!(routes[0]["cors"]["origins"], serde_json::json!(["https://shop.example", "capacitor://localhost"]));
    assert_eq!(routes[0]["responseHeaders"], serde_json::json!({"content-encoding": "br", "server": "", "x-frame-options": "DENY"}));
    assert_eq!([&routes[0]["tls"], &routes[0]["https"]], ["auto", "redirect"]);
    assert!(["compress", "websocket", "https"].iter().all(|field| routes[1].get(field).is_none()), "{routes}");
    let frozen = crate::frozen::freeze(&app).expect("a digest");
    assert!(frozen.acme_hosts().len() == 2 && frozen.spec.components[0].certificates.is_empty());
}

#[test]
fn a_route_with_parameters_has_no_neighbor_that_admits_others() {
    let guarded = "{host: a.example, path: '/:id/admin', parameters: true, auth: {apiKeys: {secret: admins}}}";
    for (neighbor, refused) in
        [("", 1), ("auth: {apiKeys: {secret: users}}", 1), ("auth: {apiKeys: {secret: admins}}", 0), ("redirect: 'https://b.example'", 0)]
    {
        assert_eq!(refused_fields(&routed(&format!("[{guarded}, {{host: a.example, {neighbor}}}]")), "").len(), refused, "{neighbor}");
    }
}

#[test]
fn refuses_policies_that_cannot_work() {
    for (fields, expected) in [
        ("auth: {}", "auth"),
        ("auth: {jwt: {issuer: 'http://id.example', audience: a}}", "auth.jwt.issuer"),
        ("auth: {jwt: {issuer: 'https://user@id.example', audience: a}}", "auth.jwt.issuer"),
        ("auth: {jwt: {issuer: 'https://id.example', audience: ''}}", "auth.jwt.audience"),
        ("auth: {apiKeys: {secret: a}, jwt: {issuer: 'https://id.example', audience: a}}", "auth.jwt"),
        ("rateLimit: {requests: 0}", "rateLimit.requests"),
        ("rateLimit: {requests: 1, every: 2d}", "rateLimit.every"),
        ("rateLimit: {requests: 1, by: caller}", "rateLimit.by"),
        ("hashBy: 'header:'", "hashBy"),
        ("allowHeaders: [User_Id, app.version, SCRIPT_NAME]", "allowHeaders[2]"),
        ("allowHeaders: [x_forwarded.for]", "allowHeaders[0]"),
        ("allowHeaders: [x-user]", "allowHeaders[0]"),
        ("allowHeaders: ['x_*']", "allowHeaders[0]"),
        ("allowHeaders: [x_tenant], rateLimit: {requests: 1, by: 'header:X-Tenant'}", "allowHeaders[0]"),
        ("allowHeaders: [x_tenant], hashBy: 'header:x_tenant'", "allowHeaders[0]"),
        ("allowHeaders: [x_role]}, {host: a.example, headers: {x-role: a}, auth: {apiKeys: {secret: a}}", "allowHeaders[0]"),
        ("cors: {origins: []}", "cors"),
        ("cors: {origins: ['*'], credentials: true}", "cors.origins[0]"),
        ("cors: {origins: [shop.example]}", "cors.origins[0]"),
        ("cors: {origins: ['https://shop.example/app']}", "cors.origins[0]"),
        ("responseHeaders: {x-a: \"1\\r\\nset-cookie: a=b\"}", "responseHeaders.x-a"),
        ("responseHeaders: {x-a: \"1\\n\"}", "responseHeaders.x-a"),
        ("responseHeaders: {content-encoding: brotli}", "responseHeaders.content-encoding"),
        ("responseHeaders: {content-length: 1}", "responseHeaders.content-length"),
        ("responseHeaders: {x-a: 1, X-A: 2}", "responseHeaders.X-A"),
        ("redirect: shop.example", "redirect"),
        ("redirect: //evil.example", "redirect"),
        ("redirect: \"https://b.example/\\r\\nx: y\"", "redirect"),
        ("redirect: /new", "redirect"),
        ("redirect: 'https://a.example'", "redirect"),
        ("redirect: 'https://b.example', auth: {apiKeys: {secret: a}}", "auth"),
        ("websocket: true, methods: [POST]", "methods"),
    ] {
        assert_eq!(
            refused_fields(&routed(&format!("[{{host: a.example, {fields}}}]")), "spec.components.web.routes[0]."),
            [expected],
            "{fields}"
        );
    }
    for host in ["*.a.example", "192.0.2.1", "[2001:db8::1]", "a_b.example"] {
        assert_eq!(
            refused_fields(&routed(&format!("[{{host: '{host}', tls: auto}}]")), "spec.components.web.routes[0]."),
            ["tls"],
            "{host}"
        );
    }
    app("[{host: a.example, exact: true, redirect: /new}, {host: a.example, path: /new-old, redirect: /new}]");
    assert!(!app("[{host: a.localhost, tls: auto}]").routes().any(|(.., route)| route.orders_certificate()));
}

#[test]
fn finds_routes_that_lose_their_auth() {
    let routes = |list: &str| app(&format!("[{}]", list.replace("KEY", "auth: {apiKeys: {secret: a}}").replace("HOST", "host: a.example")));
    let public = |route: &str| if route.contains("KEY") { route.to_owned() } else { route.replacen('{', "{auth: none, ", 1) };
    let written_out = |list: &str| routes(&list.split_inclusive("}, ").map(public).collect::<String>());
    let check = |before: &str, after: &str, expected: &[&str]| {
        let (before_app, after_app) = (written_out(before), written_out(after));
        let opened: Vec<&str> = after_app.routes_opened_since(&before_app).map(|(.., route)| route.path.as_str()).collect();
        assert_eq!(opened, expected, "{before} -> {after}");
    };
    let mixed = "{HOST}, {HOST, path: /admin, KEY}, {HOST, path: /admin/login}";
    check(mixed, mixed, &[]);
    check("{HOST}", "{HOST, KEY}", &[]);
    check("{HOST, KEY}", "{HOST}", &["/"]);
    check("{HOST, KEY}", "{host: b.example}", &[]);
    check("{HOST, KEY}", "{HOST, redirect: 'https://b.example'}", &[]);
    check("{HOST, KEY}", "{HOST, KEY}, {HOST, path: /health}", &["/health"]);
    check("{HOST, KEY}", "{HOST, KEY}, {HOST, methods: [GET]}", &["/"]);
    check("{HOST}, {HOST, path: /admin, KEY}", "{HOST}", &["/"]);
    check("{HOST}, {HOST, path: /admin, KEY}", "{HOST}, {HOST, path: /administer}, {HOST, path: /admin, KEY}", &[]);
    check("{HOST, path: /admin, KEY}", "{host: '*.example'}", &["/"]);
    check("{host: '*.example', path: /admin, KEY}", "{host: '*.example', path: /admin, KEY}, {HOST}", &["/"]);
    check("{HOST, KEY, methods: [GET, POST]}", "{HOST, KEY, methods: [GET, POST]}, {HOST, path: /a, methods: [GET, PUT]}", &["/a"]);
    check("{HOST, KEY, path: '/:id/keys', parameters: true}", "{HOST, path: /ada}", &["/ada"]);
    check("{HOST, KEY, path: /a/, exact: true}", "{HOST, path: /a}", &["/a"]);
    let beside = |own| crate::manifest::open_below_guards_of(&routes(own), &routes("{HOST, path: /admin, KEY}")).len();
    assert_eq!(["{HOST}", "{HOST, path: /admin/api}", "{HOST, path: /admin/api, auth: none}"].map(beside), [0, 1, 0]);
    let with_alias =
        |path: &str| routed(&format!("[{{host: a.example, path: {path}, auth: {{apiKeys: {{secret: a}}}}}}, {{host: www.a.example}}]"));
    routes("{HOST, KEY}, {host: www.a.example}");
    assert_eq!(refused_fields(&with_alias("/admin"), "spec.components.web."), ["routes[1]"]);
}

/// Release 0.5 reads `null` as a route without `auth`, so a mixed cluster accepts it.
#[test]
fn auth_none_is_null_in_the_canonical_form_and_survives_printing() {
    let public = app("[{host: a.example, auth: {apiKeys: {secret: a}}}, {host: a.example, path: /health, auth: none}]");
    let canonical = serde_json::json!(public);
    assert_eq!(canonical["spec"]["components"]["web"]["routes"][1].get("auth"), Some(&serde_json::Value::Null));
    assert_eq!(serde_json::from_value::<crate::app::App>(canonical).unwrap(), public);
    assert!(crate::manifest::to_yaml(&public).contains("auth: none"));
}

#[test]
fn the_other_routes_of_a_host_with_tls_redirect_unless_they_say_otherwise() {
    let others = "{host: a.example, path: /login}, {host: a.example, path: /old, https: both}, {host: a.example, path: /off, tls: off}";
    let secured = app(&format!("[{{host: a.example, tls: auto}}, {others}, {{host: b.example}}]"));
    assert_eq!(secured.routes().map(|(.., route)| route.is_tls_only()).collect::<Vec<_>>(), [true, true, false, false, false]);
    assert_eq!(crate::manifest::to_yaml(&secured).matches("https: both").count(), 2);
    assert!(app("[{host: a.localhost, tls: auto}, {host: a.localhost, path: /b}]").routes().all(|(.., route)| !route.is_tls_only()));
    let wildcard = app("[{host: '*.a.example', https: redirect}, {host: b.a.example}, {host: c.b.a.example}, {host: a.example}]");
    assert_eq!(wildcard.routes().map(|(.., route)| route.is_tls_only()).collect::<Vec<_>>(), [true, true, false, false]);
}

#[test]
fn the_path_of_a_middleware_is_not_open_on_another_host() {
    for (login, web, is_refused) in [
        ("{host: a.test, path: /admin}", "{host: a.test}, {host: b.test}", true),
        ("{host: a.localhost, path: /admin}", "{host: b.test}", true),
        ("{host: a.test, path: /admin}", "{host: b.test, path: /admin/users}", true),
        ("{host: '*.a.test'}", "{host: b.a.test}", true),
        ("{host: a.test, path: /admin}", "{host: a.test}, {host: a.test, path: /admin/public}", false),
        ("{host: a.test, path: /admin}", "{host: b.test, auth: none}, {host: c.test, path: /api}", false),
        ("{host: a.test, path: /admin}, {host: b.test, path: /admin}", "{host: a.test}, {host: b.test}", false),
        ("{host: a.test}", "{host: b.test}", false),
    ] {
        let components =
            format!("login: {{source: ./login.wasm, next: web, routes: [{login}]}}, web: {{source: ./web.wasm, routes: [{web}]}}");
        let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{{components}}}}}}}");
        let problems = parse(&text, "app.yaml", &vars(&[])).err().map(|problems| problems.0).unwrap_or_default();
        let named: Vec<bool> = problems.iter().map(|problem| problem.message.contains("passes a middleware")).collect();
        assert_eq!(named, Vec::from_iter(is_refused.then_some(true)), "{login} and {web}: {problems:?}");
    }
}

#[test]
fn reads_and_checks_the_cluster() {
    let cluster = |name: &str, spec: &str| format!("apiVersion: shoal.dev/v1\nkind: Cluster\nmetadata: {{name: {name}}}\nspec: {spec}\n");
    let spec = "{acme: {email: ops@shop.example, directory: 'https://ca.example/dir'}, trustedProxies: [10.0.0.0/8, '::1']}";
    let whole = canonical_bytes(&cluster("cluster", spec));
    assert_eq!(canonical_bytes(&outcome(&cluster("cluster", spec), None, &[])), whole);
    assert!(
        whole.contains(r#""trustedProxies":["10.0.0.0/8","::1"]"#) && canonical_bytes(&cluster("cluster", "{}")).contains(r#""spec":{}"#)
    );
    for (name, spec, expected) in [
        ("main", "{}", "metadata.name"),
        ("cluster", "{acme: {directory: 'http://ca.example/dir'}}", "spec.acme.directory"),
        ("cluster", "{acme: {email: 'a@b.example, c@d.example'}}", "spec.acme.email"),
        ("cluster", "{trustedProxies: [10.0.0.0/8, proxy.example]}", "spec.trustedProxies[1]"),
    ] {
        assert_eq!(refused_fields(&cluster(name, spec), ""), [expected], "{spec}");
    }
}
