//! Commands that need no server: each test checks one transcript of `golden/`, or searches an output that is too long for one.

use cli_tests::{TestDirectory, check_transcript};

#[test]
fn lint_reports_manifest_errors() {
    check_transcript("lint");
}

#[test]
fn explain_documents_error_codes_and_manifest_fields() {
    check_transcript("explain");
}

#[test]
fn inspect_describes_a_component() {
    check_transcript("inspect");
}

#[test]
fn wit_writes_the_worlds() {
    check_transcript("wit");
}

#[test]
fn usage_errors_suggest_the_right_command() {
    check_transcript("usage");
}

#[test]
fn commands_of_other_tools_get_suggestions() {
    check_transcript("habits");
}

#[test]
fn validates_arguments_before_connecting() {
    check_transcript("access");
}

#[test]
fn connection_errors_name_the_server() {
    check_transcript("no-server");
}

#[test]
fn schema_prints_the_json_schema_of_manifests() {
    let output = TestDirectory::new().shoal(&["schema"]);
    assert_eq!(output.code, 0, "{output:?}");
    let schema: serde_json::Value = serde_json::from_str(&output.out).expect("a schema is JSON");
    assert!(schema["$schema"].is_string(), "{}", output.out);
    assert!(output.out.contains("components") && output.out.contains("maxInFlight"), "no manifest fields in the schema");
    assert!(output.err.starts_with("next: "), "{}", output.err);
    assert_eq!(TestDirectory::new().shoal(&["schema", "-q"]).err, "", "-q suppresses the hint");
}

#[test]
fn init_offers_an_upstream_to_a_project_that_cannot_run() {
    let directory = TestDirectory::new();
    directory.write("package.json", r#"{"scripts": {"start": "next start"}, "dependencies": {"next": "16"}}"#);
    let refused = directory.shoal(&["init", "--name", "shop"]);
    assert!(
        refused.code == 8 && refused.err.contains("cannot run in a sandbox: next has") && refused.err.contains("--upstream"),
        "{refused:?}"
    );
    assert_eq!(directory.shoal(&["init", "--name", "shop", "--upstream", "127.0.0.1"]).code, 64);
    assert_eq!(directory.shoal(&["init", "--name", "shop", "--upstream", "http://127.0.0.1:3000"]).code, 0);
    let linted = directory.shoal(&["lint", "-f", "app.yaml"]);
    assert_eq!(linted.code, 0, "{linted:?}");
}

#[test]
fn init_writes_one_process_unless_the_program_is_declared_stateless() {
    let init = |server: &str, flags: &[&str]| {
        let directory = TestDirectory::new();
        directory.write("package.json", r#"{"scripts": {"start": "node server.js"}}"#);
        directory.write("server.js", server);
        let output = directory.shoal(&[&["init", "--name", "shop"], flags].concat());
        (output, directory.read("app.yaml"))
    };
    let (output, manifest) = init("const state = { cart: [] };", &[]);
    assert!(
        output.err.contains("gives up scaling") && manifest.contains("keepRunning: true}") && !manifest.contains("rollout:"),
        "{manifest}"
    );
    assert!(output.err.contains("nothing was checked") && manifest.contains("files: [{from: ., to: /app}]"), "{output:?}");
    assert!(init("", &["--volume"]).1.contains(r#""project": "/app""#));
    let (output, manifest) = init("", &["--stateless"]);
    assert!(output.err.contains("several sandboxes") && manifest.contains("sandboxes: 2") && manifest.contains("--preload"), "{manifest}");

    let with_database = |path: &str| format!("new (require('node:sqlite').DatabaseSync)('{path}');");
    let (output, manifest) = init(&with_database("/tmp/notes.db"), &[]);
    assert!(output.code == 1 && output.err.contains("change the path to /data/notes.db") && manifest.is_empty(), "{output:?}");
    assert!(init(&with_database("/data/notes.db"), &[]).1.contains(r#""data": "/data""#));
    assert_eq!(init(&with_database("/data/notes.db"), &["--stateless"]).0.code, 64);
}

#[test]
fn prints_completions_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = TestDirectory::new().shoal(&["completions", shell]);
        assert_eq!((output.code, output.err.as_str()), (0, ""), "{shell}");
        assert!(
            output.out.contains("rollout") && !output.out.contains("control-plane"),
            "{shell}: a command is missing, or a hidden one is listed"
        );
    }
}

#[test]
fn prints_the_version_with_and_without_a_server() {
    let output = TestDirectory::new().shoal(&["version", "-o", "json", "--server", "unix:none.sock"]);
    let version: serde_json::Value = serde_json::from_str(&output.out).expect("JSON");
    assert_eq!((output.code, &version["server"]), (0, &serde_json::Value::Null));
    let is_repository = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.git")).exists();
    let commit = version["client"]["commit"].as_str().map(|commit| format!(" (commit {})", &commit[..12]));
    assert_eq!(commit.is_some(), is_repository);
    let output = TestDirectory::new().shoal(&["version", "--client"]);
    assert_eq!((output.code, output.out), (0, format!("shoal {}{}\n", env!("CARGO_PKG_VERSION"), commit.unwrap_or_default())));
}

#[test]
fn help_exits_with_zero() {
    let output = TestDirectory::new().shoal(&["--help"]);
    assert_eq!((output.code, output.err.as_str()), (0, ""));
    assert!(output.out.contains("Examples:") && !output.out.contains("internal"), "{}", output.out);
}
