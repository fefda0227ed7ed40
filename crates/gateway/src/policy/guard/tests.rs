//! Routes, and the guard that each request gets: `open`, the name of a Secret, or `400`.

use http::HeaderMap;
use model::{
    id::{Digest, Index},
    release::ReleaseRule,
    rollout::{RolloutSpec, Split},
    routing::route::SiteFacts,
};

use super::*;
use crate::{Credentials, TableBuilder, table::tests::rule};

/// Beside the words of the table tests, a route has `auth=SECRET`, `redirect=PATH`, `to=COMPONENT`, `next=NAME`,
/// `site=NAME`, `kind=upstream` and `revision=2`.
fn table(routes: &[&str]) -> Arc<RoutingTable> {
    let mut builder = TableBuilder::new();
    for route in routes {
        let mut rule = rule("a/web", &if route.starts_with('/') { format!("h.test{route}") } else { (*route).to_owned() });
        let policy = |spec| Policy::new(&serde_json::from_value(spec).unwrap(), route, Credentials::Missing);
        for (name, value) in std::mem::take(&mut rule.headers) {
            match name.as_str() {
                "auth" => rule.policy = policy(serde_json::json!({"auth": {"apiKeys": {"secret": value}}})),
                "redirect" => rule.policy = policy(serde_json::json!({"redirect": value})),
                "kind" => (rule.is_upstream, rule.targets) = (true, vec![value]),
                "to" => rule.component = value.parse().unwrap(),
                "next" => rule.behind = Some(value.parse().unwrap()),
                "site" => rule.site = Some(SiteFacts { digest: Digest::of(value.as_bytes()), is_packed: true, fallback: None }),
                "revision" => {
                    let (old, new, gate, split) = (RevisionNumber(1), RevisionNumber(2), RolloutSpec::usual().gate, Split::Trial);
                    let release = ReleaseRule {
                        id: Index(1),
                        new,
                        old,
                        split,
                        gate,
                        falls_back: true,
                        serves_alone: false,
                        preview: None,
                        same_triggers: Vec::new(),
                        same_volumes: Vec::new(),
                    };
                    builder.release(&rule.component.app, release);
                    rule.revision = new;
                }
                _ => rule.headers.push((name, value)),
            }
        }
        builder.route(rule).unwrap();
    }
    builder.build()
}

