//! The commands of the manual are run, wherever one node suffices. A new command is run too, unless it is listed here.

mod existing_services;
mod terminal;
mod tutorial;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{guest, node::Node};

use crate::guests::parity::cache_directory;
use terminal::Terminal;

/// These begin with `shoal new`.
const FIRST_STEPS: [&str; 3] = ["README.md", "docs/quickstart.md", "docs/component.md"];

/// It has a test of its own.
const EXISTING_SERVICES: &str = "docs/operate/existing-services.md";

/// In this order on one node with `objects.yaml`. The drill comes last, because it starts another gateway.
const ONE_NODE: [&str; 23] = [
    "docs/operate/access.md",
    "docs/operate/cluster.md",
    "docs/operate/cron.md",
    "docs/operate/dashboard.md",
    "docs/operate/forming.md",
    "docs/operate/gateway.md",
    "docs/operate/jobs.md",
    "docs/operate/machine-changes.md",
    "docs/operate/observability.md",
    "docs/operate/permissions.md",
    "docs/operate/policies.md",
    "docs/operate/queues.md",
    "docs/operate/resources.md",
    "docs/operate/security.md",
    "docs/operate/stores.md",
    "docs/operate/troubleshooting.md",
    "docs/operate/values.md",
    "docs/operate/upgrading.md",
    "docs/reference/api.md",
    "docs/operate/releases.md",
    "docs/operate/scaling.md",
    "docs/operate/authority.md",
    "docs/operate/backup.md",
];

/// Pages whose commands need more than a node, and what that is.
const OTHER_PAGES: [(&str, &str); 22] = [
    ("docs/benchmarks.md", "a quiet machine"),
    ("docs/init.md", "a project of the reader"),
    ("docs/languages/engines.md", "the archive of a release"),
    ("docs/languages/go.md", "a project of the reader"),
    ("docs/languages/javascript.md", "a project of the reader"),
    ("docs/languages/python-packages.md", "a project of the reader"),
    ("docs/languages/python.md", "a project of the reader"),
    ("docs/languages/rust.md", "a project of the reader"),
    ("docs/operate/backup-s3.md", "a bucket"),
    ("docs/operate/egress.md", "an authority of the reader"),
    ("docs/operate/install.md", "three machines"),
    ("docs/operate/large-clusters.md", "several machines"),
    ("docs/operate/login.md", "an identity provider"),
    ("docs/operate/machines.md", "a provider of machines"),
    ("docs/operate/postgresql.md", "a database"),
    ("docs/operate/regions.md", "several machines"),
    ("docs/operate/registries.md", "a registry"),
    ("docs/operate/server.md", "/var/lib/shoal"),
    ("docs/operate/spin.md", "a Spin app"),
    ("docs/operate/tls.md", "a public name, or mkcert"),
    ("docs/operate/volumes.md", "a project of the reader, with its database"),
    ("docs/reference/tested-programs.md", "the programs of others"),
];

/// A line with one of these needs other machines, root, a person, or another program. It is left out.
const LEFT_OUT: [&str; 16] = [
    "cargo ",
    "sudo ",
    "systemctl ",
    "install -m",
    "tar xzf",
    "export PATH",
    "10.0.0.1",
    "--data-dir /var/lib/shoal",
    "--otlp",
    "shoal dashboard",
    "asks for the value",
    "python3 -m websockets",
    "/v1/watch",
    // The story of a bad release and a canary, which `releases.rs` tells.
    "broken.yaml",
    "shoal-preview",
    "rollout promote",
];

/// What the reader fills in or confirms.
const PLACEHOLDERS: [(&str, &str); 6] = [
    ("shoal ca rotate", "shoal ca rotate --yes"),
    ("join-token revoke ID", "join-token revoke $(shoal join-token list -o name | sed -n 1p)"),
    ("shoal token revoke ID", "shoal token revoke $(shoal token list -o name | sed -n 1p)"),
    ("pass show db", "echo secret"),
    ("/var/lib/shoal/api.sock", "$SHOAL_DATA_DIR/api.sock"),
    (":8180", ":8080"),
];

