//! How `resources.timeout` and the timeouts of routes act together.

use super::*;

/// `written` are `resources.timeout` and those of the routes, with `-` for one that is left out. `expected` are the
/// effective ones in the same order.
fn check_timeouts(written: &[&str], expected: &str, warned: &[&str]) {
    let field = |time: &str| if time == "-" { String::new() } else { format!("timeout: {time}") };
    let routes: Vec<_> = written[1..].iter().enumerate().map(|(at, time)| format!("{{host: h{at}.test, {}}}", field(time))).collect();
    let text = hello(&format!("{{source: ./hello.wasm, resources: {{{}}}, routes: [{}]}}", field(written[0]), routes.join(", ")));
    let parsed = parse_with_places(&text, "app.yaml", &vars(&[])).expect("nothing is refused");
    let [Document::App(app)] = parsed.documents.as_slice() else { panic!("{text} is one app") };
    let component = app.spec.components.values().next().expect("a component");
    let routes = component.routes.iter().map(|route| component.effective_route_timeout(route));
    let effective: Vec<_> = std::iter::once(component.effective_timeout()).chain(routes).map(|time| time.to_string()).collect();
    assert_eq!(effective.join(" "), expected, "{written:?}");
    let warnings = written_without_effect(app, &parsed.places[0]);
    let paths: Vec<_> = warnings.iter().map(|warning| warning.path.trim_start_matches("spec.components.web.")).collect();
    assert_eq!(paths, warned, "{written:?}");
}

#[test]
fn a_default_timeout_follows_a_longer_one() {
    check_timeouts(&["-", "-"], "30s 30s", &[]);
    check_timeouts(&["-", "2m"], "2m 2m", &[]);
    check_timeouts(&["2m", "-"], "2m 2m", &[]);
    check_timeouts(&["2m", "-", "5s"], "2m 2m 5s", &[]);
    check_timeouts(&["-", "2m", "-"], "2m 2m 30s", &[]);
    check_timeouts(&["2m", "2m", "30s"], "2m 2m 30s", &[]);
    check_timeouts(&["-", "5s"], "30s 5s", &[]);
    check_timeouts(&["5s", "-"], "5s 30s", &[]);
}

#[test]
fn warns_about_a_written_timeout_without_effect() {
    check_timeouts(&["1m", "2m"], "1m 2m", &["routes[0].timeout"]);
    check_timeouts(&["2m", "30s"], "2m 2m", &["routes[0].timeout"]);
    check_timeouts(&["30s", "2m"], "2m 2m", &["resources.timeout"]);
}