/// A request is a path, or `METHOD:PATH`. The method `SOCKET` is an event of a WebSocket. `POST>PUT` has an override.
fn judge<T>(table: &RoutingTable, request: &str, decide: impl FnOnce(&Route, Access<'_>) -> T) -> T {
    let (method, sent_path) = if request.starts_with('/') { ("GET", request) } else { request.split_once(':').unwrap() };
    let overrides: Vec<Method> = method.split('>').skip(1).map(|name| name.parse().unwrap()).collect();
    let method = method.split('>').next().unwrap();
    let (is_socket, path, headers) = (method == "SOCKET", model::routing::path::normal(sent_path).unwrap(), HeaderMap::new());
    let method = if is_socket { Method::GET } else { method.parse().unwrap() };
    let query = RouteQuery { host: "h.test", path: &path, method: &method, headers: &headers, hidden: None };
    let RouteMatch::Route(route) = table.find(query) else { panic!("{request} has no route") };
    let access = Access { query, sent_path, is_socket, overrides: &[] };
    decide(through_middleware(table, route, access), Access { overrides: &overrides, ..access })
}

#[track_caller]
fn check(routes: &[&str], expected: &[(&str, &str)]) {
    let table = table(routes);
    for (verdict, requests) in expected {
        for request in requests.split(' ') {
            let found = judge(&table, request, |route, access| match required(&table, route, access) {
                Ok(Some(guard)) => guard.spec.auth.clone().unwrap().api_keys.unwrap().secret.to_string(),
                Ok(None) if route.rule.behind.is_some() => route.rule.component.component.to_string(),
                Ok(None) => "open".to_owned(),
                Err(_) => "400".to_owned(),
            });
            assert_eq!(found, *verdict, "{request} with {routes:?}");
        }
    }
}

#[test]
fn a_guard_applies_to_every_reading_of_its_path_and_to_no_other_path() {
    check(
        &["/", "/admin auth=staff", "/me exact auth=staff", "/Keys auth=staff", "/users/:id/edit auth=staff"],
        &[
            ("staff", "/admin /ADMIN/keys /%41dmin //x/admin /\\x\\admin /admin;x /admin%0A /me/ /ME// /keys /USERS/7/edit"),
            ("open", "/ /Administrators /admin.html /x/admin /me/x /users/7 /admin%252Fx /proxy/https://a.test/%2F%2Fb;c%20d"),
            ("400", "/admin%2Fkeys /admin\\keys"),
        ],
    );
}

#[test]
fn an_open_route_exempts_only_the_readings_that_it_wins() {
    check(
        &["/", "/admin auth=staff", "/admin/public", "/admin/old redirect=/new", "/admin/docs rewrite=/docs", "/admin/ui to=a/ui"],
        &[
            ("open", "/admin/public /admin/public//A%2Fb;c /ADMIN/public /admin/docs/x /admin/ui/x"),
            ("staff", "/admin/PUBLIC /admin/%70ublic /admin//public //admin//public /ADMIN/old /ADMIN/docs /ADMIN/ui"),
        ],
    );
    check(&["/admin auth=staff", "/Admin"], &[("staff", "/Admin")]);
    check(&["/ auth=staff", "/caf%C3%A9", "/health exact"], &[("open", "/caf%C3%A9/x /health"), ("staff", "/health/ //health")]);
}

#[test]
fn readings_that_reach_different_guards_are_refused() {
    check(
        &["/ auth=users", "/admin auth=staff", "/shop auth=users"],
        &[("400", "/ADMIN /%61dmin //x/admin"), ("staff", "/admin/A//b%2Fc"), ("users", "/SHOP /Administrators")],
    );
}

#[test]
fn a_guard_applies_to_every_reading_of_its_methods() {
    check(
        &["/", "/ methods=POST auth=staff", "/report methods=GET auth=staff", "/chat methods=GET"],
        &[("staff", "post:/notes PoSt:/a%20b head:/REPORT DELETE:/REPORT SOCKET:/notes"), ("open", "/notes get:/notes SOCKET:/chat")],
    );
    check(&["/feed methods=GET", "/feed methods=POST to=a/ingest auth=staff"], &[("open", "SOCKET:/feed")]);
    check(&["/ auth=users", "/ methods=POST auth=staff"], &[("400", "post:/ SOCKET:/"), ("users", "PUT:/")]);
}

#[test]
fn a_rewritten_path_is_read_as_the_program_receives_it() {
    check(
        &["/api rewrite=/", "/api/admin rewrite=/admin auth=staff", "/keys auth=staff", "/key rewrite=/keys/public exact"],
        &[("staff", "/api/ADMIN /api//x/admin /%61pi/Admin /api/keys"), ("open", "/api/x /api/api/admin /key")],
    );
    check(&["/public rewrite=/", "/private rewrite=/ auth=users"], &[("open", "/public/x"), ("users", "/private/x")]);
    check(&["/ auth=users", "/partner rewrite=/orders auth=staff"], &[("400", "/orders"), ("staff", "/partner")]);
    check(&["/orders auth=users", "/partner rewrite=/orders auth=staff"], &[("users", "/orders"), ("staff", "/partner")]);
    check(&["/", "/hook rewrite=/notes methods=POST auth=staff"], &[("open", "/notes"), ("staff", "POST:/notes")]);
    check(&["/v1 rewrite=/ auth=users", "/admin auth=staff"], &[("400", "/v1/admin"), ("users", "/v1/x")]);
    check(&["/", "/partner rewrite=/ methods=GET,POST auth=staff"], &[("open", "/x POST:/x")]);
    check(&["/v1 rewrite=/", "/ methods=POST auth=staff"], &[("open", "/v1/x"), ("staff", "POST:/v1/x")]);
    check(&["/docs rewrite=/ to=a/docs", "/admin auth=staff"], &[("open", "/docs/admin")]);
}

#[test]
fn guards_of_other_hosts_apps_and_headers_do_not_apply() {
    for guard in ["other.test/admin auth=staff", "*.test/admin auth=staff", "/admin to=b/web auth=staff", "/admin v=2 auth=staff"] {
        check(&["/", guard], &[("open", "/ADMIN /admin%2Fkeys")]);
    }
    check(&["*.test/", "/admin auth=staff"], &[("staff", "/ADMIN")]);
}

#[test]
fn a_guard_of_a_release_applies_to_the_readings_in_the_other_revision() {
    check(&["/", "/ revision=2", "/admin revision=2 auth=staff"], &[("staff", "/admin /ADMIN"), ("open", "/x")]);
    check(&["/", "/admin revision=2 auth=staff"], &[("staff", "/admin /ADMIN"), ("open", "/x")]);
    check(&["/ auth=users", "/ revision=2 auth=staff"], &[("users", "/X")]);
}

#[test]
fn a_path_with_too_many_readings_is_refused_only_beside_a_guard() {
    let path = "//a//b\\c//d//e%2Ff%5Cg//h%20;i";
    check(&["/", "/admin auth=staff"], &[("400", path)]);
    check(&["/", "other.test/ auth=staff"], &[("open", path)]);
}

#[test]
fn a_file_of_a_site_has_one_guard_under_all_of_its_paths() {
    for guard in ["/team/ exact", "/team/index.html", "/team/index", "/team"] {
        check(
            &[
                "/ site=one",
                &format!("{guard} site=one auth=staff"),
                "/copy rewrite=/ to=a/copy site=one",
                "/two rewrite=/ to=a/two site=two",
            ],
            &[("staff", "/team/ /team/index /team/index.html /copy/team/index"), ("open", "/ /teams /two/team/")],
        );
    }
    check(&["/ site=one", "/team/index.html site=one auth=staff"], &[("open", "/team/logo.png /team/reindex")]);
    check(&["/ site=one", "/api to=a/api auth=staff"], &[("open", "/api.html /API/")]);
    check(&["/ site=one auth=staff", "/login site=one", "/caf%C3%A9 site=one"], &[("open", "/login /caf%c3%a9")]);
}

#[test]
fn a_guarded_file_does_not_answer_for_a_missing_file() {
    let table = table(&["/ site=one", "/docs site=one", "/app site=one auth=staff", "/app/login site=one"]);
    for (request, file, expected) in [
        ("/x", "/app/index.html", Some("/")),
        ("/docs/x", "/app/index.html", Some("/")),
        ("/app/login/x", "/app/index.html", Some("/app/login")),
        ("/app/x", "/app/index.html", None),
        ("/x", "/index.html", None),
    ] {
        judge(&table, request, |route, access| {
            assert_eq!(withheld_scope(&table, route, access, route.guard(), file), expected, "{request}")
        });
    }
}

#[test]
fn an_upstream_has_the_readings_of_rails_and_servlets_also_after_the_guarded_path_has_moved() {
    for place in ["kind=upstream", "to=a/new", "to=a/new rewrite=/", "to=a/new revision=2", "to=b/new", "to=b/new revision=2"] {
        check(
            &["/ kind=upstream", &format!("/api/admin {place} auth=staff")],
            &[
                ("staff", "/api/admin.json /api/admin.a.b/ /api;x/admin/keys /;x/api/admin /api/;/%61dmin.json;v=1"),
                ("open", "/api/administrators.json /api/admin.d/x /api.json /api;jsessionid=1/x /x/a..;b"),
                ("400", "/x/..;/api/admin /api/.;x/admin /x/%2e%2e;/api/admin"),
            ],
        );
    }
    let routes = ["/ kind=upstream auth=staff", "/robots.txt kind=upstream", "/assets kind=upstream"];
    check(&routes, &[("open", "/robots.txt /assets/app.min.js /assets/.a")]);
    check(&["/v1 rewrite=/ kind=upstream", "/admin kind=upstream to=a/admin auth=staff"], &[("staff", "/v1/admin")]);
    check(&["/public kind=upstream"], &[("400", "/public/..;/x")]);
    check(&["/", "/old kind=upstream to=a/old", "/api/admin auth=staff"], &[("open", "/api/admin.json /api;x/admin /x/..;/y")]);
}

#[test]
fn a_script_is_removed_from_routes_as_from_requests() {
    let (open, closed) = ("/ kind=upstream", "/ kind=upstream auth=users");
    for (guard, guarded, public) in [
        ("/index.php/admin", "/admin /ADMIN/x /admin.json /admin/a.php/b /index.php/admin.json", "/ /index.php /index.php/x /admins"),
        ("/index.php/admin", "/app.php/admin /app.php/admin/x /app.php/admin.json", "/app.php /app.php/ /app.php/x"),
        ("/shop/index.php/admin", "/shop/admin /shop/app.php/admin", "/admin /shop/x /index.php/admin"),
        ("/shop/index.php", "/shop /shop/ /shop/index.php/x", "/ /shop/a.css /shop/login.php"),
        ("/ exact", "/index.php /index.php/", "/contact.php /index.php/x"),
        ("/wp-login.php", "/wp-login.php/x", "/ /x /index.php/x"),
        ("/api.php/users", "/API.php/users", "/users /index.php/users"),
    ] {
        check(&[open, &format!("{guard} kind=upstream auth=staff")], &[("staff", guarded), ("open", public)]);
    }
    check(&[closed, "/index.php/admin kind=upstream auth=staff"], &[("staff", "/index.php/admin/x"), ("400", "/admin")]);
    check(&[closed, "/index.php kind=upstream", "/admin kind=upstream auth=staff"], &[("staff", "/index.php/admin")]);
    check(&[open, "/admin kind=upstream auth=staff", "/other.php/admin/x kind=upstream"], &[("staff", "/index.php/admin/x")]);
    let routes = [closed, "/index.php/admin kind=upstream auth=users", "/remote.php kind=upstream"];
    check(&routes, &[("open", "/remote.php/ /remote.php/dav"), ("users", "/remote.php/admin")]);
    check(&["/", "/index.php/admin auth=staff"], &[("open", "/admin")]);
}

#[test]
fn a_public_route_below_a_guard_stays_public() {
    for path in ["/index.php/s", "/index.php", "/remote.php", "/a/app.php/v1.0", "/v1.0", "/caf%C3%A9", "/caf%C3%A9.pdf", "/a%2Fb"] {
        for kind in ["kind=upstream", "to=a/web"] {
            let (guard, lower) = (format!("/ {kind} auth=staff"), path.to_lowercase());
            let below = ["", "/", "/abc", "/a.min.js", "/a.php/b", "/%c3%a9"].map(|rest| format!("{path}{rest} {lower}{rest}")).join(" ");
            check(&[&guard, &format!("{path} {kind}")], &[("open", &below), ("staff", "/ /s /v1")]);
            check(&[&guard, &format!("{path} exact {kind}")], &[("open", path), ("open", &lower)]);
        }
    }
}

#[test]
fn a_moved_path_keeps_its_guard_under_the_rewrites_of_an_upstream() {
    let (root, alias, moved) = ("/ kind=upstream", "/v1 rewrite=/ kind=upstream", "/admin to=a/new auth=staff");
    check(&[root, alias, moved], &[("staff", "/v1/admin /v1//admin /v1/admin.json"), ("open", "/v1/x")]);
    check(&[root, alias, "/v1/admin to=b/new auth=staff"], &[("staff", "/admin"), ("open", "/x")]);
    // This upstream has never served `/admin` of the host.
    check(&[alias, moved], &[("open", "/v1/admin")]);
}

#[test]
fn guards_of_other_apps_on_the_host_apply_to_an_upstream() {
    let (old, spellings) = ("/ kind=upstream", "/ADMIN /admin.json /admin;x /index.php/admin");
    check(
        &[old, "/admin to=b/new auth=staff", "/admin/help kind=upstream"],
        &[("staff", spellings), ("open", "/ /admin/help/a.css /index.php/shop")],
    );
    check(&[old, "/ methods=DELETE to=b/new auth=staff"], &[("staff", "POST>DELETE:/x"), ("open", "POST:/x POST>PUT:/x")]);
    check(&["/ kind=upstream auth=staff", "/admin to=team/b/new auth=staff"], &[("400", spellings), ("staff", "/x")]);
    check(&["/ kind=upstream auth=users", "/admin to=b/new revision=2 auth=staff"], &[("users", "/admin")]);
    check(&["/old kind=upstream", "/ to=b/new auth=staff"], &[("open", "/old /old/a.css;v=1")]);
    for guard in ["other.test/admin to=b/new auth=staff", "*.test/admin to=b/new auth=staff"] {
        check(&[old, guard], &[("open", spellings)]);
    }
}

#[test]
fn a_method_override_is_a_reading_only_for_an_upstream() {
    let deletes = "/notes methods=DELETE to=a/new auth=staff";
    check(&["/notes kind=upstream", deletes], &[("staff", "POST>DELETE:/notes/1"), ("open", "POST:/notes POST>PUT:/notes/1")]);
    check(&["/notes", deletes], &[("open", "POST>DELETE:/notes/1")]);
    check(&["/notes kind=upstream auth=users", deletes], &[("400", "POST>DELETE:/notes/1"), ("users", "POST>PUT:/notes/1")]);
    let routes = ["/ kind=upstream auth=staff", "/users methods=POST kind=upstream"];
    check(&routes, &[("staff", "POST>GET:/users"), ("open", "POST:/users POST>POST:/users")]);
}

#[test]
fn no_reading_gets_past_a_middleware() {
    let login = "to=a/login next=web";
    check(
        &["/", &format!("/admin {login}"), "/admin/public", "/shop to=a/shop"],
        &[
            ("open", "/ /admin/public/x /administrators /admin.css /SHOP"),
            ("login", "/admin /admin/A//b%2Fc"),
            ("400", "/ADMIN /%41dmin //x/admin"),
        ],
    );
    check(&[&format!("/ {login}"), "/assets"], &[("login", "/ //a%2Fb /ASSETS"), ("open", "/assets/a%20b.css")]);
    for program in ["kind=upstream", "site=a"] {
        let routes = [format!("/ {program}"), format!("/admin {program} {login}")];
        check(&[&routes[0], &routes[1]], &[("open", "/ /administrators.html"), ("login", "/admin.html")]);
    }
    let routes = ["/ kind=upstream auth=staff", &format!("/admin kind=upstream {login}")];
    check(&routes, &[("staff", "/ /admin.css"), ("login", "/admin"), ("400", "/ADMIN.css SOCKET:/admin.css")]);
    for place in ["to=a/login", "to=b/login"] {
        let routes = ["/ kind=upstream", &format!("/admin {place} next=new"), "/admin.css kind=upstream"];
        check(&routes, &[("open", "/ /admin.css /administrators.json"), ("login", "/admin"), ("400", "/ADMIN /admin.json /admin;x")]);
    }
    check(&["/ to=a/compress next=web", &format!("/admin {login}")], &[("compress", "/x"), ("login", "/admin"), ("400", "/ADMIN")]);
    let deletes = ["/ kind=upstream", &format!("/ methods=DELETE {login}")];
    check(&deletes, &[("open", "POST:/a"), ("login", "DELETE:/a"), ("400", "POST>DELETE:/a")]);
    // The events of a socket reach the program as POST requests.
    check(&["/", &format!("/ methods=POST {login}"), "/chat"], &[("open", "SOCKET:/chat"), ("400", "SOCKET:/notes")]);
    let site = table(&[&format!("/ site=a {login}"), "/assets site=a"]);
    for (request, expected) in [("/assets/missing", Some("/assets")), ("/missing", None)] {
        judge(&site, request, |route, access| assert_eq!(withheld_scope(&site, route, access, None, "/index.html"), expected));
    }
}