#[tokio::test(flavor = "multi_thread")]
async fn first_steps_lead_to_a_served_project() {
    let libraries = Command::new("rustc").args(["--print", "target-libdir", "--target", "wasm32-wasip2"]).output().unwrap();
    if !Path::new(String::from_utf8_lossy(&libraries.stdout).trim()).is_dir() {
        return test_support::skip("the target is missing: `rustup target add wasm32-wasip2`");
    }
    // The projects share what they build, also with later runs.
    let target = cache_directory().join("manual");
    fs::create_dir_all(&target).unwrap();
    let turn = fs::File::create(target.join("lock")).unwrap();
    turn.lock().unwrap();
    for page in FIRST_STEPS {
        let mut terminal = Terminal::open();
        for line in commands(page) {
            terminal.enter(&line).await;
            if line.starts_with("cd ") {
                prepare_project(&terminal.directory, &target);
            }
        }
        terminal.close().await;
    }
}

/// Builds it, since the first build outlasts the wait for `shoal dev`, and adds a repository of manifests.
fn prepare_project(project: &Path, target: &Path) {
    std::os::unix::fs::symlink(target, project.join("target")).unwrap();
    let built = Command::new("sh").arg("build.sh").current_dir(project).env_remove("RUSTC_WORKSPACE_WRAPPER").status();
    assert!(built.unwrap().success());
    fs::create_dir_all(project.join("deploy/site")).unwrap();
    fs::write(project.join("deploy/site/index.html"), "Hello").unwrap();
    let app = "{apiVersion: shoal.dev/v1, kind: App, metadata: {name: site, labels: {team: shop}}, spec: {components: {web: {source: ./site, routes: [{host: site.localhost}]}}}}";
    fs::write(project.join("deploy/site.yaml"), app).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_for_one_node_succeed() {
    let node = Node::start().await;
    let mut terminal = Terminal::open();
    terminal.node = Some(node.data());
    terminal.port = node.http.rsplit(':').next().unwrap().to_owned();
    for name in ["hello", "task"] {
        fs::copy(guest(name), terminal.directory.join(format!("{name}.wasm"))).unwrap();
    }
    for name in ["objects.yaml", "migrate.yaml", "shop.yaml"] {
        fs::copy(root().join("tests/cluster/tests/serving/manual").join(name), terminal.directory.join(name)).unwrap();
    }
    terminal.enter("echo old | shoal secret set db old-password").await;
    terminal.enter("shoal apply -f objects.yaml -f shop.yaml").await;
    terminal.enter("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.example -addext subjectAltName=DNS:shop.example -keyout shop.key -out shop.crt").await;
    for page in ONE_NODE {
        let commands = commands(page);
        assert!(!commands.is_empty(), "{page} has no command any more");
        for line in commands {
            terminal.enter(&line).await;
        }
    }
    terminal.close().await;
    assert_eq!(node.stop().await, 0);
}

#[test]
fn every_page_with_commands_is_run_or_has_a_reason() {
    for directory in ["docs", "docs/languages", "docs/operate", "docs/reference"] {
        for entry in fs::read_dir(root().join(directory)).unwrap() {
            let page = format!("{directory}/{}", entry.unwrap().file_name().display());
            let is_listed = FIRST_STEPS
                .into_iter()
                .chain(ONE_NODE)
                .chain([EXISTING_SERVICES, tutorial::PAGE])
                .chain(OTHER_PAGES.map(|(page, _)| page))
                .any(|listed| listed == page);
            assert!(!page.ends_with(".md") || is_listed || commands(&page).is_empty(), "{page} has commands that no test runs");
        }
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The lines of the blocks `sh`, and those after `$` in the blocks `console`.
fn commands(page: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(page)).unwrap().replace("\\\n", "");
    let mut language = "";
    let mut found = Vec::new();
    for line in text.lines().map(str::trim) {
        match (line.strip_prefix("```"), language) {
            (Some(next), _) => language = next,
            (None, "sh") => found.extend(line.split(" && ")),
            (None, "console") => found.extend(line.strip_prefix("$ ")),
            _ => {}
        }
    }
    found.retain(|line| !line.is_empty() && !line.starts_with('#') && !LEFT_OUT.iter().any(|part| line.contains(part)));
    found.iter().map(|line| PLACEHOLDERS.iter().fold((*line).to_owned(), |line, (from, to)| line.replace(from, to))).collect()
}
