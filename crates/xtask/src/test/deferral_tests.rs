//! Runs `.ci/engines` with stand-ins for cargo and Python, to check when it may defer the language tests.

use std::{env, fs, process::Command};

use super::report::Report;
use crate::process;

const MISSING_ENGINES: &str = "js::first: needs an engine: `cargo xtask engines javascript` builds it
js::second: needs an engine: `cargo xtask engines javascript` builds it
py::only: needs an engine: `cargo xtask engines python` builds it
";

struct Outcome {
    succeeded: bool,
    /// The standard output, in which the stand-ins print their arguments.
    printed: String,
}

/// `skips` are the skips of the earlier test run. `cargo` is the shell code that the stand-in for cargo runs.
fn run_script(budget: &str, skips: &str, cargo: &str) -> Outcome {
    let directory = tempfile::tempdir().unwrap();
    let mut report = Report::default();
    report.add_skips(skips);
    fs::write(directory.path().join("report"), report.summary()).unwrap();
    // A child process writes the programs. A file that this process had open while another test forked could not be executed.
    let install = r#"printf '#!/bin/sh\necho "$*"\n%s\n' "$0" > cargo; printf '#!/bin/sh\necho lint\n' > python3; chmod +x cargo python3"#;
    process::run(Command::new("sh").args(["-c", install, cargo]).current_dir(&directory)).unwrap();

    let mut script = Command::new("bash");
    script.arg(process::root().join(".ci/engines")).arg(budget).arg(directory.path().join("report"));
    let output = script.env("PATH", format!("{}:{}", directory.path().display(), env::var("PATH").unwrap())).output().unwrap();
    Outcome { succeeded: output.status.success(), printed: String::from_utf8(output.stdout).unwrap() }
}

#[test]
fn cached_engines_leave_nothing_to_defer() {
    let outcome = run_script("0", "", "");
    assert_eq!((outcome.succeeded, outcome.printed.as_str()), (true, "lint\nno check was deferred\n"));
}

#[test]
fn missing_engines_are_built_and_their_tests_run() {
    for budget in ["unlimited", "3600"] {
        let outcome = run_script(budget, MISSING_ENGINES, "");
        let expected = [
            "xtask engines javascript",
            "xtask test --filterset test(=js::first)",
            "xtask test --filterset test(=js::second)",
            "xtask engines python",
            "xtask test --filterset test(=py::only)",
            "lint",
            "no check was deferred",
        ];
        assert!(outcome.succeeded);
        assert_eq!(outcome.printed.lines().collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_run_without_time_for_an_engine_says_so_last() {
    let outcome = run_script("0", MISSING_ENGINES, "");
    let expected = [
        "deferred: js::first",
        "deferred: js::second",
        "deferred: py::only",
        "deferred: clippy on the JavaScript engine",
        "WARNING: this run had to build an engine, and had no time for these 4 checks. The next run continues.",
    ];
    assert!(outcome.succeeded);
    assert_eq!(outcome.printed.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn a_failure_or_a_second_skip_is_never_deferred() {
    let failed_build = "[ $2 = test ]";
    let failed_test = "[ $2 = engines ]";
    let second_skip = "echo 'skipped js::first: needs an engine: `cargo xtask engines javascript` builds it'";
    for cargo in [failed_build, failed_test, second_skip, "exit 137"] {
        assert!(!run_script("3600", MISSING_ENGINES, cargo).succeeded, "{cargo}");
    }
}
