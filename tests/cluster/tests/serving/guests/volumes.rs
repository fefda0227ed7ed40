//! The language runtimes read and write the mounts of a Volume. The programs are in tests/parity/volumes.

use std::{fs, path::Path};

use cluster_tests::node::Node;

use crate::guests::parity::{self, run, shoal};

const MANIFEST: &str = include_str!("../../../../parity/volumes/app.yaml");

/// Builds the program of `language`, and runs what all languages have in common.
pub async fn node_after_file_checks(language: &str, componentize: &str) -> Node {
    let (project, _turn) = parity::copy_of(&format!("tests/parity/volumes/{language}"));
    shoal(&project, componentize).expect(0);
    let node = parity::node_with_code(language).await;
    fs::write(project.join("app.yaml"), MANIFEST).unwrap();
    add_site(&project);
    an_older_runtime_is_refused(&node, &project);
    run(node.command(&["apply", "--accept-permissions", "-f"]).arg(project.join("app.yaml"))).expect(0);
    let log = check(&node, "mounts", "compare");
    parity::keep_code(&node, language);
    assert!(!log.contains("warning"), "{log}");
    let log = check(&node, "mounts", "mounts fill write");
    assert_eq!(refused_writes(&log), ["/app/database", "/app/x", "/srv/www/x", "/missing/app.db"]);
    check(&node, "mounts", "read");
    for (job, task) in [("overlay", "browse"), ("beneath", "untouched"), ("overlay", "edit"), ("overlay", "edited")] {
        let log = check(&node, job, task);
        assert!(!log.contains("warning"), "{log}");
    }
    node
}

/// The `files` below the mount of the Job `overlay`.
fn add_site(project: &Path) {
    fs::create_dir_all(project.join("site/data")).unwrap();
    for name in ["index.html", "log.txt", "db.json", "data/seed.txt"] {
        fs::write(project.join("site").join(name), "packaged").unwrap();
    }
}

/// The files of the component behave like `files` below a mount.
pub fn check_overlay(node: &Node) {
    let log = check(node, "overlay", "overlay") + &check(node, "overlay", "prefer");
    assert!(!log.contains("warning"), "{log}");
}

/// The paths of the lines that the CLI reads.
pub fn refused_writes(log: &str) -> Vec<&str> {
    let lines = log.lines().filter_map(|line| line.split_once("E0320: a write to "));
    lines.filter_map(|(_, rest)| rest.strip_suffix(" denied: the path is read-only; to keep files there, mount a Volume")).collect()
}

/// Runs `tasks` in one new sandbox, and returns its output.
#[track_caller]
pub fn check(node: &Node, job: &str, tasks: &str) -> String {
    let ran = node.run(&format!("job run {job} -- {tasks}"));
    let output = format!("{}{}", ran.out, ran.err);
    assert!(ran.code == 0 && tasks.split(' ').all(|task| output.contains(&format!("{task} passed"))), "{output}");
    output
}

fn an_older_runtime_is_refused(node: &Node, project: &Path) {
    let (marker, other) = (b"shoal-volumes", b"shoal-unknown");
    let mut component = fs::read(project.join("app.wasm")).unwrap();
    // The exports are at the end of a component, and only custom sections follow them.
    for start in component.len() - (64 << 10)..component.len() {
        if component[start..].starts_with(marker) {
            component[start..][..other.len()].copy_from_slice(other);
        }
    }
    let older = parity::directory_with(&[("app.yaml", MANIFEST)]);
    fs::write(older.path().join("app.wasm"), component).unwrap();
    add_site(older.path());
    let refused = run(node.command(&["apply", "--accept-permissions", "-f"]).arg(older.path().join("app.yaml")));
    assert!(refused.code != 0 && refused.err.contains("build it again"), "{refused:?}");
}
