//! `next` and `uses`.

use super::*;

#[test]
fn chains_and_dependencies_that_cannot_work_are_refused() {
    let eight: String = (0..8).map(|number| format!("'acme:p{number}': ./b.wasm, ")).collect();
    let store = "links: {store: {data: {to: data, bucket: values}}}";
    for (fields, is_refused, expected) in [
        ("next: api", false, "api"),
        ("next: apo", true, "did you mean `api`?"),
        ("next: web", true, "would get its own requests again"),
        ("next: api, links: {http: {next: {to: api}}}", true, "a link called `next`"),
        ("next: api, routes: [{host: a.localhost, websocket: true}]", true, "give this route to `api`"),
        ("uses: {'acme:geo': ./b.wasm}", false, "./b.wasm"),
        ("uses: {'acme:geo/tiles': {source: ./b.wasm, export: 'other:map/tiles', inherit: [env]}}", false, "other:map/tiles"),
        ("uses: {'acme:geo': {source: ./b.wasm, export: 'other:map/tiles'}}", true, "is a whole package"),
        ("uses: {'acme geo': ./b.wasm}", true, "is not a WIT name"),
        ("uses: {'acme:geo': {source: ./b.wasm, inherit: [network]}}", true, "egress"),
        (&format!("uses: {{{eight}}}"), true, "has 8 dependencies"),
        (&format!("{store}, uses: {{'acme:geo': {{source: ./b.wasm, inherit: [egress]}}}}"), true, "inherit `stores` too"),
        (&format!("{store}, uses: {{'acme:geo': {{source: ./b.wasm, inherit: [egress, stores]}}}}"), false, "stores"),
    ] {
        let output = outcome(&hello(&format!("{{source: ./a.wasm, {fields}}}\n    api: {{source: ./a.wasm}}")), None, &[]);
        assert_eq!(output.matches("error[").count(), usize::from(is_refused), "{output}");
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn a_route_is_bypassing_if_its_requests_no_longer_pass_a_middleware() {
    let app = |web: &str, others: &str| {
        let text = hello(&format!("{{source: ./a.wasm, routes: [{web}]}}\n    {others}"));
        let Document::App(app) = parse(&text, "", &vars(&[])).unwrap().remove(0) else { panic!("an app") };
        app
    };
    let front = |name: &str| format!("{name}: {{source: ./b.wasm, routes: [{{host: a.test}}], next: web}}");
    let before = app("{host: open.test}", &front("login"));
    for (web, others, expected) in [
        ("{host: open.test}", front("login"), ""),
        ("", front("renamed"), ""),
        ("", front("login").replace("b.wasm", "newer.wasm"), ""),
        ("", front("guests").replace("next:", "env: {USER: guest}, next:"), "a.test/"),
        ("", front("compress").replace("b.wasm", "other.wasm"), "a.test/"),
        ("{host: open.test}", String::new(), ""),
        ("{host: a.test}", String::new(), "a.test/"),
        ("{host: b.test}", String::new(), "b.test/"),
        ("{host: a.test, path: /assets}", front("login"), "a.test/assets"),
    ] {
        let after = app(web, &others);
        let found: String = after.routes_bypassing_since(&before).map(|route| format!("{}{}", route.host, route.path)).collect();
        assert_eq!(found, expected, "{web} {others}");
    }
    let two = app("", &format!("{}\n    admin: {{source: ./b.wasm, routes: [{{host: a.test, path: /admin}}], next: web}}", front("login")));
    assert_eq!(app("", &front("login")).routes_bypassing_since(&two).count(), 1);
    for (login, expected) in [(front("login"), 0), (front("login").replace("next:", "env: {USER: guest}, next:"), 1)] {
        let mut other = app("", &login);
        other.metadata.name = "other".parse().unwrap();
        assert_eq!(other.routes_bypassing_since(&before).count(), expected, "{login}");
    }
}

#[test]
fn a_middleware_has_the_upload_limits_of_the_upstream_behind_it() {
    let upstream = "{upstream: {targets: ['http://127.0.0.1:3000']}}";
    for (fields, behind, expected) in [
        ("", upstream, [3_600_000, 30_000, 1 << 30]),
        ("resources: {timeout: 5s}", upstream, [5_000, 30_000, 1 << 30]),
        ("", "{source: ./b.wasm}", [30_000, 30_000, 10 << 20]),
    ] {
        let text = hello(&format!("{{source: ./a.wasm, routes: [{{host: a.test}}], next: api, {fields}}}\n    api: {behind}"));
        let Document::App(app) = parse(&text, "", &vars(&[])).unwrap().remove(0) else { panic!("an app") };
        let [web, api] = ["web", "api"].map(|name| &app.spec.components[name]);
        assert_eq!([app.effective_timeout(web).0, app.effective_timeout(api).0, web.routes[0].max_body.0], expected, "{text}");
    }
}
