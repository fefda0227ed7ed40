//! What is allowed, has no effect and is warned of.

use super::*;

#[test]
fn warns_about_egress_rules_without_effect() {
    let output = |rules: &str, closed: &[&str]| {
        let text = hello(&format!("{{source: ./hello.wasm, egress: {{allow: [{rules}]}}}}"));
        let documents = parse(&text, "app.yaml", &vars(&[])).expect("nothing is refused");
        let [Document::App(app)] = documents.as_slice() else { panic!("{text} is one app") };
        let closed: Vec<_> = closed.iter().map(ToString::to_string).collect();
        let lines = warnings(app, &closed).into_iter().map(|one| format!("{} {}: {}\n  {}\n", one.code, one.path, one.message, one.help));
        lines.collect::<String>()
    };
    assert_eq!(output("\"https://api.example\", \"http://127.0.0.1:7070\", \"http://169.254.169.254\"", &["127.0.0.1:7071"]), "");
    expect![[r#"
        E0313 spec.components.web.egress.allow: `http://hello.localhost:8080` in `egress.allow` of component `web` has no effect: everything it matches is loopback, which requires a rule for the exact address
          name the address itself, such as http://127.0.0.1:8080 or http://[::1]:8080
        E0313 spec.components.web.egress.allow: `http://127.0.0.1:7070` in `egress.allow` of component `web` has no effect: the cluster itself uses that address, and no rule can allow it
          remove the rule
    "#]]
    .assert_eq(&output("\"http://hello.localhost:8080\", \"http://127.0.0.1:7070\"", &["127.0.0.1:7070"]));
}
